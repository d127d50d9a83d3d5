package work

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// journal persists one file per allocation. A saved record survives a crash of this process, and a
// synced one also survives a host crash.
type journal struct {
	dir string
	// before and after are test hooks around every disk change. An error from before replaces the
	// change.
	before func(what string) error
	after  func(what string)
	noSync bool // for tests without host crashes
}

func openJournal(dir string) (*journal, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open journal: %w", err)
	}
	return &journal{dir: dir, before: func(string) error { return nil }, after: func(string) {}}, nil
}

// These suffixes are appended to the name of a corrupt file.
const (
	badSuffix  = ".bad"  // its tasks may be running
	lostSuffix = ".lost" // the host has rebooted since; the file stays as long as its allocation's directory may
)

// load reads all records, and returns corrupt files as problems. It renames those with badSuffix, or
// after a reboot with lostSuffix. A file written by a newer version is an error.
func (j *journal) load(rebooted bool) (records []allocRecord, problems []error, err error) {
	entries, err := os.ReadDir(j.dir)
	if err != nil {
		return nil, nil, fmt.Errorf("read journal: %w", err)
	}
	for _, entry := range entries {
		path := filepath.Join(j.dir, entry.Name())
		switch {
		case strings.HasSuffix(entry.Name(), atomicfile.TempSuffix): // from an interrupted write
			os.Remove(path)
			continue
		case rebooted && strings.HasSuffix(entry.Name(), badSuffix):
			os.Rename(path, strings.TrimSuffix(path, badSuffix)+lostSuffix)
			continue
		case !strings.HasSuffix(entry.Name(), ".json"):
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, nil, fmt.Errorf("read journal: %w", err)
		}
		r, err := decodeRecord(text)
		if errors.Is(err, errNewerVersion) {
			return nil, nil, fmt.Errorf("read journal %s: %w", path, err)
		}
		switch {
		case err == nil && r.Alloc.ID.String()+".json" == entry.Name():
			records = append(records, r)
		case rebooted:
			problems = append(problems, fmt.Errorf("read journal %s: %w", path, orMisnamed(err)))
			os.Rename(path, path+lostSuffix)
		default:
			problems = append(problems, fmt.Errorf("read journal %s: %w; renamed to %s", path, orMisnamed(err), entry.Name()+badSuffix))
			if err := os.Rename(path, path+badSuffix); err != nil {
				return nil, nil, fmt.Errorf("rename corrupt journal: %w", err)
			}
		}
	}
	return records, problems, nil
}

// lost returns the allocations whose files have lostSuffix.
func (j *journal) lost() (ids []cluster.ID) {
	entries, _ := os.ReadDir(j.dir) // load has reported the error
	for _, entry := range entries {
		name, isLost := strings.CutSuffix(entry.Name(), ".json"+lostSuffix)
		if id, err := cluster.ParseID(name); isLost && err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// bootPath is the file with the ID of the boot in which the journal was last loaded. A corrupt record
// cannot tell its own boot, and file times depend on the clock.
func (j *journal) bootPath() string { return j.dir + ".boot" }

// isFromEarlierBoot reports whether the journal was last loaded in another boot. It is false if that is
// unknown.
func (j *journal) isFromEarlierBoot(boot string) bool {
	last, err := os.ReadFile(j.bootPath())
	return err == nil && string(last) != boot
}

// recordBoot stores the boot for isFromEarlierBoot.
func (j *journal) recordBoot(boot string) error {
	if last, err := os.ReadFile(j.bootPath()); err == nil && string(last) == boot {
		return nil
	}
	return atomicfile.Write(j.bootPath(), []byte(boot), j.durability(persistSync))
}

var errNewerVersion = errors.New("it was written by a newer version: use that version")

func orMisnamed(err error) error {
	if err != nil {
		return err
	}
	return errors.New("its allocation ID does not match the file name")
}

// decodeRecord parses and validates a journal file.
func decodeRecord(text []byte) (allocRecord, error) {
	var head struct{ Version int }
	if err := json.Unmarshal(text, &head); err != nil {
		return allocRecord{}, err
	}
	if head.Version > recordVersion {
		return allocRecord{}, errNewerVersion
	}
	var r allocRecord
	if err := json.Unmarshal(text, &r); err != nil {
		return allocRecord{}, err
	}
	if !r.isValid() {
		return allocRecord{}, errors.New("it does not describe an allocation and its tasks")
	}
	return r, nil
}

// save atomically replaces the allocation's file.
func (j *journal) save(r allocRecord, keep durability) error {
	text, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("write journal: %w", err)
	}
	path := j.path(r.Alloc.ID)
	what := fmt.Sprintf("save %s with durability %d", path, keep)
	if err := j.before(what); err != nil {
		return err
	}
	if err := atomicfile.Write(path, text, j.durability(keep)); err != nil {
		return fmt.Errorf("write journal: %w", err)
	}
	j.after(what)
	return nil
}

// probeWrite tests the disk by writing and removing a file that is larger than most records.
func (j *journal) probeWrite() error {
	path := filepath.Join(j.dir, "try")
	if err := j.before("try " + path); err != nil {
		return err
	}
	if err := atomicfile.Write(path, make([]byte, 64<<10), j.durability(persistSync)); err != nil {
		return fmt.Errorf("write journal: %w", err)
	}
	if err := os.Remove(path); err != nil {
		return fmt.Errorf("write journal: %w", err)
	}
	return nil
}

// remove deletes the allocation's file. A missing file is not an error.
func (j *journal) remove(id cluster.ID) error {
	if err := j.before("remove " + j.path(id)); err != nil {
		return err
	}
	if err := os.Remove(j.path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove journal: %w", err)
	}
	j.after("remove " + j.path(id))
	return nil
}

func (j *journal) path(id cluster.ID) string { return filepath.Join(j.dir, id.String()+".json") }

func (j *journal) durability(keep durability) atomicfile.Durability {
	switch {
	case j.noSync || keep < persistIntact:
		return atomicfile.NoSync
	case keep == persistIntact:
		return atomicfile.SyncFile
	}
	return atomicfile.SyncAll
}
