// This file enforces a build's disk limit. File system quotas are not generally available, so it
// polls.

package builder

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cluster/cluster/driver/image"
)

// diskBudget accounts for what a build writes. It is safe for concurrent use.
type diskBudget struct {
	workDir string
	limit   int64
	reclaim func(ctx context.Context, need int64)
	wasFull atomic.Bool // the disk was full, or nearly so, before ensureSpace freed space

	mu     sync.Mutex
	cached int64    // bytes that the build has added to the cache
	mounts []string // the cache mounts of the running step
}

func newDiskBudget(workDir string, limit int64, reclaim func(context.Context, int64)) *diskBudget {
	return &diskBudget{workDir: workDir, limit: limit, reclaim: reclaim}
}

// ensureSpace removes unused image data if space is low, and returns an error if the disk stays full.
func (d *diskBudget) ensureSpace(ctx context.Context) error {
	if image.CheckDiskSpace(d.workDir, 0) == nil {
		const fillsQuickly = 1 << 30 // a step can use up this much while data is being removed
		before := diskSpaceOf(d.workDir).free
		if d.reclaim(ctx, 0); before < fillsQuickly && diskSpaceOf(d.workDir).free > before {
			d.wasFull.Store(true)
		}
		return nil
	}
	d.wasFull.Store(true)
	d.reclaim(ctx, d.limit) // how much the step needs is unknown
	return image.CheckDiskSpace(d.workDir, 0)
}

func (d *diskBudget) exceeded() error {
	return fmt.Errorf("the build exceeded its disk limit of %d MB: raise it with -disk, or list more in .dockerignore", d.limit>>20)
}

// add accounts for bytes that go to the cache.
func (d *diskBudget) add(bytes int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cached += bytes; d.cached > d.limit {
		return d.exceeded()
	}
	return nil
}

func (d *diskBudget) setMounts(dirs []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mounts = dirs
}

// A build's files are measured at least every minMeasureInterval, or less often if that would take
// more than one part in measureCostRatio of the time.
const minMeasureInterval, measureCostRatio = 5 * time.Second, 50

// watch returns an error once the build exceeds its limit or the disk is full, and nil when ctx is
// done. Measuring is expensive, so it normally waits until the disk has lost as much as the build has
// left. It also measures periodically, because space that others free hides what the build writes.
func (d *diskBudget) watch(ctx context.Context) error {
	mostFree, left, due := diskSpaceOf(d.workDir).free, d.limit, time.Now().Add(minMeasureInterval)
	// Earlier builds have filled the cache mounts, so only their growth counts.
	initial, growth := map[string]int64{}, map[string]int64{}
	for tick := time.Tick(200 * time.Millisecond); ; {
		select {
		case <-tick:
		case <-ctx.Done():
			return nil
		}
		if err := d.ensureSpace(ctx); err != nil {
			return err
		}
		d.mu.Lock()
		used, mounts := d.cached, d.mounts
		d.mu.Unlock()
		for _, dir := range mounts {
			if _, known := initial[dir]; !known {
				initial[dir] = diskUsage(ctx, dir)
			}
		}
		free, start := diskSpaceOf(d.workDir).free, time.Now()
		if mostFree = max(mostFree, free); mostFree-free <= left && start.Before(due) {
			continue
		}
		used += diskUsage(ctx, d.workDir)
		for _, dir := range mounts {
			growth[dir] = max(0, diskUsage(ctx, dir)-initial[dir])
		}
		for _, bytes := range growth {
			used += bytes
		}
		if used > d.limit {
			return d.exceeded()
		}
		mostFree, left = free, d.limit-used
		due = time.Now().Add(max(minMeasureInterval, measureCostRatio*time.Since(start)))
	}
}

// diskUsage returns the bytes that a directory occupies, without the mounts in it. It ignores files
// that vanish.
func diskUsage(ctx context.Context, dir string) (total int64) {
	var device uint64
	linked := map[uint64]bool{}
	filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if err != nil {
			return nil
		}
		switch st := info.Sys().(*syscall.Stat_t); {
		case name == dir:
			device = uint64(st.Dev)
		case info.IsDir() && uint64(st.Dev) != device:
			return fs.SkipDir
		case linked[st.Ino]:
			return nil
		case !info.IsDir() && st.Nlink > 1:
			linked[st.Ino] = true
		}
		total += blocksOf(info)
		return ctx.Err()
	})
	return total
}

func blocksOf(info fs.FileInfo) int64 { return int64(info.Sys().(*syscall.Stat_t).Blocks) * 512 }
