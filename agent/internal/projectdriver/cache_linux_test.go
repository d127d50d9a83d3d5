package projectdriver

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fakeGit is a Git server whose commits have one file, which holds their hash.
type fakeGit struct {
	head    string // "" denies access
	missing []api.MissingSubmodule
	fetches atomic.Int32
}

func (g *fakeGit) ResolveRef(context.Context, api.GitRemote) api.GitHead {
	return api.GitHead{Commit: g.head}
}

func (g *fakeGit) CheckOut(_ context.Context, _ api.GitRemote, dir string, _ func(string)) (artifact.Checkout, error) {
	g.fetches.Add(1)
	if time.Sleep(time.Second); g.head == "" {
		return artifact.Checkout{}, os.ErrPermission
	}
	return artifact.Checkout{Commit: api.GitCommit{Hash: g.head}, Missing: g.missing}, writeFile(filepath.Join(dir, "hash"), []byte(g.head))
}

// cacheTest runs in fake time.
type cacheTest struct {
	*testing.T
	*Driver
	git *fakeGit
}

func testCache(t *testing.T, test func(cacheTest)) {
	synctest.Test(t, func(t *testing.T) {
		c := cacheTest{t, New(Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}), &fakeGit{head: "a"}}
		c.checkouts.fetcher = c.git
		test(c)
		synctest.Sleep(cacheLifetime)
		expectNoFiles(t, c.Driver)
	})
}

// expectCheckout checks the files of a run, and the number of fetches so far.
func (c cacheTest) expectCheckout(namespace string, remote api.GitRemote, fetches int32) {
	c.Helper()
	dir := filepath.Join(c.TempDir(), "source")
	checkout, err := c.checkouts.checkOut(c.Context(), namespace, remote, dir, nil)
	text, _ := os.ReadFile(filepath.Join(dir, "hash"))
	if err != nil || checkout.Commit.Hash != c.git.head || string(text) != c.git.head || c.git.fetches.Load() != fetches {
		c.Fatalf("got %+v with %q after %d fetches, want %s after %d: %v", checkout, text, c.git.fetches.Load(), c.git.head, fetches, err)
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm()&0o005 != 0o005 {
		c.Errorf("the task's user cannot read the source: %v, %v", info, err)
	}
}

func TestProjectsShareAFetchOnlyWithTheSameCredentials(t *testing.T) {
	testCache(t, func(c cacheTest) {
		var runs sync.WaitGroup
		for _, path := range []string{"shop", "blog", "wiki"} {
			runs.Go(func() { c.expectCheckout("prod", api.GitRemote{GitSource: api.GitSource{Path: path}}, 1) })
		}
		runs.Wait()
		c.expectCheckout("staging", api.GitRemote{}, 2)
		for i, other := range []api.GitRemote{{GitSource: api.GitSource{URL: "x"}}, {GitSource: api.GitSource{CACert: "x"}}, {GitSource: api.GitSource{HostKey: "x"}},
			{GitCredentials: api.GitCredentials{Username: "x"}}, {GitCredentials: api.GitCredentials{Password: "x"}}, {GitCredentials: api.GitCredentials{SSHKey: "x"}}} {
			c.expectCheckout("prod", other, int32(3+i))
		}
	})
}

func TestCacheServesNoStaleOrIncompleteCheckout(t *testing.T) {
	testCache(t, func(c cacheTest) {
		c.expectCheckout("prod", api.GitRemote{}, 1)
		c.git.head, c.git.missing = "b", []api.MissingSubmodule{{Path: "theme"}}
		c.expectCheckout("prod", api.GitRemote{}, 2)
		c.expectCheckout("prod", api.GitRemote{}, 3)
		c.git.head = ""
		if _, err := c.checkouts.checkOut(c.Context(), "prod", api.GitRemote{}, filepath.Join(c.TempDir(), "source"), nil); err == nil {
			c.Error("revoked credentials got a checkout")
		}
	})
}

func TestCacheIsBounded(t *testing.T) {
	testCache(t, func(c cacheTest) {
		check(c.T, writeFile(filepath.Join(c.checkouts.dir, "earlier/hash"), nil))
		c.Driver.Run(c.Context(), func(cluster.ID) bool { return true })
		expectNoFiles(c.T, c.Driver)

		c.expectCheckout("first", api.GitRemote{}, 1)
		c.checkouts.maxBytes = c.checkouts.entries[0].size
		c.expectCheckout("second", api.GitRemote{}, 2)
		c.expectCheckout("second", api.GitRemote{}, 2)
		c.expectCheckout("first", api.GitRemote{}, 3)
		if files, _ := os.ReadDir(c.checkouts.dir); len(files) != 1 {
			c.Errorf("the cache has %v, want one checkout", files)
		}
		c.checkouts.maxBytes--
		c.expectCheckout("large", api.GitRemote{}, 4)
		c.expectCheckout("large", api.GitRemote{}, 5)
	})
}
