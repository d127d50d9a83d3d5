// This file implements the Raft FSM, which applies committed log entries to the state store.

package server

import (
	"errors"
	"fmt"
	"io"

	"github.com/cluster/cluster/server/state"
	"github.com/hashicorp/raft"
)

// raftFSM is the Raft state machine. It applies commands to the state store in batches.
type raftFSM struct {
	store   *state.Store
	fatal   chan error // has capacity 1; receives the error for data from a newer version that this one cannot read
	stopped error      // the same error, once the state has halted; used only by Raft's FSM goroutine
}

var _ raft.BatchingFSM = (*raftFSM)(nil)

// Apply applies one entry. Its result is a state.Reply.
func (f *raftFSM) Apply(entry *raft.Log) any { return f.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch applies entries in order and publishes them together.
func (f *raftFSM) ApplyBatch(entries []*raft.Log) []any {
	results := make([]any, len(entries))
	batch := make([]state.Entry, 0, len(entries))
	positions := make([]int, 0, len(entries))
	for i, entry := range entries {
		if entry.Type == raft.LogCommand {
			batch, positions = append(batch, state.Entry{Index: entry.Index, Command: entry.Data}), append(positions, i)
		}
	}
	for i, reply := range f.store.ApplyBatch(batch) {
		results[positions[i]] = reply
		f.checkFatal(reply.Err)
	}
	return results
}

// checkFatal reports the error on the fatal channel if the server must stop because of it.
func (f *raftFSM) checkFatal(err error) {
	if !errors.Is(err, state.ErrNewer) {
		return
	}
	f.stopped = err
	select {
	case f.fatal <- err:
	default: // an error is already pending
	}
}

// Snapshot returns the newest state, which costs nothing. It fails once the state has halted: Raft
// would assume that the snapshot covers the later entries, and discard them.
func (f *raftFSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped != nil {
		return nil, f.stopped
	}
	return fsmSnapshot{f.store.Snapshot()}, nil
}

// Restore replaces the state.
func (f *raftFSM) Restore(from io.ReadCloser) error {
	defer from.Close()
	err := f.store.Restore(from)
	f.checkFatal(err)
	return err
}

type fsmSnapshot struct{ *state.Snapshot }

// Persist writes the snapshot to Raft's file.
func (f fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := f.Snapshot.Persist(sink); err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release does nothing, because a snapshot holds no resources.
func (fsmSnapshot) Release() {}
