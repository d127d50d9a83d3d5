// This file merges the recent logs of allocations. The pages of jobs and projects poll them.

package ui

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/logmerge"
	"github.com/cluster/cluster/server/api"
)

const (
	maxMergedAllocs = 10
	maxMergedLines  = 1000
	// mergedLogBytes is divided among the streams, to limit what one poll reads.
	mergedLogBytes = 256 << 10
)

// logLine is a line of a task's log, without its newline.
type logLine struct {
	written int64 // unix nanoseconds; 0 if unknown
	label   string
	text    []byte
}

// mergedStream is one stream of one task.
type mergedStream struct {
	alloc *api.AllocListStub
	api.LogOptions
	label string
	lines []logLine
	err   error
}

// allocsToMerge returns the newest running allocations that have tasks or, if there are none, the
// newest stopped ones. more is the number of running ones that were left out.
func allocsToMerge(allocs []api.AllocListStub, limit int) (found []api.AllocListStub, more int) {
	allocs = slices.DeleteFunc(slices.Clone(allocs), func(a api.AllocListStub) bool { return len(a.TaskStates) == 0 })
	slices.SortFunc(allocs, func(a, b api.AllocListStub) int {
		return cmp.Or(cmp.Compare(b.CreateIndex, a.CreateIndex), strings.Compare(a.Name, b.Name))
	})
	if running := slices.DeleteFunc(slices.Clone(allocs), func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() }); len(running) > 0 {
		return truncate(running, limit)
	}
	found, _ = truncate(allocs, limit)
	return found, 0
}

// showJobLog sends the last lines of a job's logs as text, in time order.
func showJobLog(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("job"))
	allocs, _, err := v.JobAllocations(ctx, key.ID, false, api.Query{Stale: true, Namespace: key.Namespace})
	if err != nil {
		return err
	}
	allocs, more := allocsToMerge(allocs, maxMergedAllocs)
	return v.sendMergedLog(ctx, streamsOf(key.ID, allocs), more)
}

// streamsOf returns both streams of each task.
func streamsOf(jobID string, allocs []api.AllocListStub) (streams []*mergedStream) {
	for i := range allocs {
		a := &allocs[i]
		for _, task := range slices.Sorted(maps.Keys(a.TaskStates)) {
			label := logmerge.Label(jobID, a.Name, task, len(a.TaskStates))
			for _, kind := range []string{"stdout", "stderr"} {
				streams = append(streams, &mergedStream{alloc: a, label: label, LogOptions: api.LogOptions{Task: task, Type: kind, Origin: "end", Timestamps: true}})
			}
		}
	}
	return streams
}

// sendMergedLog reads the streams and sends their last lines. more is the number of omitted allocations.
func (pr *pageRequest) sendMergedLog(ctx context.Context, streams []*mergedStream, more int) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, s := range streams {
		s.Offset = max(mergedLogBytes/int64(len(streams)), 4<<10)
		wg.Go(func() { s.err = pr.readLines(ctx, s) })
	}
	wg.Wait()
	for _, s := range streams {
		if cluster.CodeOf(s.err) == cluster.CodeForbidden {
			return s.err
		}
	}
	pr.w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	return writeCompressed(pr.w, pr.Request, http.StatusOK, func() ([]byte, error) { return formatMergedLog(streams, more), nil })
}

// readLines reads the end of a stream into its lines.
func (pr *pageRequest) readLines(ctx context.Context, s *mergedStream) error {
	frames, err := pr.Logs(ctx, s.alloc.ID, s.LogOptions, api.Query{Stale: true, Namespace: s.alloc.Namespace})
	if err != nil {
		return err
	}
	defer frames.Close()
	splitter := logmerge.Splitter{Emit: func(lines []byte, written int64) error {
		for line := range bytes.Lines(bytes.Clone(lines)) {
			s.lines = append(s.lines, logLine{written: written, label: s.label, text: line[:len(line)-1]})
		}
		return nil
	}}
	var size int64
	for {
		frame, err := frames.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = splitter.Add(frame.Data, frame.Written)
		}
		if err != nil {
			return cmp.Or(splitter.Flush(), err)
		}
		size += int64(len(frame.Data))
	}
	if err := splitter.Flush(); err != nil {
		return err
	}
	if size >= s.Offset && len(s.lines) > 1 { // the first line is probably cut off
		s.lines = s.lines[1:]
	}
	return nil
}

// formatMergedLog returns the last lines of all streams, followed by notes on what is missing.
func formatMergedLog(streams []*mergedStream, moreAllocs int) []byte {
	var sources []iter.Seq[logLine]
	var notes []string
	note := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(notes, text) {
			notes = append(notes, text)
		}
	}
	for _, s := range streams {
		sources = append(sources, slices.Values(s.lines))
		if s.err != nil && cluster.CodeOf(s.err) != cluster.CodeNotFound { // otherwise it has not started, or was garbage collected
			note("The logs on node %s are missing, because it did not respond.", s.alloc.NodeName)
		}
	}
	lines := slices.Collect(logmerge.Sorted(sources, func(l logLine) int64 { return l.written }))
	var text []byte
	for _, line := range lines[max(len(lines)-maxMergedLines, 0):] {
		at := "-"
		if line.written == 0 {
			note("Lines marked with - have no timestamps and are not sorted. An older version of the node wrote them, or their index was lost.")
		} else {
			at = time.Unix(0, line.written).UTC().Format("2006-01-02T15:04:05.000Z")
		}
		text = fmt.Appendf(text, "%s %s | %s\n", at, line.label, line.text)
	}
	if moreAllocs > 0 {
		note("Not shown: %s. `cluster job logs` prints all.", pluralize(moreAllocs, "older allocation", "older allocations"))
	}
	for _, one := range notes {
		text = fmt.Appendf(text, "[%s]\n", one)
	}
	return text
}
