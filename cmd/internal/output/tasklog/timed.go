// This file prints logs in time order, for -since, -until and -timestamps. The existing output is
// merged exactly. Output that arrives afterwards goes through a logmerge.Merger.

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
			if err := t.emit(logmerge.Chunk{At: t.last, To: t.reader.Notes, Lines: t.untimedWarning()}); err != nil {
				return err
			}
		}
	case at >= t.until && t.stopAtUntil:
		return errUntilReached
	case at < t.since || at >= t.until:
		return nil
	}
	t.last = max(t.last, at) // keep a stream's lines in order even if its clock jumps
	prefix := t.label
	if t.timestamps && at == 0 {
		prefix += "- "
	} else if t.timestamps {
		prefix += time.Unix(0, at).UTC().Format(timestampLayout) + " "
	}
	chunk := logmerge.Chunk{At: t.last, To: t.to}
	for line := range bytes.Lines(lines) {
		chunk.Lines = append(append(chunk.Lines, prefix...), line...)
		if t.keepLast >= 0 {
			t.kept = append(t.kept, chunk)
			t.kept, chunk.Lines = t.kept[max(len(t.kept)-t.keepLast, 0):], nil
		}
	}
	if t.keepLast >= 0 {
		return nil
	}
	return t.emit(chunk)
}

func (t *timedLog) untimedWarning() []byte {
	return fmt.Appendf(nil, "%s, task %q: some lines have no timestamps, so they are neither filtered nor sorted by time: "+
		"they were written by an older version of the node, or their index was lost\n", t.reader.Alloc.Name(), t.reader.Task)
}

// flush emits what is held back at the end of the log.
func (t *timedLog) flush() error {
	if err := t.splitter.Flush(); err != nil && !errors.Is(err, errUntilReached) {
		return err
	}
	for _, chunk := range t.kept {
		if err := t.emit(chunk); err != nil {
			return err
		}
	}
	return nil
}

// isFollowed reports whether more output can arrive.
func (t *timedLog) isFollowed(follow bool) bool {
	return follow && !t.reader.Alloc.ClientStatus.Terminal()
}

// readBacklog emits the existing output.
func (t *timedLog) readBacklog(ctx context.Context, follow bool) error {
	t.stopAtUntil = !follow
	if !follow && t.until != noUntil { // -tail counts back from -until
		t.keepLast, t.reader.Tail = t.reader.Tail, -1
	}
	err := t.reader.Run(ctx, false)
	if errors.Is(err, errUntilReached) {
		err = nil
	}
	if t.isFollowed(follow) {
		return err
	}
	return cmp.Or(err, t.flush())
}

// follow emits new output to the merger until the allocation is terminal. It continues after the
// backlog, if that was read.
func (t *timedLog) follow(ctx context.Context, merger *logmerge.Merger) error {
	read := t.reader.FollowWhenStarted
	if t.emit != nil && (t.backlogErr == nil || t.reader.file != "") {
		read = t.reader.follow
	}
	t.emit, t.following = merger.Add, true
	err := errors.Join(read(ctx), t.flush())
	if cluster.CodeOf(err) == cluster.CodeNotFound { // the task never started
		return nil
	}
	return err
}

// printBacklog prints the existing output of all logs in time order, and sets their backlogErr. It
// buffers only a few chunks of each.
func printBacklog(ctx context.Context, logs []*timedLog, follow bool) error {
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var streams []iter.Seq[logmerge.Chunk]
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
	return ctx.Err()
}

// backlogError returns the error that should end the command after printBacklog. Logs that do not
// exist are an error only if no log does. The unreachable node of a stopped allocation is only a
// warning if other logs were read.
func backlogError(c *cli.Context, logs []*timedLog, follow bool) error {
	someRead := slices.ContainsFunc(logs, func(t *timedLog) bool { return t.backlogErr == nil })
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

// PrintTimed prints the streams of one task in time order.
func PrintTimed(c *cli.Context, r Range, streams []*Reader, follow bool) error {
	var logs []*timedLog
	var warned atomic.Bool
	for _, stream := range streams {
		logs = append(logs, newTimedLog(r, stream, "", &warned))
	}
	return printTimed(c, r, logs, JobSet{}, follow)
}

// printTimed prints the logs in time order. With follow it continues with their new output, and
// with the new allocations of the jobs.
func printTimed(c *cli.Context, r Range, logs []*timedLog, jobs JobSet, follow bool) error {
	ctx, left := c.Ctx(), time.Duration(r.until-c.App.Now().UnixNano())
	follow = follow && left > 0
	err := printBacklog(ctx, logs, follow)
	if follow && ctx.Err() != nil {
		return nil // interrupted by the user
	}
	if err == nil {
		err = backlogError(c, logs, follow)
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
	jobs.times = &r
	var logs []*timedLog
	var none error // why a job has no logs
	for _, l := range jobs.Jobs {
		list, _, err := l.Client.JobAllocations(c.Ctx(), l.Key.ID, false, api.Query{Namespace: l.Key.Namespace})
		if err != nil {
			return err
		}
		l.times, l.seen = &r, map[cluster.ID]bool{}
		found, omitted := l.selectAllocsInRange(list)
		if omitted > 0 {
			c.Out.Warn("job %q has %d more stopped allocations in this time range, whose logs are left out: narrow it with -since and -until", l.Key.ID, omitted)
		}
		if len(found) == 0 {
			none = l.errNoLogs()
		}
		for i, stub := range found {
			more, err := l.timedLogs(c.Ctx(), stub, i)
			if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
				return err
			}
			logs, l.seen[stub.ID] = append(logs, more...), true
		}
	}
	if len(logs) == 0 && !follow {
		return none
	}
	return printTimed(c, r, logs, jobs, follow)
}
