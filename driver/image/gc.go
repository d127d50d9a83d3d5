// This file implements image reference counting and garbage collection.

package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/lists"
)

// Use identifies the holder of an image.
type Use struct {
	By string // "<alloc>/…"; the hold lasts until it is released or the allocation is unknown
	// Slot identifies something whose versions replace each other, such as a task of a job. While
	// an image is held for a slot, the slot's previous image is kept too.
	Slot string
}

// refCounts is the persistent record of image names and users.
type refCounts struct {
	Names  map[string]string      // image ID by full name
	Pushed map[string]string      `json:",omitempty"` // image ID by namespace and name, for pushed images
	Holds  map[string]imageHold   // by holder
	Slots  map[string]slotHistory // by slot
	Used   map[string]time.Time   // last use by image ID
}

type imageHold struct{ Image, Slot string }

// slotHistory holds the current and previous image of a slot.
type slotHistory struct {
	Now, Before string
	Left        time.Time `json:",omitzero"` // when an image held for the slot was last released
}

func (r *refCounts) init() {
	if r.Names == nil {
		r.Names = map[string]string{}
	}
	if r.Pushed == nil {
		r.Pushed = map[string]string{}
	}
	if r.Holds == nil {
		r.Holds = map[string]imageHold{}
	}
	if r.Slots == nil {
		r.Slots = map[string]slotHistory{}
	}
	if r.Used == nil {
		r.Used = map[string]time.Time{}
	}
}

// hold records a use of an image, and reports whether the change must be persisted.
func (r *refCounts) hold(u Use, id string, now time.Time) bool {
	r.Used[id] = now
	if u.By == "" || r.Holds[u.By] == (imageHold{id, u.Slot}) {
		return false
	}
	r.Holds[u.By] = imageHold{id, u.Slot}
	if last := r.Slots[u.Slot]; u.Slot != "" && last.Now != id {
		r.Slots[u.Slot] = slotHistory{Now: id, Before: last.Now}
	}
	return true
}

func (r *refCounts) release(by string, now time.Time) bool {
	h, ok := r.Holds[by]
	if ok {
		r.Used[h.Image] = now
		if s, known := r.Slots[h.Slot]; known {
			if _, exists := r.Used[s.Before]; exists { // it may have been removed while the slot was free
				r.Used[s.Before] = now
			}
			s.Left = now
			r.Slots[h.Slot] = s
		}
		delete(r.Holds, by)
	}
	return ok
}

// prune removes the entries of images that no longer exist.
func (r *refCounts) prune(exists func(id string) bool) {
	maps.DeleteFunc(r.Names, func(_, id string) bool { return !exists(id) })
	maps.DeleteFunc(r.Pushed, func(_, id string) bool { return !exists(id) })
	maps.DeleteFunc(r.Holds, func(_ string, h imageHold) bool { return !exists(h.Image) })
	maps.DeleteFunc(r.Used, func(id string, _ time.Time) bool { return !exists(id) })
}

// expireSlots removes the slots that have not been held after since, and reports whether there were
// any. Each launch of a job has its own slot.
func (r *refCounts) expireSlots(since time.Time) bool {
	taken := map[string]bool{}
	for _, h := range r.Holds {
		taken[h.Slot] = true
	}
	before := len(r.Slots)
	maps.DeleteFunc(r.Slots, func(name string, s slotHistory) bool { return !taken[name] && !s.Left.After(since) })
	return len(r.Slots) < before
}

// unused returns the images that were not used after since, least recently used first. It excludes
// held images and their predecessors.
func (r *refCounts) unused(since time.Time) []string {
	needed := map[string]bool{}
	for _, h := range r.Holds {
		needed[h.Image] = true
		if h.Slot != "" {
			needed[r.Slots[h.Slot].Before] = true
		}
	}
	var all []string
	for id, used := range r.Used {
		if !needed[id] && !used.After(since) {
			all = append(all, id)
		}
	}
	lists.Sort(all, func(x, y string) int { return cmp.Or(r.Used[x].Compare(r.Used[y]), cmp.Compare(x, y)) })
	return all
}

// minImageAge protects a new image even on a full disk, because a task is about to hold it.
const minImageAge = time.Minute

// partialBlobTTL is how long a partial download is kept for resuming.
const partialBlobTTL = 24 * time.Hour

// slotTTL is how long an unused slot is remembered if images have no removal delay.
const slotTTL = 24 * time.Hour

// Run garbage collects until ctx is canceled. It releases the holds of unknown allocations, and
// removes images that have been unused for delay, or for a minute if the disk is nearly full. A
// delay of 0 keeps images as long as there is space.
func (s *Store) Run(ctx context.Context, delay time.Duration, known func(alloc cluster.ID) bool) {
	interval := time.Minute
	if delay > 0 {
		interval = min(interval, delay/2)
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		err := error(nil)
		select {
		case <-ctx.Done():
			return
		case <-s.syncNeeded:
			err = s.syncLayers()
		case <-tick.C:
			s.checkDeferredLayers()
			err = s.gc(time.Now(), delay, known)
		}
		if err != nil {
			s.log.Warn("cannot garbage collect unused images", "err", err)
		}
	}
}

// syncLayers flushes the layers unpacked during this boot to disk, and marks them as durable.
func (s *Store) syncLayers() error {
	entries, err := os.ReadDir(filepath.Join(s.dir, layersDir))
	if err != nil {
		return err
	}
	unsynced := map[string]layerMeta{}
	for _, entry := range entries {
		if n, err := s.readLayerMeta(entry.Name()); err == nil && n.Boot != "" {
			unsynced[entry.Name()] = layerMeta{Files: n.Files}
		}
	}
	if len(unsynced) == 0 {
		return nil
	}
	if err := syncFS(s.dir); err != nil {
		return fmt.Errorf("sync layers to disk: %w", err)
	}
	for chain, meta := range unsynced {
		err := atomicfile.WriteJSON(filepath.Join(s.dir, layersDir, chain, "layer"), meta, atomicfile.NoSync)
		if err != nil && !errors.Is(err, os.ErrNotExist) { // a layer may be removed concurrently
			return err
		}
	}
	return nil
}

func (s *Store) gc(now time.Time, delay time.Duration, known func(cluster.ID) bool) error {
	since := now.Add(-delay)
	if left, all := diskSpace(s.dir); all > 0 && left < 5*diskReserve(all) {
		since = now.Add(-min(minImageAge, cmp.Or(delay, minImageAge)))
	} else if delay == 0 {
		since = time.Time{}
	}
	s.mu.Lock()
	changed := false
	for by := range s.refs.Holds {
		text, _, _ := strings.Cut(by, "/")
		if alloc, err := cluster.ParseID(text); err != nil || !known(alloc) {
			changed = s.refs.release(by, now) || changed
		}
	}
	last := since
	if last.IsZero() {
		last = now.Add(-slotTTL)
	}
	changed = s.refs.expireSlots(last) || changed
	var err error
	if ids := s.unusedLocked(since); changed || len(ids) > 0 {
		err = s.removeImagesLocked(ids)
	}
	s.mu.Unlock()
	_, layersErr := s.removeLayers()
	return errors.Join(err, layersErr, s.removeBlobs(now), s.config.Logins.Prune(s.namesByID))
}

func (s *Store) namesByID() (map[string][]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string][]string{}
	for id := range s.images {
		all[id] = nil
	}
	for name, id := range s.refs.Names {
		all[id] = append(all[id], name)
	}
	return all, nil
}

// removeImagesLocked removes images, but not their layers, and saves the usage records.
func (s *Store) removeImagesLocked(ids []string) (err error) {
	for _, id := range ids {
		s.log.Info("removing unused image", "image", s.nameLocked(id))
		err = errors.Join(err, os.Remove(filepath.Join(s.dir, imagesDir, digest.Digest(id).Encoded())))
		delete(s.images, id)
	}
	s.refs.prune(func(id string) bool { _, ok := s.images[id]; return ok })
	return errors.Join(err, s.saveLocked())
}

// nameLocked returns a name of the image, or its ID if it has none.
func (s *Store) nameLocked(id string) string {
	for _, name := range slices.Sorted(maps.Keys(s.refs.Names)) {
		if s.refs.Names[name] == id {
			return name
		}
	}
	return id
}

// removeLayers removes the layers that no image uses, and returns their bytes.
func (s *Store) removeLayers() (freed int64, err error) {
	s.removing.Lock()
	defer s.removing.Unlock()
	s.mu.Lock()
	wanted := maps.Clone(s.pendingLayers)
	for _, r := range s.images {
		for _, chain := range r.Chain {
			wanted[chain]++
		}
	}
	s.mu.Unlock()
	entries, err := os.ReadDir(filepath.Join(s.dir, layersDir))
	for _, entry := range entries {
		if wanted[entry.Name()] == 0 {
			size, removeErr := s.removeLayer(entry.Name())
			freed, err = freed+size, errors.Join(err, removeErr)
		}
	}
	return freed, err
}

// removeLayer removes a layer, unless an image that was added meanwhile or is being pulled uses it.
func (s *Store) removeLayer(chain string) (freed int64, err error) {
	s.mu.Lock()
	needed := s.pendingLayers[chain] > 0
	for _, r := range s.images {
		needed = needed || slices.Contains(r.Chain, chain)
	}
	trash := filepath.Join(s.dir, workDir, "gone-"+chain)
	if !needed {
		err = os.Rename(filepath.Join(s.dir, layersDir, chain), trash)
	}
	s.mu.Unlock()
	if needed || err != nil {
		return 0, err
	}
	s.layerSizes.Delete(chain)
	s.layerHealth.Delete(chain)
	return treeSize(trash), os.RemoveAll(trash)
}

// removeBlobs removes expired partial downloads.
func (s *Store) removeBlobs(now time.Time) error {
	entries, err := os.ReadDir(filepath.Join(s.dir, blobsDir))
	for _, entry := range entries {
		info, statErr := entry.Info()
		if statErr == nil && now.Sub(info.ModTime()) > partialBlobTTL {
			err = errors.Join(err, os.Remove(filepath.Join(s.dir, blobsDir, entry.Name())))
		}
	}
	return err
}
