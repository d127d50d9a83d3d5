// This file prints logs in time order, for -since, -until, -grep and -timestamps. The existing output
// is merged exactly. Output that arrives afterwards goes through a logmerge.Merger.

package tasklog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/text/linegrep"
	"github.com/cluster/cluster/internal/text/logmerge"
	"github.com/cluster/cluster/server/api"
)

// timestampLayout is Docker's: RFC 3339 with a fixed number of digits, so that lines sort as text.
const timestampLayout = "2006-01-02T15:04:05.000000000Z07:00"

// errUntilReached ends the reading of a log at its first line after -until.
var errUntilReached = errors.New("the end of the time range was reached")

// timedLog filters and formats the lines of one log stream.
type timedLog struct {
	Range
	reader *Reader // writes to this timedLog
	label  string  // the prefix of each line
	to     io.Writer
	warned *atomic.Bool // about lines without times; shared by the streams of a task

	emit        func(logmerge.Chunk) error
	following   bool // the existing output has been printed
	searched    bool // a search prints the existing output, and the reader is at its end
	stopAtUntil bool
	keepLast    int              // if not negative, only that many last lines are emitted, by flush
	kept        []logmerge.Chunk // one line each
	splitter    logmerge.Splitter
	last        int64 // the sort key of the previous line
	backlogErr  error // from reading the existing output
}

// newTimedLog redirects the reader's output through a timedLog.
func newTimedLog(r Range, reader *Reader, label string, warned *atomic.Bool) *timedLog {
	t := &timedLog{Range: r, reader: reader, label: label, to: reader.To, warned: warned, keepLast: -1}
	t.splitter = logmerge.Splitter{Emit: t.emitLines, MaxPartial: maxLineLength}
	reader.To, reader.timestamps, reader.since = t, true, r.since
	return t
}

// Write takes output that was written at reader.written.
func (t *timedLog) Write(text []byte) (int, error) {
	return len(text), t.splitter.Add(text, t.reader.written)
}

// emitLines emits whole lines that were written at the same time. Lines without a time are never
// filtered out.
func (t *timedLog) emitLines(lines []byte, at int64) error {
	switch {
	case at == 0:
		if t.following {
			t.last = max(t.last, time.Now().UnixNano())
		}
		if !t.warned.Swap(true) { // not a sync.Once: emit can block until the other stream has emitted
			if err := t.emit(logmerge.Chunk{At: t.last, To: t.reader.Notes, Lines: untimedWarning(t.reader.Alloc.ContainerName(""), t.reader.Task)}); err != nil {
				return err
			}
		}
	case at >= t.until && t.stopAtUntil:
		return errUntilReached
	case at < t.since || at >= t.until:
		return nil
	}
	t.last = max(t.last, at) // keep a stream's lines in order even if its clock jumps
	prefix, chunk := t.prefix(t.label, at), logmerge.Chunk{At: t.last, To: t.to}
	for line := range bytes.Lines(lines) {
		if t.grep != nil && !t.grep.Match(linegrep.AppendVisible(nil, line[:len(line)-1])) {
			continue
		}
		chunk.Lines = append(append(chunk.Lines, prefix...), line...)
		if t.keepLast >= 0 {
			t.kept = append(t.kept, chunk)
			t.kept, chunk.Lines = t.kept[max(len(t.kept)-t.keepLast, 0):], nil
		}
	}
	if len(chunk.Lines) == 0 {
		return nil
	}
	return t.emit(chunk)
}

func untimedWarning(allocName, task string) []byte {
	return fmt.Appendf(nil, "%s, task %q: some lines have no timestamps, so they are neither filtered nor sorted by time: "+
		"they were written by an older version of the node, or their index was lost\n", allocName, task)
}

// flush emits what is held back at the end of the log.
func (t *timedLog) flush() error {
	if err := t.splitter.Flush(); err != nil && !errors.Is(err, errUntilReached) {
		return err
	}
	return t.emitKept()
}

// emitKept emits the last lines, and stops holding lines back.
func (t *timedLog) emitKept() error {
	kept := t.kept
	t.kept, t.keepLast = nil, -1
	for _, chunk := range kept {
		if err := t.emit(chunk); err != nil {
			return err
		}
	}
	return nil
}

// isFollowed reports whether more output can arrive.
func (t *timedLog) isFollowed(follow bool) bool {
	return follow && (t.searched || !t.reader.Alloc.ClientStatus.Terminal())
}

// readBacklog emits the existing output.
func (t *timedLog) readBacklog(ctx context.Context, follow bool) error {
	if t.searched {
		return nil
	}
	t.stopAtUntil = !follow
	if t.reader.Tail > 0 && (t.grep != nil || !follow && t.until != noUntil) { // -tail counts the selected lines
		t.keepLast, t.reader.Tail = t.reader.Tail, -1
	}
	err := t.reader.Run(ctx, false)
	if errors.Is(err, errUntilReached) {
		err = nil
	}
	if t.isFollowed(follow) {
		return cmp.Or(err, t.emitKept())
	}
	return cmp.Or(err, t.flush())
}

// follow emits new output to the merger until the allocation is terminal. It continues after the
// backlog, if that was read.
func (t *timedLog) follow(ctx context.Context, merger *logmerge.Merger) error {
	read := t.reader.FollowWhenStarted
	if t.reader.file != "" || t.emit != nil && t.backlogErr == nil && !t.searched {
		read = t.reader.follow
	}
	t.emit, t.following = merger.Add, true
	err := errors.Join(read(ctx), t.flush())
	if cluster.CodeOf(err) == cluster.CodeNotFound { // the task never started
		return nil
	}
	return err
}

// printBacklog prints the existing output of the search and of all logs in time order, and sets their
// backlogErr. It buffers only a few chunks of each.
func printBacklog(ctx context.Context, search *backlogSearch, logs []*timedLog, follow bool) error {
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var streams []iter.Seq[logmerge.Chunk]
	if search != nil {
		streams = append(streams, search.chunks)
	}
	for _, t := range logs {
		chunks := make(chan logmerge.Chunk, 8)
		streams = append(streams, func(yield func(logmerge.Chunk) bool) {
			for chunk := range chunks {
				if !yield(chunk) {
					return
				}
			}
		})
		t.emit = func(chunk logmerge.Chunk) error {
			select {
			case chunks <- chunk:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		readers.Go(func() {
			defer close(chunks)
			t.backlogErr = t.readBacklog(ctx, follow)
		})
	}
	for chunk := range logmerge.Sorted(streams, func(c logmerge.Chunk) int64 { return c.At }) {
		if _, err := chunk.To.Write(chunk.Lines); err != nil {
			return err
		}
	}
	return cmp.Or(ctx.Err(), search.finish())
}

// backlogError returns the error that should end the command after printBacklog. Logs that do not
// exist are an error only if no log does. The unreachable node of a stopped allocation is only a
// warning if other logs were read.
func backlogError(c *cli.Context, logs []*timedLog, searched, follow bool) error {
	someRead := searched || slices.ContainsFunc(logs, func(t *timedLog) bool { return t.backlogErr == nil })
	warned := map[cluster.ID]bool{}
	for _, t := range logs {
		err, a := t.backlogErr, t.reader.Alloc
		switch missing := cluster.CodeOf(err) == cluster.CodeNotFound; {
		case err == nil, missing && (someRead || follow):
		case cli.IsTransient(err) && t.isFollowed(follow): // following retries
		case cli.IsTransient(err) && a.ClientStatus.Terminal() && (someRead || follow):
			if !warned[a.ID] {
				c.Out.Warn("the logs of stopped allocation %s are left out: %v", a.ID.Short(), err)
			}
			warned[a.ID] = true
		default:
			return err
		}
	}
	return nil
}

// untilGrace is how long following continues after -until, for lines that are still in transit.
const untilGrace = time.Second

// PrintTimed prints the streams of one task in time order. Only -grep uses a search, because a node
// applies the other flags to a single log too.
func PrintTimed(c *cli.Context, r Range, streams []*Reader, follow bool) (err error) {
	follow = r.isFollowed(c, follow)
	first := streams[0]
	var search *backlogSearch
	if r.grep != nil && first.Bytes < 0 {
		q := api.LogSearch{Jobs: []string{first.Alloc.JobID()}, Alloc: first.Alloc.ID, Task: first.Task}
		if len(streams) == 1 {
			q.Stream = first.Stream
		}
		if search, err = startSearch(c, first.Client, first.Alloc.Namespace(), q, r, first.Tail, follow); err != nil {
			return err
		}
		defer search.close()
	}
	var logs []*timedLog
	var warned atomic.Bool
	outputs := map[string]lineOutput{}
	for _, stream := range streams {
		outputs[stream.Stream] = lineOutput{to: stream.To}
		if t := newTimedLog(r, stream, "", &warned); !search.covers(first.Alloc.NodeID) || t.isFollowed(follow) {
			search.skipSearched(t)
			logs = append(logs, t)
		}
	}
	if search != nil {
		search.outputOf = func(source *api.LogSource) lineOutput { return outputs[source.Stream] }
	}
	return printTimed(c, r, search, logs, JobSet{}, follow)
}

// isFollowed reports whether following can still show lines of the range.
func (r *Range) isFollowed(c *cli.Context, follow bool) bool {
	return follow && r.until > c.App.Now().UnixNano()
}

// printTimed prints the search, which may be nil, and the logs in time order. With follow it continues
// with their new output, and with the new allocations of the jobs.
func printTimed(c *cli.Context, r Range, search *backlogSearch, logs []*timedLog, jobs JobSet, follow bool) error {
	ctx := c.Ctx()
	err := printBacklog(ctx, search, logs, follow)
	if follow && ctx.Err() != nil {
		return nil // interrupted by the user
	}
	if err == nil {
		err = backlogError(c, logs, search != nil, follow)
	}
	if err != nil || !follow {
		return err
	}
	if r.until != noUntil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(r.until-c.App.Now().UnixNano())+untilGrace)
		defer cancel()
	}
	logs = slices.DeleteFunc(logs, func(t *timedLog) bool { return !t.isFollowed(follow) })
	return followMerged(ctx, logs, jobs)
}

// PrintTimedJobs is printTimed for all allocations of the jobs.
func PrintTimedJobs(c *cli.Context, r Range, jobs JobSet, follow bool) error {
	follow = r.isFollowed(c, follow)
	lists := make([][]api.AllocListStub, len(jobs.Jobs))
	listAllocs := func() (err error) {
		for i := 0; i < len(lists) && err == nil; i++ {
			l := jobs.Jobs[i]
			lists[i], _, err = l.Client.JobAllocations(c.Ctx(), l.Key.ID, false, api.Query{Namespace: l.Key.Namespace})
		}
		return err
	}
	if follow { // before the search, which then has all output of those that have stopped
		if err := listAllocs(); err != nil {
			return err
		}
	}
	search, err := jobs.search(c, r, follow)
	if err != nil {
		return err
	}
	defer search.close()
	if !follow && (search == nil || len(search.olderNodes()) > 0) {
		if err := listAllocs(); err != nil {
			return err
		}
	}
	jobs.times, jobs.searched = &r, search
	var logs []*timedLog
	none := jobs.NoLogs
	for i, l := range jobs.Jobs {
		l.times, l.searched, l.seen = &r, search, map[cluster.ID]bool{}
		more, err := l.unsearchedLogs(c, lists[i])
		if err != nil {
			return err
		}
		if logs = append(logs, more...); len(more) == 0 && jobs.NoLogs == nil {
			none = l.errNoLogs()
		}
	}
	switch {
	case len(logs) == 0 && search == nil && !follow:
		return none
	case jobs.NoLogs != nil && search.isEmpty() && len(logs) == 0 && !jobs.hasLogs(c):
		return jobs.NoLogs
	}
	return printTimed(c, r, search, logs, jobs, follow)
}

// unsearchedLogs returns the logs of the listed allocations that the search does not print completely.
func (s *JobStreamer) unsearchedLogs(c *cli.Context, list []api.AllocListStub) (logs []*timedLog, err error) {
	found, omitted := s.selectAllocsInRange(slices.DeleteFunc(list, func(a api.AllocListStub) bool {
		if !s.searched.covers(a.NodeID) {
			return false
		}
		if a.ClientStatus.Terminal() {
			s.seen[a.ID] = true
		}
		return a.ClientStatus.Terminal() || !s.searched.follows
	}))
	if omitted > 0 {
		c.Out.Warn("job %q has %d more stopped allocations in this time range, whose logs are left out: narrow it with -since and -until", s.Key.ID, omitted)
	}
	for i, stub := range found {
		if stub.ClientStatus == cluster.ClientUnknown && s.SkipsUnreachable {
			c.Out.Warn("node %s is unreachable, so the logs of %s are left out", stub.NodeName, stub.Container(s.Task))
			continue
		}
		more, err := s.timedLogs(c.Ctx(), stub, i)
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return nil, err
		}
		logs, s.seen[stub.ID] = append(logs, more...), true
	}
	return logs, nil
}
