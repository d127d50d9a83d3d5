// This file measures and prunes the build cache on demand.

package builder

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/driver/image"
)

// recordResult notes the entries that the build of an image has used.
func (n *namespaceCache) recordResult(imageID string) error {
	record := n.keep(resultsDir, strings.TrimPrefix(imageID, "sha256:"))
	var names []string
	n.mu.Lock()
	for entry := range n.used {
		if !n.borrowed[entry] {
			names = append(names, strings.TrimPrefix(entry, n.dir))
		}
	}
	n.mu.Unlock()
	return os.WriteFile(record, []byte(strings.Join(names, "\n")), 0o600)
}

// danglingEntries returns the entries that the build of no image in the blob store has used.
func danglingEntries(entries []cacheEntry, blobs *image.BlobStore) []cacheEntry {
	used := map[string]bool{}
	for _, e := range entries {
		namespaceDir, kind := filepath.Split(filepath.Dir(e.path))
		if kind != resultsDir {
			continue
		}
		config, err := blobs.Open(filepath.Base(namespaceDir), "sha256:"+filepath.Base(e.path))
		if err != nil {
			continue
		}
		config.Close()
		names, _ := readOptional(e.path) // without it, the steps run again
		for name := range strings.FieldsSeq(names) {
			used[filepath.Join(namespaceDir, name)] = true
		}
	}
	return slices.DeleteFunc(entries, func(e cacheEntry) bool { return used[e.path] })
}

// PruneCache implements imagedist.BuildCache.
func (d *Driver) PruneCache(ctx context.Context, all bool) (freed int64, err error) {
	return d.cache.remove(ctx, func(entries []cacheEntry) []cacheEntry {
		if all {
			return entries
		}
		return danglingEntries(entries, d.config.Blobs())
	})
}

// ShrinkCache implements imagedist.BuildCache.
func (d *Driver) ShrinkCache(ctx context.Context, need int64) { d.cache.collect(ctx, time.Now(), need) }

// CacheUsage implements imagedist.BuildCache.
func (d *Driver) CacheUsage(ctx context.Context) (total int64) {
	for _, e := range d.cache.list(ctx) {
		total += e.size
	}
	return total
}

// BaseImages implements imagedist.BuildCache.
func (d *Driver) BaseImages() *image.Store {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.images
}
