// This file stores what a controller must remember when the agent restarts.

package shares

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// savedState is the content of a controller's file. It has no credentials.
type savedState struct {
	Record *cluster.Volume // the last one that the servers sent; nil if they have none
	Boot   string          // in which the fields below apply

	Opened *location                        `json:",omitempty"`
	Held   cluster.ClaimMode                `json:",omitempty"` // see situation
	Allocs map[cluster.ID]cluster.ClaimMode `json:",omitempty"` // those that were admitted, until they are gone
	// Watchdog is nil unless the supervisor guards the volume.
	Watchdog *armedWatchdog `json:",omitempty"`
}

func statePath(dir string, volume cluster.ID) string {
	return filepath.Join(dir, volume.String()+".json")
}

// readState returns the state as it applies in a boot.
func readState(path, boot string) (s savedState, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil || s.Boot != boot {
		return savedState{Record: s.Record, Boot: boot}, err
	}
	return s, nil
}

// writeState does not sync: after a power loss nothing is cached, and the servers resend the record.
func writeState(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, text, atomicfile.NoSync)
}
