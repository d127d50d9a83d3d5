// This file persists member addresses and the start count, so that a restarted node can rejoin.

package gossip

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

const (
	stateFileName    = "gossip.json"
	maxStateFileSize = 4 << 20
	maxSavedAddrs    = 4096
)

// savedState is the gossip state that a node persists.
type savedState struct {
	Starts  uint64                        // number of times that gossip was opened
	Members map[cluster.ID]netip.AddrPort // last known addresses
}

// stateFile stores savedState in one file, which is written only when it changes.
type stateFile struct {
	path string // "" disables persistence
	last []byte // current file contents
}

// load reads the state. A missing file yields an empty state. A corrupt file yields an empty state
// and an error.
func (f *stateFile) load() (savedState, error) {
	m := savedState{Members: map[cluster.ID]netip.AddrPort{}}
	if f.path == "" {
		return m, nil
	}
	text, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err != nil {
		return m, err
	}
	if len(text) > maxStateFileSize {
		return m, errors.New("the file is too large")
	}
	f.last = text
	var read savedState
	if err := json.Unmarshal(text, &read); err != nil {
		return m, err
	}
	m.Starts = read.Starts
	for id, at := range read.Members {
		if at.IsValid() && len(m.Members) < maxSavedAddrs {
			m.Members[id] = at
		}
	}
	return m, nil
}

// save writes the state atomically if it differs from the file.
func (f *stateFile) save(m savedState) error {
	if f.path == "" {
		return nil
	}
	text, err := json.Marshal(m)
	if err != nil || bytes.Equal(text, f.last) {
		return err
	}
	if err := atomicfile.Write(f.path, text, atomicfile.SyncFile); err != nil {
		return err
	}
	f.last = text
	return atomicfile.SyncDir(filepath.Dir(f.path))
}
