// This file manages the directory that has the caches and temporary files of restic.

package restic

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// WorkDir is the path of a directory on the file system of the node's volumes, so that copies can be
// reflinks. It is created on first use, and has a subdirectory for each volume that the node backs up.
// Deleting it loses nothing, but the next backup of each volume reads all files.
type WorkDir string

const (
	tempDirName  = "tmp"
	cacheDirName = "cache"
	// bootFileName has the host's boot ID while an agent runs, and otherwise stoppedMark.
	bootFileName = "boot"
	stoppedMark  = "stopped"
	// maxCacheSize limits what stays of restic's cache of one repository after a backup or a restore, in bytes.
	maxCacheSize = 1 << 30
)

func (d WorkDir) volume(id cluster.ID) string { return filepath.Join(string(d), id.String()) }

// newTemp creates a directory, which the caller removes.
func (d WorkDir) newTemp() (string, error) {
	parent := filepath.Join(string(d), tempDirName)
	if err := errors.Join(os.MkdirAll(filepath.Dir(string(d)), 0o711), os.MkdirAll(parent, 0o700)); err != nil {
		return "", err
	}
	return os.MkdirTemp(parent, "")
}

// RemoveTemporary removes what a crash has left. restic must not be running.
func (d WorkDir) RemoveTemporary() error {
	return fstree.RemoveAll(filepath.Join(string(d), tempDirName))
}

// volumes returns the volumes that have a directory.
func (d WorkDir) volumes() (ids []cluster.ID) {
	entries, _ := os.ReadDir(string(d)) // it is missing on most nodes
	for _, entry := range entries {
		if id, err := cluster.ParseID(entry.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// RemoveCaches removes the directories of the volumes for which unused returns true.
func (d WorkDir) RemoveCaches(unused func(cluster.ID) bool) (err error) {
	for _, id := range d.volumes() {
		if unused(id) {
			err = errors.Join(err, fstree.RemoveAll(d.volume(id)))
		}
	}
	return err
}

// MarkRunning precedes an agent's first backup. If the host has crashed, it makes the next backup of each
// volume read all files: a write can have reached the disk, but not the file's new ctime.
func (d WorkDir) MarkRunning(bootID string) (err error) {
	ids := d.volumes()
	switch last, _ := os.ReadFile(filepath.Join(string(d), bootFileName)); {
	case len(last) > 0 && string(last) == bootID:
		return nil
	case string(last) != stoppedMark:
		for _, id := range ids {
			err = errors.Join(err, treecopy.DiscardStubs(d.volume(id)), atomicfile.SyncDir(d.volume(id)))
		}
	}
	if err != nil {
		return err
	}
	return d.mark(bootID)
}

// MarkStopped records that the agent exits in order, as it does at a host shutdown. It must follow a
// successful MarkRunning.
func (d WorkDir) MarkStopped() error { return d.mark(stoppedMark) }

func (d WorkDir) mark(text string) error {
	path := filepath.Join(string(d), bootFileName)
	_ = os.Remove(path) // if the write fails, no mark is safer than the old one
	if err := atomicfile.Write(path, []byte(text), atomicfile.SyncAll); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // the node has never used restic
}

// cacheDir returns the volume's cache if the node has one. All other repositories share a cache, which
// lasts until the agent restarts.
func (r *Repository) cacheDir() string {
	if _, err := os.Stat(r.Dir.volume(r.Volume)); err == nil && !r.Volume.IsZero() {
		return filepath.Join(r.Dir.volume(r.Volume), cacheDirName)
	}
	return filepath.Join(string(r.Dir), tempDirName, cacheDirName)
}

// trimCache removes the repository's cache if it is too large. restic downloads what it needs again.
func (r *Repository) trimCache() error {
	dir, size := r.cacheDir(), int64(0)
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error { // readers can change it meanwhile
		if err == nil {
			if info, err := entry.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	if size <= maxCacheSize {
		return nil
	}
	return os.RemoveAll(dir)
}
