// This file remembers the digests of files between builds.

package buildcontext

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/files/fstree"
)

// DigestCache remembers the digests of a context's files by their path, inode, size and times.
// Tools can restore the modification time, but not the change time. It leaves out files that could be
// written through mmap without a new change time. A nil cache remembers nothing.
type DigestCache struct {
	file           string
	now            func() time.Time
	trackNextWrite func(*os.File) bool

	mu      sync.Mutex
	entries map[shortHash]cachedDigest // by path
	used    int                        // entries that this build has read or written
	changed bool
}

type shortHash [16]byte

func shortHashOf(text []byte) shortHash {
	sum := sha256.Sum256(text)
	return shortHash(sum[:])
}

type cachedDigest struct {
	version shortHash
	digest  [sha256.Size]byte
	used    bool
}

const (
	// minCachedAge exceeds the time resolution of file systems, within which a file could change
	// again unnoticed.
	minCachedAge = 3 * time.Second
	// Entries that a build has not used may be for another Dockerfile. They are dropped once they outnumber the
	// used ones by maxUnusedDigests.
	maxUnusedDigests = 100_000
	// versionFormat invalidates the entries of version 0.4.0, which can predate writes through mmap.
	versionFormat = 1
	// The file has records of a path's hash, a version and a digest, and then their CRC-32.
	recordSize = 16 + 16 + sha256.Size
)

// LoadDigestCache reads a cache from a file. A missing or damaged file gives an empty cache.
func LoadDigestCache(file string) *DigestCache {
	text, _ := os.ReadFile(file)
	c := &DigestCache{file: file, now: time.Now, trackNextWrite: fstree.TrackNextWrite,
		entries: make(map[shortHash]cachedDigest, len(text)/recordSize)}
	end := len(text) - crc32.Size
	if end < 0 || end%recordSize != 0 || crc32.ChecksumIEEE(text[:end]) != binary.BigEndian.Uint32(text[end:]) {
		return c
	}
	for record := range slices.Chunk(text[:end], recordSize) {
		c.entries[shortHash(record)] = cachedDigest{version: shortHash(record[16:]), digest: [sha256.Size]byte(record[32:])}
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
	text := make([]byte, 0, len(c.entries)*recordSize+crc32.Size)
	for name, e := range c.entries {
		if e.used || len(c.entries) <= 2*c.used+maxUnusedDigests {
			text = append(append(append(text, name[:]...), e.version[:]...), e.digest[:]...)
		}
	}
	if err := os.MkdirAll(filepath.Dir(c.file), 0o700); err != nil {
		return err
	}
	return os.WriteFile(c.file, binary.BigEndian.AppendUint32(text, crc32.ChecksumIEEE(text)), 0o600)
}

// version identifies the state of a file. It is zero if the digest is not to be cached.
func (c *DigestCache) version(info fs.FileInfo) shortHash {
	if c == nil {
		return shortHash{}
	}
	changed, known := changeTime(info)
	if now := c.now(); !known || min(now.Sub(changed), now.Sub(info.ModTime())) < minCachedAge {
		return shortHash{}
	}
	id, _ := inodeOf(info)
	text := append(make([]byte, 0, 1+5*8), versionFormat)
	for _, field := range [...]uint64{uint64(info.Size()), uint64(info.ModTime().UnixNano()), uint64(changed.UnixNano()), id.device, id.number} {
		text = binary.BigEndian.AppendUint64(text, field)
	}
	return shortHashOf(text)
}

// get returns a file's digest in hexadecimal, or "".
func (c *DigestCache) get(name string, info fs.FileInfo) string {
	version := c.version(info)
	if version == (shortHash{}) {
		return ""
	}
	key := shortHashOf([]byte(name))
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[key]
	if e.version != version {
		return ""
	}
	c.setLocked(key, e)
	return hex.EncodeToString(e.digest[:])
}

func (c *DigestCache) put(name string, version shortHash, digest [sha256.Size]byte) {
	if version == (shortHash{}) {
		return
	}
	key := shortHashOf([]byte(name))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setLocked(key, cachedDigest{version, digest, c.entries[key].used})
	c.changed = true
}

func (c *DigestCache) setLocked(key shortHash, e cachedDigest) {
	if !e.used {
		c.used++
	}
	e.used = true
	c.entries[key] = e
}
