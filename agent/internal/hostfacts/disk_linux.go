// This file measures free space and fsync time.

package hostfacts

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/cluster/cluster/server/api"
)

// watchedDirs returns the directories whose free space matters.
func (c *Collector) watchedDirs() []string {
	d := c.cfg.Dir
	dirs := []string{string(d), d.Server(), d.Allocs(), d.Volumes(), d.Containers()}
	if c.cfg.Client != nil {
		for _, v := range c.cfg.Client.WritableVolumes() {
			dirs = append(dirs, v.HostPath)
		}
	}
	return dirs
}

// statDisks describes the writable file systems of the directories that exist and respond, each once.
func (c *Collector) statDisks(dirs ...string) (disks []api.DiskFacts) {
	seen := map[uint64]bool{}
	for _, dir := range dirs {
		u, err := c.usage.Read(dir)
		if err != nil || u.ReadOnly || seen[u.Device] {
			continue
		}
		seen[u.Device] = true
		disks = append(disks, api.DiskFacts{
			Path: dir, TotalBytes: int64(u.Total), FreeBytes: int64(u.Free),
			TotalInodes: int64(u.TotalInodes), FreeInodes: int64(u.FreeInodes),
		})
	}
	return disks
}

const (
	fsyncSamples = 5
	// fsyncBudget is the time after which no further sample starts, and fsyncTimeout the time after
	// which the disk counts as stuck.
	fsyncBudget  = 2 * time.Second
	fsyncTimeout = 8 * time.Second
)

// timeFsync measures the disk of the Raft log, or else of the data directory. A stuck disk blocks
// one goroutine at most, however often it is called.
func (c *Collector) timeFsync(ctx context.Context) (time.Duration, error) {
	dir := string(c.cfg.Dir)
	if c.cfg.IsServer {
		dir = c.cfg.Dir.Server()
	}
	ctx, cancel := context.WithTimeout(ctx, fsyncTimeout)
	defer cancel()
	errStuck := errors.New("a write did not finish in " + fsyncTimeout.String())
	select {
	case c.syncing <- struct{}{}:
	case <-ctx.Done():
		return 0, errStuck
	}
	var median time.Duration
	done := make(chan error, 1)
	go func() {
		defer func() { <-c.syncing }()
		var err error
		median, err = medianFsync(dir)
		if failed, ok := errors.AsType[*fs.PathError](err); ok { // without the file's random name
			err = failed.Err
		}
		done <- err
	}()
	select {
	case err := <-done:
		return median, err
	case <-ctx.Done():
		return 0, errStuck
	}
}

// medianFsync appends blocks to a temporary file, as the Raft log does.
func medianFsync(dir string) (time.Duration, error) {
	file, err := os.CreateTemp(dir, ".fsync-*")
	if err != nil {
		return 0, err
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil { // at once, so that a crash leaves nothing
		return 0, err
	}
	var samples []time.Duration
	block := make([]byte, 4096)
	for begin := time.Now(); len(samples) == 0 || len(samples) < fsyncSamples && time.Since(begin) < fsyncBudget; {
		start := time.Now()
		if _, err := file.Write(block); err != nil {
			return 0, err
		}
		if err := file.Sync(); err != nil {
			return 0, err
		}
		samples = append(samples, time.Since(start))
	}
	slices.Sort(samples)
	return samples[len(samples)/2], nil
}
