// This file estimates the size of the log, for compaction by size.

package raftstore

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// MinLogLimit is the size of all entries above which the log is trimmed. The file takes two to
// three times as much. It does not shrink, but its pages are reused.
const MinLogLimit = 12 << 20

// Size returns an upper bound of the bytes in all entries. The caller corrects it with AddSize
// after compaction.
func (l *LogStore) Size() int64 { return l.size.Load() }

// Oversized returns a channel that is signaled when the estimated size exceeds MinLogLimit.
func (l *LogStore) Oversized() <-chan struct{} { return l.oversized }

// AddSize adds to the estimated size of the log.
func (l *LogStore) AddSize(bytes int64) {
	if l.size.Add(bytes) > MinLogLimit {
		wakeup.Send(l.oversized)
	}
}

// MeasureTail returns the number and size of the newest entries that fit into limit bytes, and
// whether these are all entries.
func (l *LogStore) MeasureTail(limit int64) (count uint64, size int64, all bool, err error) {
	last, err := l.LastIndex()
	for ; err == nil && count < last; count++ {
		var entry raft.Log
		if err = l.GetLog(last-count, &entry); err != nil {
			break
		}
		if size+int64(len(entry.Data)) > limit {
			return count, size, false, nil
		}
		size += int64(len(entry.Data))
	}
	if errors.Is(err, raft.ErrLogNotFound) {
		err = nil
	}
	return count, size, true, err
}
