// This file persists network records as JSON files.

package network

import (
	"encoding/json"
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
		if loadJSON(filepath.Join(dir, entry.Name()), &r) != nil {
			r = networkRecord{}
		}
		r.Alloc = id
		all[id] = r
	}
	return all, nil
}

func loadJSON(path string, into any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// saveJSON replaces a file atomically. It does not fsync, because the state that the file describes
// does not survive a reboot either.
func saveJSON(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, text, atomicfile.NoSync)
}
