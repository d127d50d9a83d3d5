// This file implements a Raft log store that survives a full, read-only or hung disk.

package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// LogStore is the Raft log store and stable store, in one bbolt file. If the file cannot be
// written, because the disk is full, read-only or hung, the server only loses its vote. It keeps
// reading, and resumes writing as soon as it can.
//
// Raft panics if it cannot write its term. A term that cannot be written is therefore kept in
// memory and written before anything else, so the server never persists a vote or an entry in a
// term that it could forget. It is safe for concurrent use.
type LogStore struct {
	path          string
	writeErr      atomic.Pointer[error] // error of the last write, or nil if it succeeded
	healthChanged chan struct{}         // has capacity 1; signaled when writes start or stop failing
	size          atomic.Int64          // upper bound of the bytes in all entries; compaction corrects it
	oversized     chan struct{}         // has capacity 1; signaled when size exceeds MinLogLimit

	writer      chan struct{}          // has capacity 1; full while a write is in progress
	pendingTerm atomic.Pointer[uint64] // a term that is not written yet, or nil
	failedFrom  atomic.Uint64          // first index of a failed append that may be in the file, or 0
	appendedAt  atomic.Int64           // see LastAppendedAt
	commitTimes commitTimes

	mu       sync.RWMutex // guards the fields below, which only the holder of writer changes
	file     *raftboltdb.BoltStore
	readOnly bool // the file could not be opened for writing
}

var (
	_ raft.LogStore    = (*LogStore)(nil)
	_ raft.StableStore = (*LogStore)(nil)
)

// LockTimeout is how long to wait for a previous agent that is still exiting to release the log.
const LockTimeout = 10 * time.Second

// currentTermKey is the key under which Raft stores its current term.
const currentTermKey = "CurrentTerm"

// OpenLog opens the log file. If another process has it open, OpenLog waits up to timeout and
// verifies the file only afterwards, because a previous agent writes until it exits.
func OpenLog(path string, timeout time.Duration) (*LogStore, error) {
	err := withFileLock(path, timeout, func() error { return checkLog(path) })
	if err != nil && !errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("open log %s: %w: stop the agent and run `cluster node repair`", path, err)
	}
	l := &LogStore{path: path, healthChanged: make(chan struct{}, 1), oversized: make(chan struct{}, 1),
		writer: make(chan struct{}, 1)}
	if err == nil {
		err = l.openLocked(timeout)
	}
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, fmt.Errorf("open log %s: it is in use by another agent: stop that agent, or choose another data directory", path)
	case err != nil:
		return nil, fmt.Errorf("open log %s: %w", path, err)
	}
	if info, err := os.Stat(path); err == nil {
		l.AddSize(info.Size())
	}
	var newest raft.Log
	if last, err := l.LastIndex(); err == nil && l.GetLog(last, &newest) == nil {
		l.noteAppended(&newest)
	}
	return l, nil
}

// openLocked opens the file for writing, or read-only if the disk is not writable.
func (l *LogStore) openLocked(timeout time.Duration) error {
	options := raftboltdb.Options{
		Path:                    l.path,
		BoltOptions:             &bolt.Options{Timeout: timeout, NoFreelistSync: true, FreelistType: bolt.FreelistMapType},
		MsgpackUseNewTimeFormat: true,
	}
	file, writeErr := raftboltdb.New(options)
	if writeErr == nil {
		l.file, l.readOnly = file, false
		return nil
	}
	options.BoltOptions.ReadOnly = true
	if !IsUnwritable(writeErr) || !isInitializedLog(l.path, options.BoltOptions) {
		return writeErr
	}
	file, err := raftboltdb.New(options)
	if err != nil {
		return err
	}
	l.file, l.readOnly = file, true
	l.recordWrite(writeErr)
	return nil
}

// isInitializedLog reports whether the file is a Raft log, possibly an empty one.
func isInitializedLog(path string, readOnly *bolt.Options) bool {
	file, err := bolt.Open(path, 0, readOnly)
	if err != nil {
		return false
	}
	defer file.Close()
	return file.View(func(tx *bolt.Tx) error {
		if tx.Bucket([]byte("logs")) == nil || tx.Bucket([]byte("conf")) == nil {
			return bolterrors.ErrBucketNotFound
		}
		return nil
	}) == nil
}

// IsUnwritable reports whether the error comes from a disk that cannot be written but may still be
// readable.
func IsUnwritable(err error) bool {
	causes := []error{syscall.EROFS, syscall.ENOSPC, syscall.EDQUOT, syscall.EIO, ErrStalled}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// DiskAdvice returns the remedy for a failed disk write, for use in messages.
func DiskAdvice(err error) string {
	if isFull(err) {
		return "free some disk space and try again; committed data is safe"
	}
	return "repair the disk and make it writable; committed data is safe"
}

// recordWrite records the outcome of a write.
func (l *LogStore) recordWrite(err error) {
	var writeErr *error
	if err != nil {
		writeErr = &err
	}
	if before := l.writeErr.Swap(writeErr); (before == nil) != (writeErr == nil) {
		wakeup.Send(l.healthChanged)
	}
}

// WriteError returns the reason why the log cannot be written, or nil if it can.
func (l *LogStore) WriteError() error {
	if err := l.writeErr.Load(); err != nil {
		return *err
	}
	return nil
}

// SetUint64 implements raft.StableStore. Setting the term always succeeds.
func (l *LogStore) SetUint64(key []byte, value uint64) error {
	if string(key) != currentTermKey {
		return l.write(func(f *raftboltdb.BoltStore) error { return f.SetUint64(key, value) })
	}
	l.setTerm(value)
	return nil
}

// GetUint64 implements raft.StableStore.
func (l *LogStore) GetUint64(key []byte) (uint64, error) {
	if term := l.pendingTerm.Load(); term != nil && string(key) == currentTermKey {
		return *term, nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.file.GetUint64(key)
}

// Set implements raft.StableStore.
func (l *LogStore) Set(key, value []byte) error {
	return l.write(func(f *raftboltdb.BoltStore) error { return f.Set(key, value) })
}

// Get implements raft.StableStore.
func (l *LogStore) Get(key []byte) ([]byte, error) {
	if string(key) == currentTermKey {
		term, err := l.GetUint64(key)
		return binary.BigEndian.AppendUint64(nil, term), err
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.file.Get(key)
}

// StoreLog implements raft.LogStore.
func (l *LogStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l *LogStore) StoreLogs(logs []*raft.Log) error {
	return l.finishAppend(logs, l.write(func(f *raftboltdb.BoltStore) error { return f.StoreLogs(logs) }))
}

// DeleteRange implements raft.LogStore.
func (l *LogStore) DeleteRange(from, to uint64) error {
	return l.write(func(f *raftboltdb.BoltStore) error { return f.DeleteRange(from, to) })
}

// FirstIndex implements raft.LogStore.
func (l *LogStore) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.file.FirstIndex()
}

// LastIndex implements raft.LogStore.
func (l *LogStore) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	last, err := l.file.LastIndex()
	if from := l.failedFrom.Load(); from != 0 {
		last = min(last, from-1)
	}
	return last, err
}

// GetLog implements raft.LogStore.
func (l *LogStore) GetLog(index uint64, log *raft.Log) error {
	if from := l.failedFrom.Load(); from != 0 && index >= from {
		return raft.ErrLogNotFound
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.file.GetLog(index, log)
}

// Close closes the file, unless a write hangs.
func (l *LogStore) Close() error {
	if err := l.acquireWriter(); err != nil {
		return err
	}
	defer l.releaseWriter()
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.Close()
}

// HealthChanged returns a channel that is signaled when writes start or stop failing.
func (l *LogStore) HealthChanged() <-chan struct{} { return l.healthChanged }
