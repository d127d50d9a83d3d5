// This file serializes and times the log's writes, and keeps failed or hung ones from harming Raft.

package raftstore

import (
	"errors"
	"fmt"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

const (
	// StallTimeout is how long a commit can take before the disk counts as hung. A commit that grows
	// the file has three fsyncs, and a disk that needs 5 s for each is merely slow.
	StallTimeout = 16 * time.Second
	// stallPollInterval is how often a caller that waits for a write checks whether it hangs.
	stallPollInterval = 250 * time.Millisecond
	// appendRetryDelay is the time between a leader's attempts to append to a failing disk.
	appendRetryDelay = time.Second
	// termWriteTimeout is how long Raft waits for its term to be written. It handles heartbeats
	// meanwhile, which must get through on a hung disk too.
	termWriteTimeout = time.Second
)

// ErrStalled means that a write has been in progress for StallTimeout. It can still complete.
var ErrStalled = fmt.Errorf("the disk has not completed a write for more than %v", StallTimeout)

// transaction is one commit to the file.
type transaction func(*raftboltdb.BoltStore) error

// Stalled reports whether a write hangs.
func (l *LogStore) Stalled() bool { return errors.Is(l.WriteError(), ErrStalled) }

// acquireWriter waits for the write in progress. It fails if that write hangs.
func (l *LogStore) acquireWriter() error {
	for !l.Stalled() {
		select {
		case l.writer <- struct{}{}:
			return nil
		case <-time.After(stallPollInterval):
		}
	}
	return ErrStalled
}

func (l *LogStore) releaseWriter() { <-l.writer }

// write commits a transaction. Once that has begun, write waits for it however long it takes.
func (l *LogStore) write(do transaction) error {
	if err := l.acquireWriter(); err != nil {
		return err
	}
	return l.writeAndRelease(do)
}

// writeAndRelease makes up for earlier failures, and then commits do unless it is nil. The caller
// has acquired the writer.
func (l *LogStore) writeAndRelease(do transaction) error {
	defer l.releaseWriter()
	err := l.resumeWrites()
	if err == nil && do != nil {
		err = l.timed(do)
	}
	l.recordWrite(err)
	return err
}

// timed commits a transaction, and records ErrStalled if that takes too long.
func (l *LogStore) timed(do transaction) error {
	recorded := make(chan struct{})
	timer := time.AfterFunc(StallTimeout, func() {
		l.recordWrite(ErrStalled)
		close(recorded)
	})
	start := time.Now()
	err := do(l.file)
	l.commitTimes.add(start, time.Now())
	if !timer.Stop() {
		<-recorded
	}
	return err
}

// resumeWrites reopens a read-only file, writes any pending term, and deletes the entries of a
// failed append. Newer entries would otherwise overwrite only some of those.
func (l *LogStore) resumeWrites() error {
	if l.readOnly {
		if err := l.reopen(); err != nil {
			return err
		}
	}
	if term := l.pendingTerm.Load(); term != nil {
		err := l.timed(func(f *raftboltdb.BoltStore) error { return f.SetUint64([]byte(currentTermKey), *term) })
		if err != nil {
			return err
		}
		l.pendingTerm.CompareAndSwap(term, nil)
	}
	if from := l.failedFrom.Load(); from != 0 {
		if last, err := l.file.LastIndex(); err != nil || last >= from {
			if err := l.timed(func(f *raftboltdb.BoltStore) error { return f.DeleteRange(from, math.MaxUint64) }); err != nil {
				return err
			}
		}
		l.failedFrom.Store(0)
	}
	return nil
}

// reopen opens a read-only file for writing.
func (l *LogStore) reopen() error {
	probe, err := os.OpenFile(l.path, os.O_RDWR, 0)
	if err != nil { // keep the readable file open
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := errors.Join(probe.Close(), l.file.Close()); err != nil {
		return err
	}
	if err := l.openLocked(time.Second); err != nil || !l.readOnly {
		return err
	}
	return l.WriteError()
}

// startWrite runs writeAndRelease in a goroutine, which Close waits for unless it hangs.
func (l *LogStore) startWrite(do transaction) <-chan error {
	done := make(chan error, 1)
	go func() { done <- l.writeAndRelease(do) }()
	return done
}

// setTerm writes the term. If the disk fails or is busy, the next write does so first.
func (l *LogStore) setTerm(term uint64) {
	l.pendingTerm.Store(&term)
	if l.Stalled() {
		return
	}
	timeout := time.After(termWriteTimeout)
	select {
	case l.writer <- struct{}{}:
		select {
		case <-l.startWrite(nil):
		case <-timeout:
		}
	case <-timeout:
	}
}

// AppendAsLeader is StoreLogs for a leader, which steps down if it fails. While the disk hangs or
// fails, it calls giveUp repeatedly with the cause, and keeps trying until that returns true. A full
// disk fails at once, because smaller entries may still fit.
//
// An abandoned append can reach the disk later. Its entries are hidden, and deleted before any other
// write. If the process exits first, the log ends with entries that no server has acknowledged, as
// after any crash of a leader.
func (l *LogStore) AppendAsLeader(logs []*raft.Log, giveUp func(cause error) bool) error {
	return l.finishAppend(logs, l.retryWrite(func(f *raftboltdb.BoltStore) error { return f.StoreLogs(logs) }, giveUp))
}

func (l *LogStore) retryWrite(do transaction, giveUp func(error) bool) error {
	for ; ; time.Sleep(appendRetryDelay) {
		err := l.acquireWriter()
		if err == nil {
			if err = l.awaitWrite(do, giveUp); errors.Is(err, ErrStalled) {
				return err
			}
		}
		if err == nil || isFull(err) || giveUp(err) {
			return err
		}
	}
}

// awaitWrite returns the result of writeAndRelease, or ErrStalled if it hangs and giveUp agrees.
func (l *LogStore) awaitWrite(do transaction, giveUp func(error) bool) error {
	// If the hang is in resumeWrites, do must not begin after it was abandoned: resumeWrites can
	// have cleared the failedFrom that would hide its entries.
	var abandoned atomic.Bool
	done := l.startWrite(func(f *raftboltdb.BoltStore) error {
		if abandoned.Load() {
			return nil
		}
		return do(f)
	})
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(stallPollInterval):
			if l.Stalled() && giveUp(ErrStalled) {
				abandoned.Store(true)
				return ErrStalled
			}
		}
	}
}

// finishAppend records the outcome of an append, and returns err.
func (l *LogStore) finishAppend(logs []*raft.Log, err error) error {
	if err != nil && len(logs) > 0 {
		l.failedFrom.CompareAndSwap(0, logs[0].Index)
		return err
	}
	for _, entry := range logs {
		l.AddSize(int64(len(entry.Data)))
		l.noteAppended(entry)
	}
	return err
}

func (l *LogStore) noteAppended(entry *raft.Log) {
	if !entry.AppendedAt.IsZero() {
		l.appendedAt.Store(entry.AppendedAt.UnixNano())
	}
}

// LastAppendedAt returns when the leader appended the newest entry, in Unix nanoseconds, or 0 if
// that is unknown. It does not access the disk.
func (l *LogStore) LastAppendedAt() int64 { return l.appendedAt.Load() }
