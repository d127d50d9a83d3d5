// This file lets the runs of one repository share a fetch, through a cache of recent checkouts.

package projectdriver

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/server/api"
)

const (
	maxCacheBytes = 1 << 30
	// cacheLifetime covers the time in which the polls of several projects find the same commit.
	cacheLifetime = 10 * time.Minute
)

// gitFetcher is implemented by artifact.Fetcher.
type gitFetcher interface {
	ResolveRef(context.Context, api.GitRemote) api.GitHead
	CheckOut(ctx context.Context, remote api.GitRemote, dir string, progress func(string)) (artifact.Checkout, error)
}

// cacheKey identifies a repository with the namespace, credentials and trust by which it is read.
type cacheKey [sha256.Size]byte

func cacheKeyOf(namespace string, r api.GitRemote) cacheKey {
	return sha256.Sum256(fmt.Appendf(nil, "%q", []string{namespace, r.URL, r.Username, r.Password, r.SSHKey, r.CACert, r.HostKey}))
}

// cachedCheckout is a complete checkout in the cache's directory.
type cachedCheckout struct {
	key     cacheKey
	commit  api.GitCommit
	name    string
	size    int64
	expires time.Time
}

// checkoutCache gives each run its own copy, so an entry can be removed at any time. Its methods can be
// called concurrently.
type checkoutCache struct {
	dir      string // exists only while there are entries
	fetcher  gitFetcher
	logger   *slog.Logger
	maxBytes int64

	mu       sync.Mutex                 // guards the fields below, and the files in dir
	entries  []cachedCheckout           // oldest first
	fetching map[cacheKey]chan struct{} // closed when the run has its checkout
}

// checkOut is like artifact.Fetcher.CheckOut. A cached commit is used only after the server has told
// this run's credentials that the ref points to it.
func (c *checkoutCache) checkOut(ctx context.Context, namespace string, remote api.GitRemote, dir string, progress func(string)) (artifact.Checkout, error) {
	key := cacheKeyOf(namespace, remote)
	cached, release, err := c.acquire(ctx, key)
	if err != nil {
		return artifact.Checkout{}, err
	}
	defer release()
	if cached {
		if commit, ok := c.restore(ctx, key, c.fetcher.ResolveRef(ctx, remote).Commit, dir); ok {
			return artifact.Checkout{Commit: commit}, nil
		}
	}
	checkout, err := c.fetcher.CheckOut(ctx, remote, dir, progress)
	if err == nil && len(checkout.Missing) == 0 { // the next run may get those
		c.store(ctx, key, checkout.Commit, dir)
	}
	return checkout, err
}

// acquire waits until no other run fetches with the key, and reports whether the key has entries.
func (c *checkoutCache) acquire(ctx context.Context, key cacheKey) (cached bool, release func(), _ error) {
	c.mu.Lock()
	for c.fetching[key] != nil {
		other := c.fetching[key]
		c.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return false, nil, ctx.Err()
		}
		c.mu.Lock()
	}
	defer c.mu.Unlock()
	c.fetching[key] = make(chan struct{})
	return slices.ContainsFunc(c.entries, func(e cachedCheckout) bool { return e.key == key }), func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		close(c.fetching[key])
		delete(c.fetching, key)
	}, nil
}

// restore copies a cached commit to dir, which it creates only on success.
func (c *checkoutCache) restore(ctx context.Context, key cacheKey, hash, dir string) (api.GitCommit, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.entries, func(e cachedCheckout) bool { return e.key == key && e.commit.Hash == hash })
	if i < 0 {
		return api.GitCommit{}, false
	}
	return c.entries[i].commit, c.copyTree(ctx, filepath.Join(c.dir, c.entries[i].name), dir)
}

// store adds a copy of dir, unless it is larger than the cache.
func (c *checkoutCache) store(ctx context.Context, key cacheKey, commit api.GitCommit, dir string) {
	entry := cachedCheckout{key: key, commit: commit, name: rand.Text(), size: treeSize(ctx, dir), expires: time.Now().Add(cacheLifetime)}
	if entry.size > c.maxBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pruneLocked(entry.size)
	if c.copyTree(ctx, dir, filepath.Join(c.dir, entry.name)) {
		c.entries = append(c.entries, entry)
		time.AfterFunc(cacheLifetime, c.prune)
	}
}

// copyTree reports whether it has succeeded. Otherwise it leaves no copy.
func (c *checkoutCache) copyTree(ctx context.Context, from, to string) bool {
	err := os.MkdirAll(to, 0o700)
	if err == nil {
		_, err = treecopy.CopyTreeUnsynced(ctx, from, to)
	}
	if err == nil {
		return true
	}
	if err = errors.Join(err, os.RemoveAll(to)); ctx.Err() == nil {
		c.logger.Warn("cannot copy a checkout; the repository is fetched again instead", "dir", to, "err", err)
	}
	return false
}

// prune removes the expired entries, and the files that an earlier agent has left.
func (c *checkoutCache) prune() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pruneLocked(0)
}

// pruneLocked also removes the oldest entries until the given number of bytes is free.
func (c *checkoutCache) pruneLocked(free int64) {
	total := free
	for _, e := range c.entries {
		total += e.size
	}
	for len(c.entries) > 0 && (total > c.maxBytes || !time.Now().Before(c.entries[0].expires)) {
		total, c.entries = total-c.entries[0].size, c.entries[1:]
	}
	files, _ := os.ReadDir(c.dir) // missing without entries
	for _, file := range files {
		if slices.ContainsFunc(c.entries, func(e cachedCheckout) bool { return e.name == file.Name() }) {
			continue
		}
		if err := os.RemoveAll(filepath.Join(c.dir, file.Name())); err != nil {
			c.logger.Warn("cannot remove a cached checkout; retrying after the next fetch", "dir", c.dir, "err", err)
		}
	}
	_ = os.Remove(c.dir) // fails unless it is empty
}
