// This file reads one archived log, for the route that streams a task's log.

package logstore

import (
	"slices"
	"sort"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

// WholeLog is a Log that joins the parts of a log in several files. Close it after use.
type WholeLog struct {
	reader fileReader
	blocks []archivedLog // one block each
}

// OpenLog returns what the archive has of a log. The error has cluster.CodeNotFound if it has nothing of
// the allocation, or that has no such task.
func (a *Archive) OpenLog(alloc cluster.ID, task, stream string) (*WholeLog, error) {
	all, err := a.list()
	if err != nil {
		return nil, err
	}
	for i := range all {
		if files, _ := all[i].files(alloc.String()); len(files) > 0 {
			return openWholeLog(&all[i], files, task, stream)
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "Unknown allocation %q: the node has no logs of it: its tasks wrote nothing, or the logs were deleted", alloc)
}

func openWholeLog(s *service, files []fileName, task, stream string) (*WholeLog, error) {
	sort.Slice(files, func(i, k int) bool { return files[i].part < files[k].part })
	whole := &WholeLog{}
	for _, file := range files {
		alloc, err := whole.reader.open(s.path(file))
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeInternal, "read archived logs: %w: `cluster job logs -since` shows the rest", err)
		}
		if !slices.Contains(alloc.Tasks, task) {
			return nil, cluster.Errorf(cluster.CodeNotFound, "unknown task name %q", task)
		}
		for _, log := range alloc.Logs {
			if part := log.Log.(archivedLog); log.Task == task && log.Stream == stream {
				for i := range part.blocks {
					whole.blocks = append(whole.blocks, archivedLog{part.reader, part.path, part.blocks[i : i+1]})
				}
			}
		}
	}
	return whole, nil
}

// Blocks implements [Log].
func (l *WholeLog) Blocks() int { return len(l.blocks) }

// Span implements [Log].
func (l *WholeLog) Span(block int) Span { return l.blocks[block].Span(0) }

// Text implements [Log].
func (l *WholeLog) Text(block int, buffer []byte) ([]byte, error) {
	return l.blocks[block].Text(0, buffer)
}

// Times implements [Log].
func (l *WholeLog) Times(block int) ([]logindex.Record, error) { return l.blocks[block].Times(0) }

// Bytes returns the size of a block's text.
func (l *WholeLog) Bytes(block int) int64 { return int64(l.blocks[block].blocks[0].Bytes) }

// Close releases the decoder.
func (l *WholeLog) Close() { l.reader.Close() }
