// This file implements a Raft snapshot store that can be opened on a read-only disk.

package raftstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// SnapshotDir is the subdirectory in which Raft keeps its snapshots.
const SnapshotDir = "snapshots"

// retainedSnapshots is the number of snapshots kept, so that an older one can be restored if the
// newest is corrupt.
const retainedSnapshots = 3

// SnapshotStore holds the Raft snapshots in a server's directory. If the disk is not writable,
// snapshots can still be read, and writing resumes as soon as possible. It is safe for concurrent
// use.
type SnapshotStore struct {
	dir    string
	logger hclog.Logger

	mu      sync.Mutex // guards the fields below
	files   raft.SnapshotStore
	linkDir string // temporary directory of symlinks that files uses while the disk is not writable, or ""
}

var _ raft.SnapshotStore = (*SnapshotStore)(nil)

// OpenSnapshots opens the snapshots in the server directory dir, read-only if the disk is not writable.
func OpenSnapshots(dir string, logger hclog.Logger) (*SnapshotStore, error) {
	k := &SnapshotStore{dir: dir, logger: logger}
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, logger)
	if err == nil {
		k.files = files
		return k, nil
	}
	if fallbackErr := k.openReadOnly(); fallbackErr != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", dir, errors.Join(err, fallbackErr, k.Close()))
	}
	return k, nil
}

// openReadOnly reads the snapshots through symlinks in a temporary directory, because Raft's store
// opens only writable directories.
func (s *SnapshotStore) openReadOnly() (err error) {
	for _, parent := range []string{os.TempDir(), "/run", "/dev/shm"} {
		if s.linkDir, err = os.MkdirTemp(parent, "cluster-snapshots-*"); err == nil {
			break
		}
	}
	if err != nil {
		return err
	}
	subdir, err := filepath.Abs(filepath.Join(s.dir, SnapshotDir))
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(subdir)
	if err != nil {
		return err
	}
	for _, snapshot := range entries {
		from, to := filepath.Join(subdir, snapshot.Name()), filepath.Join(s.linkDir, SnapshotDir, snapshot.Name())
		files, err := os.ReadDir(from)
		if err != nil || os.MkdirAll(to, 0o700) != nil {
			continue // not a snapshot
		}
		for _, file := range files {
			if err := os.Symlink(filepath.Join(from, file.Name()), filepath.Join(to, file.Name())); err != nil {
				return err
			}
		}
	}
	s.files, err = raft.NewFileSnapshotStoreWithLogger(s.linkDir, retainedSnapshots, s.logger)
	return err
}

// current returns the underlying store.
func (s *SnapshotStore) current() raft.SnapshotStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files
}

// Create implements raft.SnapshotStore.
func (s *SnapshotStore) Create(version raft.SnapshotVersion, index, term uint64, servers raft.Configuration, at uint64, transport raft.Transport) (raft.SnapshotSink, error) {
	if err := s.resumeWrites(); err != nil {
		return nil, err
	}
	return s.current().Create(version, index, term, servers, at, transport)
}

// resumeWrites switches back to the real directory if it is writable again.
func (s *SnapshotStore) resumeWrites() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.linkDir == "" {
		return nil
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(s.dir, retainedSnapshots, s.logger)
	if err != nil {
		return err
	}
	err = os.RemoveAll(s.linkDir)
	s.files, s.linkDir = files, ""
	return err
}

// List implements raft.SnapshotStore.
func (s *SnapshotStore) List() ([]*raft.SnapshotMeta, error) { return s.current().List() }

// Open implements raft.SnapshotStore.
func (s *SnapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return s.current().Open(id)
}

// Close removes the temporary directory, if there is one.
func (s *SnapshotStore) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.linkDir == "" {
		return nil
	}
	return os.RemoveAll(s.linkDir)
}
