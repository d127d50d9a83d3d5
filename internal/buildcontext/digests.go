// This file computes the digests of files, and remembers those of large files between builds.

package buildcontext

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

func (t *Tree) addDigests(ctx context.Context, files []File) error {
	group, ctx := errgroup.WithContext(ctx)
	var next atomic.Int64
	for range min(runtime.GOMAXPROCS(0), 8) {
		group.Go(func() error {
			buffer := make([]byte, 256<<10)
			for i := next.Add(1) - 1; i < int64(len(files)); i = next.Add(1) - 1 {
				if err := t.addDigest(ctx, &files[i], buffer); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

func (t *Tree) addDigest(ctx context.Context, f *File, buffer []byte) error {
	if !f.Mode.IsRegular() {
		return nil
	}
	file, err := t.Open(*f)
	if err != nil {
		return err
	}
	defer file.Close()
	version := t.digests.version(f, file)
	if f.Digest = t.digests.get(f.origin, version); f.Digest != "" {
		return nil
	}
	sum := sha256.New()
	for f.Size = 0; err == nil; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var n int
		n, err = file.Read(buffer)
		sum.Write(buffer[:n])
		f.Size += int64(n)
	}
	if err != io.EOF {
		return err
	}
	f.Digest = hex.EncodeToString(sum.Sum(nil))
	t.digests.put(f.origin, version, f.Digest)
	return nil
}

// DigestCache remembers the digests of a context's large files by their inode, size and times.
// Tools can restore the modification time, but not the change time. A nil cache remembers nothing.
type DigestCache struct {
	file string
	now  func() time.Time

	mu      sync.Mutex
	entries map[string]cachedDigest // by path
	changed bool
}

type cachedDigest struct{ Version, Digest string }

const (
	// minCachedSize is the size from which reading a file costs much more than opening it.
	minCachedSize = 256 << 10
	// minCachedAge exceeds the time resolution of file systems, within which a file could change
	// again unnoticed.
	minCachedAge = 3 * time.Second
	// maxCachedDigests limits the entries, which are never removed individually.
	maxCachedDigests = 50_000
)

// LoadDigestCache reads a cache from a file. A missing or damaged file gives an empty cache.
func LoadDigestCache(file string) *DigestCache {
	c := &DigestCache{file: file, now: time.Now}
	text, err := os.ReadFile(file)
	if err != nil || json.Unmarshal(text, &c.entries) != nil || c.entries == nil || len(c.entries) > maxCachedDigests {
		c.entries = map[string]cachedDigest{}
	}
	return c
}

// Save writes the cache, if it has changed.
func (c *DigestCache) Save() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.changed {
		return nil
	}
	text, err := json.Marshal(c.entries)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(c.file), 0o700)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(c.file, text, 0o600)
}

// version identifies the state of an open file. It returns "" if its digest is not to be cached.
func (c *DigestCache) version(f *File, file *os.File) string {
	if c == nil || f.Size < minCachedSize {
		return ""
	}
	info, err := file.Stat()
	changed, known := changeTime(file)
	if err != nil || !known || info.Size() != f.Size || min(c.now().Sub(changed), c.now().Sub(info.ModTime())) < minCachedAge {
		return ""
	}
	id, _ := inodeOf(info)
	return fmt.Sprint(f.Size, info.ModTime().UnixNano(), changed.UnixNano(), id)
}

func (c *DigestCache) get(name, version string) string {
	if version == "" {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry := c.entries[name]; entry.Version == version {
		return entry.Digest
	}
	return ""
}

func (c *DigestCache) put(name, version, digest string) {
	if version == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries[name], c.changed = cachedDigest{version, digest}, true
}
