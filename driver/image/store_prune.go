// This file measures the image store, and frees disk space on demand.

package image

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// SpaceReclaimer is a [Peers] that can free disk space on this node.
type SpaceReclaimer interface {
	// ReclaimSpace removes unused image data if the disk would be nearly full after need more bytes.
	// Otherwise it returns at once.
	ReclaimSpace(ctx context.Context, need int64)
}

// reclaimSpace makes room for need bytes if it can. peers may be nil.
func reclaimSpace(ctx context.Context, peers Peers, need int64) {
	if reclaimer, ok := peers.(SpaceReclaimer); ok {
		reclaimer.ReclaimSpace(ctx, need)
	}
}

// ensureSpace returns an error if the disk is full even without unused image data.
func (s *Store) ensureSpace(ctx context.Context) error {
	reclaimSpace(ctx, s.config.Neighbours, 0)
	return CheckDiskSpace(s.dir, 0)
}

// Prune removes the unused images that have lost their name to a newer image, or with all, every
// unused image. An image is unused if nothing has held it for a minute. Prune returns the bytes
// that it has freed.
func (s *Store) Prune(all bool) (freed int64, err error) {
	s.mu.Lock()
	named := map[string]bool{}
	for _, names := range []map[string]string{s.refs.Names, s.refs.Pushed} {
		for _, id := range names {
			named[id] = true
		}
	}
	ids := slices.DeleteFunc(s.unusedLocked(time.Now().Add(-minImageAge)), func(id string) bool { return named[id] && !all })
	if len(ids) > 0 {
		err = s.removeImagesLocked(ids)
	}
	s.mu.Unlock()
	freed, layersErr := s.removeLayers() // also if a full disk has kept the records from being saved
	return freed, errors.Join(err, layersErr)
}

// Usage returns the bytes of the unpacked layers and partial downloads.
func (s *Store) Usage() int64 {
	total := treeSize(filepath.Join(s.dir, blobsDir))
	entries, _ := os.ReadDir(filepath.Join(s.dir, layersDir)) // garbage collection reports the error
	for _, entry := range entries {
		size, known := s.layerSizes.Load(entry.Name())
		if !known {
			size = treeSize(filepath.Join(s.dir, layersDir, entry.Name()))
			s.layerSizes.Store(entry.Name(), size)
		}
		total += size.(int64)
	}
	return total
}

// treeSize returns the bytes that a directory's entries occupy. It ignores files that vanish.
func treeSize(dir string) (total int64) {
	filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == dir {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			total += diskShare(info)
		}
		return nil
	})
	return total
}
