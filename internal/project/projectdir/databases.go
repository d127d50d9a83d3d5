// This file finds the files that belong to one database, and are valid only together.

package projectdir

import (
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/files/filetree"
)

var (
	// databaseMarkers are in the directories of PostgreSQL, MySQL, MariaDB, MongoDB and Redis.
	databaseMarkers = []string{"PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger", "appendonly.aof.manifest"}
	// journalSuffixes follow the name of an SQLite or DuckDB file.
	journalSuffixes = []string{"-wal", "-shm", "-journal", ".wal"}
)

// databases has the directories that are databases, and the database files that have a journal.
type databases map[filetree.Name]bool

func findDatabases(trees ...map[filetree.Name]filetree.File) databases {
	exists := func(name filetree.Name) bool {
		return slices.ContainsFunc(trees, func(tree map[filetree.Name]filetree.File) bool {
			f, found := tree[name]
			return found && !f.IsDir()
		})
	}
	found := databases{}
	for _, tree := range trees {
		for name := range tree {
			base := path.Base(string(name))
			isLevelDB := strings.HasPrefix(base, "MANIFEST-") && exists(filetree.Name(path.Join(string(name.Dir()), "CURRENT")))
			if isLevelDB || slices.Contains(databaseMarkers, base) {
				found[name.Dir()] = true
			}
			if main := journalOwner(name); main != name && exists(main) {
				found[main] = true
			}
		}
	}
	return found
}

func journalOwner(name filetree.Name) filetree.Name {
	for _, suffix := range journalSuffixes {
		if main, cut := strings.CutSuffix(string(name), suffix); cut {
			return filetree.Name(main)
		}
	}
	return name
}

// of returns the outermost database that has the file, or "".
func (d databases) of(name filetree.Name) (database filetree.Name) {
	if d[journalOwner(name)] {
		database = journalOwner(name)
	}
	for ; name != "."; name = name.Dir() {
		if d[name.Dir()] {
			database = name.Dir()
		}
	}
	return database
}

// isConfiguration reports whether a file in a database's directory is one that people edit.
func isConfiguration(name filetree.Name) bool {
	return path.Ext(string(name)) == ".conf" || path.Ext(string(name)) == ".cnf"
}
