// This file garbage collects the build cache, and protects it against power loss.

package builder

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/bootid"
	"github.com/cluster/cluster/internal/files/fstree"
)

// maxUnusedAge is how long an unused cache entry or base image is kept.
const maxUnusedAge = 14 * 24 * time.Hour

// diskSpace is the size and the free space of a file system, in bytes.
type diskSpace struct{ total, free int64 }

func diskSpaceOf(dir string) diskSpace {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return diskSpace{}
	}
	return diskSpace{int64(s.Blocks) * int64(s.Bsize), int64(s.Bavail) * int64(s.Bsize)}
}

// shortage returns how many more bytes must be free before the cache may stay. The threshold is the
// one at which unused images are removed.
func (s diskSpace) shortage() int64 { return max(0, min(s.total/10, 5<<30)-s.free) }

// cacheEntry is a record, layer, file or cache mount.
type cacheEntry struct {
	path string
	used time.Time
	size int64
}

// selectEvictions returns the least recently used entries that must go: those older than
// maxUnusedAge, those beyond a fifth of the disk, and enough to end a shortage.
func selectEvictions(entries []cacheEntry, disk diskSpace, now time.Time) []cacheEntry {
	sort.Slice(entries, func(i, j int) bool { return entries[i].used.Before(entries[j].used) })
	excess := -disk.total / 5
	for _, e := range entries {
		excess += e.size
	}
	n := 0
	for excess = max(excess, disk.shortage()); n < len(entries) && (excess > 0 || now.Sub(entries[n].used) > maxUnusedAge); n++ {
		excess -= entries[n].size
	}
	return entries[:n]
}

// maintain syncs the cache, and collects it after builds, when the disk is nearly full, and daily.
func (c *cache) maintain(ctx context.Context, now time.Time) {
	c.mu.Lock()
	due := c.started != c.startedGC || len(c.builds) > 0 && now.Sub(c.lastGC) > 10*time.Minute || now.Sub(c.lastGC) > 24*time.Hour
	err := c.recoverLocked()
	c.mu.Unlock()
	if due || diskSpaceOf(c.dir).shortage() > 0 {
		c.collect(ctx, now, 0)
	}
	if err = cmp.Or(err, c.sync()); err != nil {
		c.log.Warn("cannot sync the build cache to disk", "err", err)
	}
}

// collect applies selectEvictions, as if need more bytes had been written to the disk.
func (c *cache) collect(ctx context.Context, now time.Time, need int64) {
	c.mu.Lock()
	if c.lastGC = now; len(c.builds) == 0 { // a running build adds more
		c.startedGC = c.started
	}
	c.mu.Unlock()
	_, err := c.remove(ctx, func(entries []cacheEntry) []cacheEntry {
		disk := diskSpaceOf(c.dir)
		disk.free -= need
		return selectEvictions(entries, disk, now)
	})
	if err != nil {
		c.log.Warn("cannot garbage collect the build cache", "err", err)
	}
}

// remove removes the entries that choose selects from all entries, and returns their bytes.
func (c *cache) remove(ctx context.Context, choose func([]cacheEntry) []cacheEntry) (freed int64, err error) {
	c.collecting.Lock()
	defer c.collecting.Unlock()
	entries := c.list(ctx)
	if ctx.Err() != nil { // the list is incomplete
		return 0, nil
	}
	for _, e := range choose(entries) {
		size, evictErr := c.evict(e)
		freed, err = freed+size, cmp.Or(err, evictErr)
	}
	return freed, cmp.Or(err, c.emptyTrash())
}

// list returns the entries of all namespaces.
func (c *cache) list(ctx context.Context) (all []cacheEntry) {
	namespaces, _ := os.ReadDir(filepath.Join(c.dir, "cache")) // missing before the first build
	for _, namespace := range namespaces {
		for _, kind := range entryKinds {
			dir := filepath.Join(c.dir, "cache", namespace.Name(), kind)
			entries, _ := os.ReadDir(dir)
			for _, entry := range entries {
				if info, err := entry.Info(); err == nil && ctx.Err() == nil {
					path := filepath.Join(dir, entry.Name())
					all = append(all, cacheEntry{path, info.ModTime(), entrySize(ctx, path, info)})
				}
			}
		}
	}
	return all
}

func entrySize(ctx context.Context, path string, info fs.FileInfo) int64 {
	if !info.IsDir() {
		return blocksOf(info)
	}
	text, _ := os.ReadFile(filepath.Join(path, sizeName)) // only layers have it
	if size, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		return size
	}
	return diskUsage(ctx, path)
}

// evict moves an entry to the trash, unless it has been used since it was listed, or a running build
// has used it.
func (c *cache) evict(e cacheEntry) (freed int64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	info, err := os.Lstat(e.path)
	if err != nil || !info.ModTime().Equal(e.used) || slices.ContainsFunc(c.builds, func(b *namespaceCache) bool { return b.used[e.path] }) {
		return 0, nil
	}
	if err := c.discard(e.path); err != nil {
		return 0, err
	}
	return e.size, nil
}

func (c *cache) discard(path string) error {
	trash := filepath.Join(c.dir, "trash")
	return cmp.Or(os.MkdirAll(trash, 0o700), os.Rename(path, filepath.Join(trash, rand.Text())))
}

func (c *cache) emptyTrash() (err error) {
	entries, _ := os.ReadDir(filepath.Join(c.dir, "trash"))
	for _, entry := range entries {
		err = cmp.Or(err, fstree.RemoveAll(filepath.Join(c.dir, "trash", entry.Name())))
	}
	return err
}

// Builds do not sync what they write. Instead, a marker file with the boot ID exists until the whole
// file system has been synced. A marker from another boot means that any entry may be damaged.

func (c *cache) marker() string { return filepath.Join(c.dir, "cache.unsynced") }

// recoverLocked discards the cache if the host went down before it was synced.
func (c *cache) recoverLocked() error {
	if c.recovered {
		return nil
	}
	boot, err := os.ReadFile(c.marker())
	if err == nil && strings.TrimSpace(string(boot)) != bootid.Current() {
		c.log.Info("discarding the build cache, because the host restarted during or just after a build")
		if err = c.discard(filepath.Join(c.dir, "cache")); err == nil || errors.Is(err, fs.ErrNotExist) {
			err = cmp.Or(syncFile(c.dir), os.Remove(c.marker()))
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c.recovered = true
	return nil
}

func (c *cache) markUnsyncedLocked() error {
	if err := c.recoverLocked(); err != nil {
		return err
	}
	if _, err := os.Stat(c.marker()); err == nil {
		return nil
	}
	return cmp.Or(os.WriteFile(c.marker(), []byte(bootid.Current()), 0o600), syncFile(c.dir))
}

func syncFile(name string) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	return file.Sync()
}

// sync makes the cache durable and removes the marker, unless builds are running.
func (c *cache) sync() error {
	c.mu.Lock()
	started, idle := c.started, len(c.builds) == 0 && c.recovered
	c.mu.Unlock()
	marker, err := os.Open(c.marker())
	if err != nil {
		return nil
	}
	defer marker.Close()
	if !idle {
		return nil
	}
	if err := unix.Syncfs(int(marker.Fd())); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started != started {
		return nil
	}
	return os.Remove(c.marker())
}
