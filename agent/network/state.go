// This file persists network records as JSON files.

package network

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// sysctlsFile records the host sysctls that were changed.
const sysctlsFile = "settings.json"

// reservedFile has the host number after which the next agent continues to allocate addresses.
const reservedFile = "reserved.json"

// loadRecords reads the records of previous agents. An unreadable file means that the host lost
// power, and its networks with it.
func loadRecords(dir string) (map[cluster.ID]networkRecord, error) {
	all := map[cluster.ID]networkRecord{}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		name, is := strings.CutSuffix(entry.Name(), ".json")
		id, err := cluster.ParseID(name)
		if !is || err != nil || id.IsZero() {
			continue
		}
		r := networkRecord{}
		if atomicfile.ReadJSON(filepath.Join(dir, entry.Name()), &r) != nil {
			r = networkRecord{}
		}
		r.Alloc = id
		all[id] = r
	}
	return all, nil
}

// saveJSON replaces a file atomically. It does not fsync, because the state that the file describes
// does not survive a reboot either.
func saveJSON(path string, value any) error {
	return atomicfile.WriteJSON(path, value, atomicfile.NoSync)
}
