// This file prints and follows the logs of all allocations of a job.

package tasklog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/logmerge"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// Stream is a log stream, "stdout" or "stderr", and where its lines are written.
type Stream struct {
	Name string
	To   io.Writer
}

// AllocFlag returns -alloc, which sets JobStreamer.Alloc.
func AllocFlag() cli.Flag {
	return &cli.StringFlag{Name: "alloc", Usage: "show only the replica with this full `ID`, as an incident names it"}
}

// AllocFromFlag returns the zero ID without -alloc.
func AllocFromFlag(c *cli.Context) (id cluster.ID, err error) {
	if text := c.String("alloc"); text != "" {
		if id, err = cluster.ParseID(text); err != nil {
			return id, fmt.Errorf("read flag -alloc %q: expected a full allocation ID; `cluster alloc logs` takes a prefix", cli.TruncateInput(text))
		}
	}
	return id, nil
}

// JobStreamer prints the logs of all allocations of a job.
type JobStreamer struct {
	Client      *api.Client
	Key         cluster.JobKey
	Parent      string     // of the launch Key, if a search includes the other launches; otherwise ""
	Group, Task string     // "" means all
	Alloc       cluster.ID // zero means all
	AllocPrefix string     // makes Tail count only these allocations in a search; Selects must match it
	Tail        int        // initial lines per log; negative means all
	Streams     []Stream
	Out         *cli.Output
	Notes       io.Writer
	Prefix      func(api.AllocListStub) string // of each line; nil selects the container's name
	Selects     func(api.AllocListStub) bool   // nil selects all allocations
	// LabelWidth and FirstColor align the names and tell them apart, if several jobs are printed.
	LabelWidth, FirstColor int
	// SkipsUnreachable makes PrintTimedJobs warn of an allocation on an unreachable node, and not fail.
	SkipsUnreachable bool

	merger   *logmerge.Merger    // set when following; if nil, logs are printed one after another
	times    *Range              // nil without -since, -until, -grep and -timestamps
	searched *backlogSearch      // may be nil
	seen     map[cluster.ID]bool // the allocations that are already being followed
}

// matches reports whether the allocation has started, and has the selected group and task.
func (s *JobStreamer) matches(a api.AllocListStub) bool {
	_, has := a.TaskStates[s.Task]
	return (s.Group == "" || a.TaskGroup == s.Group) && (s.Task == "" || has) && len(a.TaskStates) > 0 &&
		(s.Alloc.IsZero() || s.Alloc == a.ID) && (s.Selects == nil || s.Selects(a))
}

// selectAllocs returns the allocations to read: the running ones, or else the newest for each
// allocation name.
func (s *JobStreamer) selectAllocs(list []api.AllocListStub) []api.AllocListStub {
	list = slices.DeleteFunc(slices.Clone(list), func(a api.AllocListStub) bool { return !s.matches(a) })
	if running := slices.DeleteFunc(slices.Clone(list), func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() }); len(running) > 0 {
		list = running
	}
	newest := map[string]api.AllocListStub{}
	for _, a := range list {
		if old, ok := newest[a.Container("")]; !ok || old.CreateIndex < a.CreateIndex {
			newest[a.Container("")] = a
		}
	}
	list = slices.DeleteFunc(list, func(a api.AllocListStub) bool { return newest[a.Container("")].ID != a.ID && a.ClientStatus.Terminal() })
	lists.Sort(list, func(a, b api.AllocListStub) int { return display.CompareAllocNames(a.Name, b.Name) })
	return list
}

// Print prints the existing logs, one allocation after another.
func (s *JobStreamer) Print(ctx context.Context) error {
	list, _, err := s.Client.JobAllocations(ctx, s.Key.ID, false, api.Query{Namespace: s.Key.Namespace})
	if err != nil {
		return err
	}
	found := s.selectAllocs(list)
	if len(found) == 0 {
		return s.errNoLogs()
	}
	var silent []error // from allocations without logs yet
	for i, stub := range found {
		err := s.read(ctx, stub, i, false)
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

func (s *JobStreamer) errNoLogs() error {
	if s.LabelWidth > 0 { // the user has named a project or a service
		return cluster.Errorf(cluster.CodeNotFound, "read logs: no container has logs yet: see `cluster why`")
	}
	return cluster.Errorf(cluster.CodeNotFound, "read logs of job %q: no allocation%s has logs yet: see `cluster job status %s`", s.Key.ID, s.describeFilter(), s.Key.ID)
}

// CheckFilter returns an error if the job exists, and has no task that Group and Task select.
func (s *JobStreamer) CheckFilter(ctx context.Context) error {
	if s.Group == "" && s.Task == "" {
		return nil
	}
	job, _, err := s.Client.Job(ctx, s.Key.ID, api.Query{Namespace: s.Key.Namespace})
	if err != nil || slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return (s.Group == "" || g.Name == s.Group) && (s.Task == "" || g.Task(s.Task) != nil)
	}) {
		return nil
	}
	return s.errNoLogs()
}

func (s *JobStreamer) describeFilter() string {
	switch {
	case s.Task != "":
		return " with task " + strconv.Quote(cli.TruncateInput(s.Task))
	case s.Group != "":
		return " of group " + strconv.Quote(cli.TruncateInput(s.Group))
	}
	return ""
}

// Follow prints the logs of the jobs as one stream, until all have stopped or ctx is done.
func Follow(ctx context.Context, jobs ...*JobStreamer) error {
	return followMerged(ctx, nil, JobSet{Jobs: jobs})
}

// JobSet is the jobs whose logs are printed.
type JobSet struct {
	Jobs []*JobStreamer
	// Running returns the jobs that run now, and may be nil. It is polled while any job is followed, so
	// that those that are added or started again are followed too.
	Running func(context.Context) []*JobStreamer
	// Project is the value of the jobs' meta key cluster.MetaComposeProject, if a search includes the
	// jobs that the project had. Former then returns a streamer for such a job, and one with only the
	// common settings for "".
	Project string
	Former  func(job string) *JobStreamer
	// NoLogs, if not nil, is the result if the selection has no logs at any time. It says that
	// the selection does not exist now.
	NoLogs error

	// These are for the jobs that are added.
	times    *Range
	searched *backlogSearch
}

// Follow is the function Follow for a set that can change.
func (s JobSet) Follow(ctx context.Context) error { return followMerged(ctx, nil, s) }

// followMerged follows single logs and whole jobs through one merger. The end of ctx is not an error.
func followMerged(ctx context.Context, logs []*timedLog, jobs JobSet) error {
	merger := logmerge.New()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer merger.Close()
	writer.Go(merger.Run)
	readers, readCtx := errgroup.WithContext(ctx)
	for _, t := range logs {
		readers.Go(func() error { return t.follow(readCtx, merger) })
	}
	readers.Go(func() error {
		return jobs.run(readCtx, func(ctx context.Context, l *JobStreamer) error {
			l.merger = merger
			return l.feedMerger(ctx)
		})
	})
	if err := readers.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

// runningPoll is the time between calls of JobSet.Running.
const runningPoll = time.Second

// run calls follow for each job, and again if it runs after that call has returned. It returns when no
// call is left.
func (s JobSet) run(ctx context.Context, follow func(context.Context, *JobStreamer) error) error {
	type key struct{ job, task string }
	known, followed, ended := map[key]*JobStreamer{}, map[key]bool{}, make(chan key)
	readers, readCtx := errgroup.WithContext(ctx)
	start := func(l *JobStreamer) {
		k := key{l.Key.ID, l.Task}
		if followed[k] {
			return
		}
		l = cmp.Or(known[k], l) // it knows which allocations have been printed
		known[k], followed[k], l.times, l.searched = l, true, s.times, s.searched
		readers.Go(func() error {
			defer func() { ended <- k }()
			return follow(readCtx, l)
		})
	}
	for _, l := range s.Jobs {
		start(l)
	}
	for len(followed) > 0 {
		select {
		case k := <-ended:
			delete(followed, k)
			continue
		case <-time.After(runningPoll):
		}
		if s.Running != nil && readCtx.Err() == nil {
			for _, l := range s.Running(readCtx) {
				start(l)
			}
		}
	}
	return readers.Wait()
}

// feedMerger streams the logs, including those of new allocations, until the job has stopped and all
// logs are read.
func (s *JobStreamer) feedMerger(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop(nil)
	if s.seen == nil {
		s.seen = map[cluster.ID]bool{}
	}
	seen := s.seen
	q := api.Query{Namespace: s.Key.Namespace}
	for pause := cli.MinBackoff; ; {
		list, meta, err := s.Client.JobAllocations(ctx, s.Key.ID, false, q)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil && (!cli.IsTransient(err) || len(seen) == 0) {
			return err
		}
		if err != nil {
			timeutil.Sleep(ctx, pause)
			pause, q.Index = reconnectBackoff.Next(pause), 0
			continue
		}
		pause, q.Index, q.Wait = cli.MinBackoff, meta.Index, 2*time.Second
		for _, stub := range s.selectAllocs(list) {
			if seen[stub.ID] {
				continue
			}
			number := len(seen)
			seen[stub.ID] = true
			readers.Go(func() {
				if err := s.read(ctx, stub, number, true); err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeNotFound {
					stop(err)
				}
			})
		}
		job, _, err := s.Client.Job(ctx, s.Key.ID, api.Query{Namespace: s.Key.Namespace})
		if cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && job.Status == cluster.JobStatusDead {
			readers.Wait()
			return context.Cause(ctx)
		}
	}
}

// LabelColors are assigned to the allocation labels in rotation.
var LabelColors = []string{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}

// tasks returns the allocation's selected tasks.
func (s *JobStreamer) tasks(a *cluster.Allocation) []string {
	return slices.DeleteFunc(display.TaskNames(a), func(name string) bool { return s.Task != "" && name != s.Task })
}

// label returns the prefix of a task's lines. number selects its color.
func (s *JobStreamer) label(stub api.AllocListStub, task string, taskCount, number int) string {
	if s.Prefix != nil {
		return s.Prefix(stub)
	}
	label := logmerge.Label(s.Key.ID, stub.Name, task, taskCount)
	label = strings.TrimPrefix(label, s.Key.ID+"/") // of a launch
	if stub.ContainerName != "" {
		label = termfmt.OneLine(stub.Container(task))
	}
	return s.Out.Paint(LabelColors[(s.FirstColor+number)%len(LabelColors)], termfmt.Pad(label, s.LabelWidth)) + " | "
}

// read prints the selected streams of all selected tasks of one allocation.
func (s *JobStreamer) read(ctx context.Context, stub api.AllocListStub, number int, follow bool) error {
	if s.times != nil {
		return s.followTimed(ctx, stub, number)
	}
	a, _, err := s.Client.Allocation(ctx, stub.ID, api.Query{Namespace: s.Key.Namespace})
	if err != nil {
		return err
	}
	tasks := s.tasks(a)
	if started := slices.DeleteFunc(slices.Clone(tasks), func(name string) bool {
		return !slices.ContainsFunc(a.TaskStates, func(t cluster.TaskState) bool { return t.Name == name && t.StartedAt != 0 })
	}); !follow && len(started) > 0 { // tasks that have not started, such as poststop tasks, have no logs
		tasks = started
	}
	var all sync.WaitGroup
	errs := make([]error, len(tasks)*len(s.Streams))
	for i, task := range tasks {
		for k, stream := range s.Streams {
			to := newPrefixWriter(s.label(stub, task, len(display.TaskNames(a)), number))
			reader := &Reader{Client: s.Client, Alloc: a, Task: task, Stream: stream.Name, To: to, Notes: s.Notes, Tail: s.Tail, Bytes: -1}
			to.emit = func(lines []byte) error {
				_, err := stream.To.Write(lines)
				return err
			}
			if follow {
				last := int64(0)
				to.emit = func(lines []byte) error {
					last = max(last, cmp.Or(reader.at, time.Now().UnixNano())) // keep a task's lines in order even if its clock jumps
					return s.merger.Add(logmerge.Chunk{At: last, To: stream.To, Lines: lines})
				}
			}
			if !follow {
				errs[i*len(s.Streams)+k] = errors.Join(reader.Run(ctx, false), to.Flush())
				continue
			}
			all.Go(func() { errs[i*len(s.Streams)+k] = errors.Join(reader.FollowWhenStarted(ctx), to.Flush()) })
		}
	}
	all.Wait()
	return errors.Join(slices.CompactFunc(errs, func(a, b error) bool { return a != nil && b != nil && a.Error() == b.Error() })...)
}

// maxLineLength is how much of an unterminated line is buffered before it is written as a line.
const maxLineLength = 64 << 10

// prefixWriter emits whole lines, each prefixed with a label.
type prefixWriter struct {
	label string
	emit  func(lines []byte) error // may retain its argument
	logmerge.Splitter
}

func newPrefixWriter(label string) *prefixWriter {
	w := &prefixWriter{label: label}
	w.Splitter = logmerge.Splitter{Emit: w.emitLines, MaxPartial: maxLineLength}
	return w
}

func (w *prefixWriter) Write(text []byte) (int, error) { return len(text), w.Add(text, 0) }

func (w *prefixWriter) emitLines(lines []byte, _ int64) error {
	out := make([]byte, 0, len(lines)+bytes.Count(lines, []byte{'\n'})*len(w.label))
	for line := range bytes.Lines(lines) {
		out = append(append(out, w.label...), line...)
	}
	return w.emit(out)
}

// maxStoppedLogs limits the stopped allocations that a time range adds. All are read at once.
const maxStoppedLogs = 50

// selectAllocsInRange adds to selectAllocs the newest stopped allocations that a search
// would cover.
func (s *JobStreamer) selectAllocsInRange(list []api.AllocListStub) (found []api.AllocListStub, omitted int) {
	found = s.selectAllocs(list)
	if !s.times.Searches() {
		return found, 0
	}
	slack := int64(time.Minute) // between the clocks of servers and clients
	stopped := slices.DeleteFunc(slices.Clone(list), func(a api.AllocListStub) bool {
		return !s.matches(a) || a.ModifyTime+slack < s.times.since || a.CreateTime-slack > s.times.until ||
			slices.ContainsFunc(found, func(b api.AllocListStub) bool { return a.ID == b.ID })
	})
	lists.Sort(stopped, func(a, b api.AllocListStub) int { return cmp.Compare(b.CreateIndex, a.CreateIndex) })
	n := min(len(stopped), maxStoppedLogs)
	return append(found, stopped[:n]...), len(stopped) - n
}

// timedLogs returns the selected streams of all selected tasks of one allocation.
func (s *JobStreamer) timedLogs(ctx context.Context, stub api.AllocListStub, number int) (logs []*timedLog, err error) {
	a, _, err := s.Client.Allocation(ctx, stub.ID, api.Query{Namespace: s.Key.Namespace})
	if err != nil {
		return nil, err
	}
	if s.searched != nil {
		number = int(a.Index) // the color of its searched lines
	}
	for _, task := range s.tasks(a) {
		warned := new(atomic.Bool)
		for _, stream := range s.Streams {
			reader := &Reader{Client: s.Client, Alloc: a, Task: task, Stream: stream.Name, To: stream.To, Notes: s.Notes, Tail: s.Tail, Bytes: -1}
			t := newTimedLog(*s.times, reader, s.label(stub, task, len(display.TaskNames(a)), number), warned)
			s.searched.skipSearched(t)
			logs = append(logs, t)
		}
	}
	return logs, nil
}

// followTimed follows an allocation that appeared after the existing output was printed.
func (s *JobStreamer) followTimed(ctx context.Context, stub api.AllocListStub, number int) error {
	logs, err := s.timedLogs(ctx, stub, number)
	if err != nil {
		return err
	}
	var readers errgroup.Group
	for _, t := range logs {
		readers.Go(func() error { return t.follow(ctx, s.merger) })
	}
	return readers.Wait()
}
