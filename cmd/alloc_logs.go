// This file implements `cluster alloc logs`, including following across reconnects and log
// rotation.

package cmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"
)

// defaultTailLines applies to -tail without a number.
const defaultTailLines = 10

func (app *application) allocLogs(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "print a task's logs", args: "ID [TASK]", maxArgs: 2,
		long: "Prints standard output by default. With only -f, it follows both streams and writes each to the\n" +
			"matching local stream. If the agent is briefly unavailable, following resumes at the same\n" +
			"position.\n\n" +
			"With -since, -until or -timestamps, it prints both streams in time order.\n" + logTimeHelp,
		example: "cluster alloc logs 8d3c1f7a\ncluster alloc logs -f -tail 20 8d3c1f7a web\ncluster alloc logs -stderr -job web\n" +
			"cluster alloc logs -since 10m -timestamps 8d3c1f7a",
		flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "f", Usage: "follow the logs"},
			&cli.GenericFlag{Name: "tail", Value: &lineCountValue{defaultCount: defaultTailLines}, Usage: "start with the last `N` lines (10 if N is omitted)"},
			&cli.GenericFlag{Name: "n", Value: &lineCountValue{defaultCount: defaultTailLines}, Usage: "same as -tail `N`"},
			&cli.StringFlag{Name: "c", Usage: "start with the last `N` bytes"},
			&cli.BoolFlag{Name: "stderr", Usage: "show standard error"},
			&cli.BoolFlag{Name: "stdout", Usage: "show standard output"},
			&cli.StringFlag{Name: "task", Usage: "show task `NAME`, if the allocation has several"},
			&cli.StringFlag{Name: "job", Usage: "use a running allocation of job `ID`"},
		}, logTimeFlags()...),
		run: printLogs,
	})
}

func printLogs(c *cmdContext) error {
	times, err := c.logRange()
	if err != nil {
		return err
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	a, task, err := resolveTask(c, client)
	if err != nil {
		return err
	}
	tail, bytes, err := logStart(c)
	if err != nil {
		return err
	}
	stdout, stderr := c.Bool("stdout"), c.Bool("stderr")
	if !stdout && !stderr {
		stdout, stderr = true, c.Bool("f") || times != nil
	}
	var readers []*logReader
	for _, stream := range []struct {
		wanted bool
		name   string
		to     io.Writer
	}{{stdout, "stdout", c.app.stdout}, {stderr, "stderr", c.app.stderr}} {
		if stream.wanted {
			readers = append(readers, &logReader{client: client, alloc: a, task: task, stream: stream.name, to: stream.to, notes: c.app.stderr, tail: tail, bytes: bytes})
		}
	}
	if times != nil {
		var logs []*timedLog
		var warned atomic.Bool
		for _, l := range readers {
			logs = append(logs, newTimedLog(*times, l, "", &warned))
		}
		return c.printTimedLogs(*times, logs, nil, c.Bool("f"))
	}
	group, ctx := errgroup.WithContext(c.ctx())
	for _, l := range readers {
		group.Go(func() error { return l.run(ctx, c.Bool("f")) })
	}
	err = group.Wait()
	if c.Bool("f") && c.Context.Err() != nil {
		return nil // interrupted by the user
	}
	return err
}

// logStart returns the number of trailing lines or bytes to start with. If both are negative, the
// log is read from the start.
func logStart(c *cmdContext) (tail int, bytes int64, err error) {
	tail, bytes = -1, -1
	for _, name := range []string{"tail", "n"} {
		if n, ok := c.Generic(name).(*lineCountValue); ok && n.isSet {
			tail = n.n
		}
	}
	if text := c.String("c"); text != "" {
		bytes, err = strconv.ParseInt(text, 10, 64)
		if err != nil || bytes < 0 {
			return 0, 0, fmt.Errorf("read flag -c %q: expected a number of bytes", truncateInput(text))
		}
		tail = -1
	}
	return tail, bytes, nil
}

// mainTasks returns the allocation's tasks that are not lifecycle hooks. If there is exactly one,
// it is the default task.
func mainTasks(a *cluster.Allocation) []string {
	return slices.DeleteFunc(taskNames(a), func(name string) bool {
		t := a.Group().Task(name)
		return t == nil || t.Lifecycle != nil
	})
}

// resolveTask returns the allocation and task that the arguments select.
func resolveTask(c *cmdContext, client *api.Client) (*cluster.Allocation, string, error) {
	id, task, err := cluster.ID{}, c.Args().Get(1), error(nil)
	job := c.String("job")
	if job == jobInFirstArg {
		job = c.Args().First()
	} else if job != "" {
		task = c.Args().First()
	}
	if name := c.String("task"); name != "" {
		task = name
	}
	if job != "" {
		id, err = runningAllocation(c, client, job, task)
	} else if c.NArg() == 0 {
		return nil, "", fmt.Errorf("read logs: specify an allocation ID or -job ID")
	} else {
		id, err = c.resolveAllocID(client, c.Args().First())
	}
	if err != nil {
		return nil, "", err
	}
	a, _, err := client.Allocation(c.ctx(), id, api.Query{Namespace: c.lookupNamespace()})
	if err != nil {
		return nil, "", err
	}
	names := taskNames(a)
	if main := mainTasks(a); task == "" && len(main) == 1 {
		return a, main[0], nil
	}
	switch {
	case task == "":
		return nil, "", fmt.Errorf("read logs of allocation %s: it has several tasks; specify one of: %s", a.ID.Short(), strings.Join(names, ", "))
	case a.Group() == nil || a.Group().Task(task) == nil:
		return nil, "", unknownTaskError(a, task)
	}
	return a, task, nil
}

// byJobFlag returns the -job flag, which accepts a job ID in place of an allocation ID. See
// resolveAllocOrJob.
func byJobFlag() cli.Flag {
	return &cli.BoolFlag{Name: "job", Usage: "treat ID as a job ID and use one of its running allocations"}
}

// resolveAllocOrJob resolves an allocation ID prefix or, with -job, picks an allocation of the job.
func (c *cmdContext) resolveAllocOrJob(client *api.Client, input, task string) (cluster.ID, error) {
	if c.Bool("job") {
		return runningAllocation(c, client, input, task)
	}
	return c.resolveAllocID(client, input)
}

// runningAllocation picks an allocation of a job. It prefers those that have the task, then running
// ones, then the newest.
func runningAllocation(c *cmdContext, client *api.Client, input, task string) (cluster.ID, error) {
	key, err := c.resolveJob(client, input)
	if err != nil {
		return cluster.ID{}, err
	}
	list, _, err := client.JobAllocations(c.ctx(), key.ID, false, api.Query{Namespace: key.Namespace})
	if err != nil {
		return cluster.ID{}, err
	}
	if len(list) == 0 {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find allocation of job %q: the job has no allocations: see `%s`", key.ID, c.jobCommand("status", key))
	}
	rank := func(a api.AllocListStub) (rank int) {
		if _, has := a.TaskStates[task]; has {
			rank = 2
		}
		if a.ClientStatus == cluster.ClientRunning {
			rank++
		}
		return rank
	}
	var names []string
	for _, a := range list {
		names = slices.AppendSeq(names, maps.Keys(a.TaskStates))
	}
	if task != "" && len(names) > 0 && !slices.Contains(names, task) {
		slices.Sort(names)
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find task %q of job %q: not found; available tasks: %s", task, key.ID, strings.Join(slices.Compact(names), ", "))
	}
	best := slices.MaxFunc(list, func(a, b api.AllocListStub) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.CreateIndex, b.CreateIndex))
	})
	return best.ID, nil
}

// logReader copies one log stream of one task.
type logReader struct {
	client *api.Client
	alloc  *cluster.Allocation
	task   string
	stream string // stdout or stderr
	to     io.Writer
	notes  io.Writer // receives notices, such as for an unreachable agent
	tail   int       // trailing lines to start with; negative if unset
	bytes  int64     // trailing bytes to start with; negative if unset
	// lostNodeTimeout is how long the node of a terminal allocation may be unreachable. Zero means
	// reconnectTimeout.
	lostNodeTimeout time.Duration
	timestamps      bool  // request the times of the output
	since           int64 // lets the node skip older lines, in Unix nanoseconds; 0 if unset

	// The read position: an offset in one of the rotated log files.
	file    string // "" before the first byte
	offset  int64
	at      int64 // when the last frame was written by the node's clock, in Unix nanoseconds
	written int64 // the last frame's Written
}

func (l *logReader) query() api.Query { return api.Query{Namespace: l.alloc.Namespace()} }

// open requests a part of the log.
func (l *logReader) open(ctx context.Context, o api.LogOptions) (*api.Frames, error) {
	o.Task, o.Type, o.Timestamps = l.task, l.stream, l.timestamps
	if l.file == "" && o.Origin != "end" {
		o.Since = l.since
	}
	return l.client.Logs(ctx, l.alloc.ID, o, l.query())
}

// run prints the existing log. With follow it continues until the allocation is terminal or ctx is
// done.
func (l *logReader) run(ctx context.Context, follow bool) error {
	start := api.LogOptions{Follow: follow}
	switch {
	case l.tail >= 0:
		err := l.copyTail(ctx)
		for again := 0; again < 3 && err != nil && isTransient(err); again++ {
			err = l.copyTail(ctx) // the failed attempt printed nothing
		}
		if err != nil || !follow {
			return err
		}
		return l.follow(ctx)
	case l.bytes >= 0:
		start.Origin, start.Offset = "end", l.bytes
	}
	err := l.copy(ctx, start)
	if !follow || ctx.Err() != nil || err != nil && l.file == "" && !isTransient(err) {
		return err
	}
	return l.follow(ctx)
}

// initialTailBytes is the size of the first read when searching for the last lines. The size grows
// up to maxTailBytes.
const (
	initialTailBytes = 64 << 10
	maxTailBytes     = 64 << 20
)

// copyTail prints the last l.tail lines.
func (l *logReader) copyTail(ctx context.Context) error {
	if l.tail == 0 {
		var nothing bytes.Buffer
		return l.copyTo(ctx, api.LogOptions{Origin: "end", Offset: 1}, &nothing)
	}
	for size := int64(initialTailBytes); ; size *= 4 {
		buffer := tailBuffer{reader: l}
		if err := l.copyTo(ctx, api.LogOptions{Origin: "end", Offset: size}, &buffer); err != nil {
			return err
		}
		cut, found := lastLines(buffer.text, l.tail)
		if found || int64(len(buffer.text)) < size || size >= maxTailBytes {
			return buffer.replay(len(cut))
		}
	}
}

// lastLines returns the last n lines of text and reports whether text has more.
func lastLines(text []byte, n int) ([]byte, bool) {
	end := len(text)
	if end > 0 && text[end-1] == '\n' {
		end--
	}
	for range n {
		i := bytes.LastIndexByte(text[:end], '\n')
		if i < 0 {
			return text, false
		}
		end = i
	}
	return text[end+1:], true
}

func (l *logReader) copy(ctx context.Context, o api.LogOptions) error { return l.copyTo(ctx, o, l.to) }

// copyTo writes frames to w and updates the read position.
func (l *logReader) copyTo(ctx context.Context, o api.LogOptions, w io.Writer) error {
	frames, err := l.open(ctx, o)
	if err != nil {
		return err
	}
	defer frames.Close()
	return l.drain(frames, w)
}

func (l *logReader) drain(frames *api.Frames, w io.Writer) error {
	for {
		f, err := frames.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := l.writeFrame(f, w); err != nil {
			return err
		}
	}
}

func (l *logReader) writeFrame(f cluster.FileFrame, w io.Writer) error {
	if f.File != "" {
		prefix := l.task + "." + l.stream + "."
		last, known := logFileIndex(l.file, prefix)
		if now, ok := logFileIndex(f.File, prefix); ok && known && now > last+1 {
			l.warnRotated(now - last - 1)
		}
		l.file = f.File
	}
	if len(f.Data) == 0 {
		return nil
	}
	l.offset, l.at, l.written = f.Offset, f.Time, f.Written
	_, err := w.Write(f.Data)
	return err
}

// warnRotated reports that log rotation deleted files before they were read.
func (l *logReader) warnRotated(files int) {
	fmt.Fprintf(l.notes, "%s, task %q: log rotation removed %s of %s before they could be read: the task's `logs` block sets the retention\n",
		l.alloc.Name(), l.task, termfmt.Plural(files, "file"), l.stream)
}

// The backoff range for reconnecting to an agent.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 2 * time.Second
)

// follow resumes at the read position, reconnecting as needed, until the allocation is terminal and
// the whole log is read.
func (l *logReader) follow(ctx context.Context) error {
	pause, warned := minBackoff, false
	var lost time.Time // since when the allocation is terminal and its node unreachable
	for {
		ended, err := l.allocTerminal(ctx)
		if err == nil {
			before := l.offset
			err = l.resume(ctx, !ended)
			if l.offset != before {
				pause, warned = minBackoff, false
			}
			if ended && err == nil {
				return nil
			}
		}
		if cluster.CodeOf(err) == cluster.CodeNotFound || cluster.CodeOf(err) == cluster.CodeForbidden {
			return err
		}
		if err != nil && ctx.Err() == nil && !warned && pause == maxBackoff {
			fmt.Fprintf(l.notes, "%v; retrying\n", err)
			warned = true
		}
		switch now := time.Now(); {
		case !ended || err == nil:
			lost = time.Time{}
		case lost.IsZero():
			lost = now
		case now.Sub(lost) > cmp.Or(l.lostNodeTimeout, reconnectTimeout):
			fmt.Fprintf(l.notes, "%s, task %q: the task has exited and its node is unreachable, so the remaining logs are unavailable\n", l.alloc.Name(), l.task)
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
		pause = min(2*pause, maxBackoff)
	}
}

func (l *logReader) allocTerminal(ctx context.Context) (bool, error) {
	a, _, err := l.client.Allocation(ctx, l.alloc.ID, l.query())
	if err != nil {
		return false, err
	}
	return a.ClientStatus.Terminal(), nil
}

// resume continues reading at l.offset in l.file. API offsets span all remaining rotated files, and
// those can change. So resume computes the offset from a file listing, and returns a retryable
// error if the first frame is not the expected one.
func (l *logReader) resume(ctx context.Context, follow bool) error {
	files, err := l.client.ListFiles(ctx, l.alloc.ID, "/alloc/logs", l.query())
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return l.resumeInFile(ctx, follow, err)
	}
	if err != nil {
		return err
	}
	offset, gone := combinedOffset(files, l.task+"."+l.stream+".", l.file, l.offset)
	if gone {
		l.file, l.offset = "", 0
	}
	frames, err := l.open(ctx, api.LogOptions{Offset: offset, Follow: follow})
	if err != nil {
		return err
	}
	defer frames.Close()
	first, err := frames.Next()
	for err == nil && len(first.Data) == 0 && first.FileEvent == "" {
		first, err = frames.Next()
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return err
	}
	if l.file != "" && first.File != "" && len(first.Data) > 0 {
		if files, err = l.client.ListFiles(ctx, l.alloc.ID, "/alloc/logs", l.query()); err != nil {
			return err
		}
		if !l.isContiguous(files, first) {
			return cluster.Errorf(cluster.CodeUnavailable, "read logs: the log files were rotated while reading")
		}
	}
	if err := l.writeFrame(first, l.to); err != nil {
		return err
	}
	return l.drain(frames, l.to)
}

// resumeInFile is resume for a user who may read logs but not list files. It returns denied if the
// node is too old to start in a given file.
func (l *logReader) resumeInFile(ctx context.Context, follow bool, denied error) error {
	frames, err := l.open(ctx, api.LogOptions{File: l.file, Offset: l.offset, Follow: follow})
	if err != nil {
		return err
	}
	defer frames.Close()
	first, err := frames.Next()
	if errors.Is(err, io.EOF) {
		return nil
	}
	if err != nil {
		return err
	}
	prefix := l.task + "." + l.stream + "."
	last, known := logFileIndex(l.file, prefix)
	now, _ := logFileIndex(first.File, prefix)
	if begin := first.Offset - int64(len(first.Data)); known && (now < last || now == last && begin < l.offset && first.FileEvent == "" || now > last && begin > 0) {
		return denied
	}
	if err := l.writeFrame(first, l.to); err != nil {
		return err
	}
	return l.drain(frames, l.to)
}

// isContiguous reports whether the frame directly follows the read position, ignoring files that
// were deleted.
func (l *logReader) isContiguous(files []cluster.FileEntry, first cluster.FileFrame) bool {
	begin := first.Offset - int64(len(first.Data))
	if first.File == l.file {
		return begin == l.offset
	}
	prefix := l.task + "." + l.stream + "."
	last, lastOK := logFileIndex(l.file, prefix)
	now, nowOK := logFileIndex(first.File, prefix)
	if !lastOK || !nowOK || begin != 0 || now < last {
		return false
	}
	return !slices.ContainsFunc(files, func(f cluster.FileEntry) bool {
		n, ok := logFileIndex(f.Name, prefix)
		return ok && (n == last && f.Size > l.offset || last < n && n < now && f.Size > 0)
	})
}

// logFileIndex parses the N of a file named prefix followed by N.
func logFileIndex(file, prefix string) (int, bool) {
	suffix, ok := strings.CutPrefix(path.Base(file), prefix)
	n, err := strconv.Atoi(suffix)
	return n, ok && err == nil
}

// combinedOffset converts an offset in one rotated file to an offset across all files with the
// prefix. If that file was deleted, gone is true and the offset is the start of the oldest
// remaining file.
func combinedOffset(files []cluster.FileEntry, prefix, file string, offset int64) (total int64, gone bool) {
	if file == "" {
		return 0, false
	}
	current, ok := logFileIndex(file, prefix)
	if !ok {
		return 0, true
	}
	found := false
	for _, f := range files {
		number, ok := logFileIndex(f.Name, prefix)
		switch {
		case !ok:
		case number < current:
			total += f.Size
		case number == current:
			found = true
		}
	}
	if !found {
		return 0, true
	}
	return total + offset, false
}
