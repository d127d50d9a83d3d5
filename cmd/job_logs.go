// This file implements `cluster job logs`, which merges the logs of a job's allocations.

package cmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (app *application) jobLogs() *cli.Command {
	return app.newCommand(commandSpec{
		name: "logs", short: "print the logs of all allocations of a job", args: "JOB [TASK]", minArgs: 1, maxArgs: 2,
		long: "Each line is prefixed with its allocation. With -f, lines from all nodes are merged in time\n" +
			"order, new allocations are included, and the command exits when the job stops. Without -f, the\n" +
			"running allocations are printed one after another, or the most recently stopped ones if none is\n" +
			"running.\n\n" +
			"With -since, -until or -timestamps, all lines are printed in time order. -since and -until also\n" +
			"include the stopped allocations that ran in that time.\n" + logTimeHelp,
		example: "cluster job logs -f web\ncluster job logs -tail 100 web server\ncluster job logs -since 1h -until 30m -timestamps web",
		flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "f", Usage: "follow the logs"},
			&cli.GenericFlag{Name: "tail", Value: &lineCountValue{defaultCount: defaultTailLines}, Usage: "start with the last `N` lines of each log (10 if N is omitted)"},
			&cli.GenericFlag{Name: "n", Value: &lineCountValue{defaultCount: defaultTailLines}, Usage: "same as -tail `N`"},
			&cli.StringFlag{Name: "group", Usage: "show only allocations of group `NAME`"},
			&cli.StringFlag{Name: "task", Usage: "show only task `NAME`"},
			&cli.BoolFlag{Name: "stdout", Usage: "show only standard output"},
			&cli.BoolFlag{Name: "stderr", Usage: "show only standard error"},
		}, logTimeFlags()...),
		run: func(c *cmdContext) error {
			times, err := c.logRange()
			if err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			key, err := c.resolveJob(client, c.Args().First())
			if err != nil {
				return err
			}
			tail, _, err := logStart(c)
			if err != nil {
				return err
			}
			task := c.String("task")
			if c.NArg() == 2 {
				task = c.Args().Get(1)
			}
			l := &jobLogStreamer{client: client, key: key, group: c.String("group"), task: task, tail: tail, out: c.out, notes: c.app.stderr}
			if !c.Bool("stderr") || c.Bool("stdout") {
				l.streams = append(l.streams, logStream{"stdout", c.app.stdout})
			}
			if !c.Bool("stdout") || c.Bool("stderr") {
				l.streams = append(l.streams, logStream{"stderr", c.app.stderr})
			}
			if times != nil {
				return c.printTimedJobLogs(*times, []*jobLogStreamer{l}, c.Bool("f"))
			}
			if !c.Bool("f") {
				return l.print(c.ctx())
			}
			if err := l.follow(c.ctx()); c.Context.Err() == nil {
				return err
			}
			return nil // interrupted by the user
		},
	})
}

type logStream struct {
	name string
	to   io.Writer
}

// jobLogStreamer prints the logs of all allocations of a job.
type jobLogStreamer struct {
	client      *api.Client
	key         cluster.JobKey
	group, task string // "" means all
	tail        int    // initial lines per log; negative means all
	streams     []logStream
	out         *output
	notes       io.Writer
	prefix      func(api.AllocListStub) string // of each line; nil selects the allocation's name

	merger *logMerger          // set when following; if nil, logs are printed one after another
	times  *logRange           // nil without -since, -until and -timestamps
	seen   map[cluster.ID]bool // the allocations that are already being followed
}

// matches reports whether the allocation has started, and has the selected group and task.
func (l *jobLogStreamer) matches(a api.AllocListStub) bool {
	_, has := a.TaskStates[l.task]
	return (l.group == "" || a.TaskGroup == l.group) && (l.task == "" || has) && len(a.TaskStates) > 0
}

// selectAllocs returns the allocations to read: the running ones, or else the newest for each
// allocation name.
func (l *jobLogStreamer) selectAllocs(list []api.AllocListStub) []api.AllocListStub {
	list = slices.DeleteFunc(slices.Clone(list), func(a api.AllocListStub) bool { return !l.matches(a) })
	if running := slices.DeleteFunc(slices.Clone(list), func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() }); len(running) > 0 {
		list = running
	}
	newest := map[string]api.AllocListStub{}
	for _, a := range list {
		if old, ok := newest[a.Name]; !ok || old.CreateIndex < a.CreateIndex {
			newest[a.Name] = a
		}
	}
	list = slices.DeleteFunc(list, func(a api.AllocListStub) bool { return newest[a.Name].ID != a.ID && a.ClientStatus.Terminal() })
	slices.SortFunc(list, func(a, b api.AllocListStub) int { return compareAllocNames(a.Name, b.Name) })
	return list
}

// compareAllocNames compares allocation names such as web.web[10] by their numeric index.
func compareAllocNames(a, b string) int {
	if order := len(a) - len(b); order != 0 && strings.HasPrefix(b, a[:strings.LastIndexByte(a, '[')+1]) {
		return order
	}
	return strings.Compare(a, b)
}

// print prints the existing logs, one allocation after another.
func (l *jobLogStreamer) print(ctx context.Context) error {
	list, _, err := l.client.JobAllocations(ctx, l.key.ID, false, api.Query{Namespace: l.key.Namespace})
	if err != nil {
		return err
	}
	found := l.selectAllocs(list)
	if len(found) == 0 {
		return l.errNoLogs()
	}
	var silent []error // from allocations without logs yet
	for i, stub := range found {
		err := l.read(ctx, stub, i, false)
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			silent = append(silent, err)
		} else if err != nil {
			return err
		}
	}
	if len(silent) == len(found) {
		return silent[0]
	}
	return nil
}

func (l *jobLogStreamer) errNoLogs() error {
	return cluster.Errorf(cluster.CodeNotFound, "read logs of job %q: no allocation%s has logs yet: see `cluster job status %s`", l.key.ID, l.describeFilter(), l.key.ID)
}

func (l *jobLogStreamer) describeFilter() string {
	switch {
	case l.task != "":
		return " with task " + strconv.Quote(truncateInput(l.task))
	case l.group != "":
		return " of group " + strconv.Quote(truncateInput(l.group))
	}
	return ""
}

// follow streams the logs, including those of new allocations, until the job has stopped and all
// logs are read.
func (l *jobLogStreamer) follow(ctx context.Context) error {
	l.merger = newLogMerger()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer l.merger.close()
	writer.Go(l.merger.run)
	return l.feedMerger(ctx)
}

// feedMerger is follow for a merger that the caller runs.
func (l *jobLogStreamer) feedMerger(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop(nil)
	seen := map[cluster.ID]bool{}
	maps.Copy(seen, l.seen)
	q := api.Query{Namespace: l.key.Namespace}
	for pause := minBackoff; ; {
		list, meta, err := l.client.JobAllocations(ctx, l.key.ID, false, q)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil && (!isTransient(err) || len(seen) == 0) {
			return err
		}
		if err != nil {
			sleep(ctx, pause)
			pause, q.Index = min(2*pause, maxBackoff), 0
			continue
		}
		pause, q.Index, q.Wait = minBackoff, meta.Index, 2*time.Second
		for _, stub := range l.selectAllocs(list) {
			if seen[stub.ID] {
				continue
			}
			number := len(seen)
			seen[stub.ID] = true
			readers.Go(func() {
				if err := l.read(ctx, stub, number, true); err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeNotFound {
					stop(err)
				}
			})
		}
		job, _, err := l.client.Job(ctx, l.key.ID, api.Query{Namespace: l.key.Namespace})
		if cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && job.Status == cluster.JobStatusDead {
			readers.Wait()
			return context.Cause(ctx)
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// labelColors are assigned to the allocation labels in rotation.
var labelColors = []string{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}

// tasks returns the allocation's selected tasks.
func (l *jobLogStreamer) tasks(a *cluster.Allocation) []string {
	return slices.DeleteFunc(taskNames(a), func(name string) bool { return l.task != "" && name != l.task })
}

// label returns the prefix of a task's lines. number selects its color.
func (l *jobLogStreamer) label(stub api.AllocListStub, a *cluster.Allocation, task string, number int) string {
	if l.prefix != nil {
		return l.prefix(stub)
	}
	label := strings.TrimPrefix(stub.Name, l.key.ID+".")
	if len(taskNames(a)) > 1 {
		label += " " + task
	}
	return l.out.Paint(labelColors[number%len(labelColors)], label) + " | "
}

// read prints the selected streams of all selected tasks of one allocation.
func (l *jobLogStreamer) read(ctx context.Context, stub api.AllocListStub, number int, follow bool) error {
	if l.times != nil {
		return l.followTimed(ctx, stub, number)
	}
	a, _, err := l.client.Allocation(ctx, stub.ID, api.Query{Namespace: l.key.Namespace})
	if err != nil {
		return err
	}
	tasks := l.tasks(a)
	if started := slices.DeleteFunc(slices.Clone(tasks), func(name string) bool {
		return !slices.ContainsFunc(a.TaskStates, func(t cluster.TaskState) bool { return t.Name == name && t.StartedAt != 0 })
	}); !follow && len(started) > 0 { // tasks that have not started, such as poststop tasks, have no logs
		tasks = started
	}
	var all sync.WaitGroup
	errs := make([]error, len(tasks)*len(l.streams))
	for i, task := range tasks {
		for k, stream := range l.streams {
			to := &prefixWriter{label: l.label(stub, a, task, number)}
			reader := &logReader{client: l.client, alloc: a, task: task, stream: stream.name, to: to, notes: l.notes, tail: l.tail, bytes: -1}
			to.emit = func(lines []byte) error {
				_, err := stream.to.Write(lines)
				return err
			}
			if follow {
				last := int64(0)
				to.emit = func(lines []byte) error {
					last = max(last, cmp.Or(reader.at, time.Now().UnixNano())) // keep a task's lines in order even if its clock jumps
					return l.merger.add(logChunk{at: last, to: stream.to, lines: lines})
				}
			}
			if !follow {
				errs[i*len(l.streams)+k] = errors.Join(reader.run(ctx, false), to.flush())
				continue
			}
			all.Go(func() { errs[i*len(l.streams)+k] = errors.Join(reader.followWhenStarted(ctx), to.flush()) })
		}
	}
	all.Wait()
	return errors.Join(errs...)
}

// followWhenStarted follows the log of a task that may not have started yet.
func (l *logReader) followWhenStarted(ctx context.Context) error {
	for {
		ended, err := l.allocTerminal(ctx)
		if err != nil && !isTransient(err) {
			return err
		}
		err = l.run(ctx, true)
		if cluster.CodeOf(err) != cluster.CodeNotFound || l.file != "" || ended || ctx.Err() != nil {
			return err
		}
		sleep(ctx, minBackoff)
	}
}

// maxLineLength is how much of an unterminated line is buffered before it is written as a line.
const maxLineLength = 64 << 10

// prefixWriter emits whole lines, each prefixed with a label.
type prefixWriter struct {
	label   string
	emit    func(lines []byte) error // may retain its argument
	partial []byte                   // the unterminated last line
}

func (w *prefixWriter) Write(text []byte) (int, error) {
	end := bytes.LastIndexByte(text, '\n') + 1
	if end == 0 {
		if w.partial = append(w.partial, text...); len(w.partial) >= maxLineLength {
			return len(text), w.flush()
		}
		return len(text), nil
	}
	err := w.emitLines(w.partial, text[:end])
	w.partial = append(w.partial[:0], text[end:]...)
	return len(text), err
}

// flush emits the unterminated last line, if any.
func (w *prefixWriter) flush() error {
	if len(w.partial) == 0 {
		return nil
	}
	err := w.emitLines(w.partial, []byte{'\n'})
	w.partial = w.partial[:0]
	return err
}

// emitLines emits the lines in text. started is the buffered beginning of the first one.
func (w *prefixWriter) emitLines(started, text []byte) error {
	out := make([]byte, 0, len(started)+len(text)+bytes.Count(text, []byte{'\n'})*len(w.label))
	out = append(append(out, w.label...), started...)
	for first := true; len(text) > 0; first = false {
		end := bytes.IndexByte(text, '\n') + 1
		if !first {
			out = append(out, w.label...)
		}
		out, text = append(out, text[:end]...), text[end:]
	}
	return w.emit(out)
}

const (
	// mergeWindow is how long lines wait for earlier lines from other tasks. Nodes detect new
	// output up to 0.1 s after it is written.
	mergeWindow = 150 * time.Millisecond
	// mergeMinInterval is the minimum time between writes while the buffer has free space.
	mergeMinInterval = 10 * time.Millisecond
	// maxMergeBytes limits the buffered bytes. When the buffer fills, lines are written without
	// waiting.
	maxMergeBytes = 16 << 20
)

// logChunk is one or more lines of one task's output.
type logChunk struct {
	at       int64 // when the last line was written, in Unix nanoseconds
	to       io.Writer
	lines    []byte
	received time.Time
}

// logMerger writes chunks from many tasks in time order.
type logMerger struct {
	mu      sync.Mutex
	changed *sync.Cond // signaled when buffered chunks are removed
	waiting []logChunk
	size    int
	closed  bool
	err     error // the first write error
	wake    chan struct{}
}

func newLogMerger() *logMerger {
	m := &logMerger{wake: make(chan struct{}, 1)}
	m.changed = sync.NewCond(&m.mu)
	return m
}

// add queues a chunk. It blocks while the buffer is full.
func (m *logMerger) add(p logChunk) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.size > maxMergeBytes && m.err == nil {
		m.changed.Wait()
	}
	p.received = time.Now()
	m.waiting, m.size = append(m.waiting, p), m.size+len(p.lines)
	if len(m.waiting) == 1 || m.size > maxMergeBytes/2 {
		m.notify()
	}
	return m.err
}

func (m *logMerger) notify() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// close makes run flush the buffer and return. add must not be called afterwards.
func (m *logMerger) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.notify()
}

// run writes chunks until close is called.
func (m *logMerger) run() {
	for {
		due, next, over := m.takeDue(time.Now())
		for _, p := range due {
			if _, err := p.to.Write(p.lines); err != nil {
				m.mu.Lock()
				m.err = cmp.Or(m.err, err)
				m.mu.Unlock()
				break
			}
		}
		if over {
			return
		}
		if len(due) > 0 {
			continue
		}
		var tick <-chan time.Time
		if next > 0 {
			tick = time.After(max(next, mergeMinInterval))
		}
		select {
		case <-m.wake:
		case <-tick:
		}
	}
}

// takeDue removes and returns the chunks that have waited long enough, and all earlier ones. next
// is the time until more are due, or 0 if none is waiting.
func (m *logMerger) takeDue(now time.Time) (due []logChunk, next time.Duration, over bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	slices.SortStableFunc(m.waiting, func(a, b logChunk) int { return cmp.Compare(a.at, b.at) })
	until := 0
	for i, p := range m.waiting {
		waited := now.Sub(p.received)
		if waited >= mergeWindow || m.size > maxMergeBytes/2 || m.closed {
			until = i + 1
		} else if left := mergeWindow - waited; next == 0 || left < next {
			next = left
		}
	}
	due = slices.Clone(m.waiting[:until])
	m.waiting = slices.Delete(m.waiting, 0, until)
	for _, p := range due {
		m.size -= len(p.lines)
	}
	if len(due) > 0 {
		m.changed.Broadcast()
	}
	return due, next, m.closed
}
