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
)

const (
	stateFileName    = "gossip.json"
	maxStateFileSize = 4 << 20
	maxSavedAddrs    = 4096 // remembered
)

// savedState is what a node remembers on disk.
type savedState struct {
	Starts  uint64                        // how often gossip was opened here
	Members map[cluster.ID]netip.AddrPort // where members were last
}

// stateFile keeps the memory in one file, which is written only when it changes.
type stateFile struct {
	path string // "": nothing is remembered
	last []byte // as on disk
}

// load is what the file says. A file that is not there is an empty memory; one that cannot be understood is too, with an
// error that says so.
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

// save writes the memory if the file says something else. The file is whole at any time.
func (f *stateFile) save(m savedState) error {
	if f.path == "" {
		return nil
	}
	text, err := json.Marshal(m)
	if err != nil || bytes.Equal(text, f.last) {
		return err
	}
	temporary := f.path + ".new"
	if err := writeSynced(temporary, text); err != nil {
		return errors.Join(err, os.Remove(temporary))
	}
	if err := os.Rename(temporary, f.path); err != nil {
		return err
	}
	f.last = text
	dir, err := os.Open(filepath.Dir(f.path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func writeSynced(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
