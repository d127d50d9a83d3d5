package work

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// An allocation may exceed its ephemeral_disk size while the disk has space, because job files rely
// on that. When free space falls below the reserve, the node evicts the allocation that is furthest
// over its size and deletes its data. File system quotas are not generally available, so the node
// polls, more often as space runs low.
//
// This applies only to isolated tasks (driver.ScratchDirProvider). Persistent data does not count:
// volumes and sticky disks.

// diskSpace is a disk's capacity and free space, in bytes.
type diskSpace struct{ total, free int64 }

// reserve returns the free space below which allocations are evicted.
func (s diskSpace) reserve() int64 { return min(s.total/20, 1<<30) }

// pollInterval returns how long a fast writer needs to reach the reserve, clamped to 0.1 s to 3 s.
func (s diskSpace) pollInterval() time.Duration {
	const perMillisecond = 2 << 20
	return time.Duration(min(max((s.free-s.reserve())/perMillisecond, 100), 3000)) * time.Millisecond
}

// diskUsage is an allocation's actual disk usage and its ephemeral_disk size, in bytes.
type diskUsage struct{ used, size int64 }

// pickVictim returns the index of the allocation to evict, or -1. It picks none whose eviction
// would free little, since something else is then filling the disk.
func (s diskSpace) pickVictim(all []diskUsage) int {
	found, maxExcess := -1, max(s.free, s.reserve()/4)
	for i, w := range all {
		if s.free < s.reserve() && w.used-w.size > maxExcess {
			found, maxExcess = i, w.used-w.size
		}
	}
	return found
}

// evictionLoop evicts allocations that fill the disk that holds path, until ctx is done.
func (n *Node) evictionLoop(ctx context.Context, path string) {
	freeAtLastScan := int64(-1) // most free space seen since a scan found no victim; -1: no such scan
	for pause := time.Second; timeutil.Sleep(ctx, pause); {
		pause = time.Second
		isolated := slices.DeleteFunc(n.allRunners(), func(r *allocRunner) bool { return len(r.scratchDirs()) == 0 })
		if len(isolated) == 0 {
			continue
		}
		use, err := disk.Usage(path)
		if err != nil {
			continue
		}
		s := diskSpace{int64(use.Total), int64(use.Free)}
		pause = s.pollInterval()
		switch {
		case s.free >= s.reserve():
			freeAtLastScan = -1
		case freeAtLastScan >= 0 && (s.free >= freeAtLastScan || s.free > 0 && freeAtLastScan-s.free < s.reserve()/16): // scanning all files is expensive
			freeAtLastScan = max(freeAtLastScan, s.free)
		case n.evictOne(ctx, path, s, isolated):
			freeAtLastScan = -1
		default:
			freeAtLastScan = s.free
		}
	}
}

// evictOne evicts one allocation and waits until its space is free. It reports whether it found
// one.
func (n *Node) evictOne(ctx context.Context, path string, s diskSpace, isolated []*allocRunner) bool {
	all := make([]diskUsage, len(isolated))
	for i, r := range isolated {
		dirs, own := r.scratchDirs(), r.record().group().EphemeralDisk
		if !own.Inherits() {
			dirs = append(dirs, string(n.allocDir(r.id)))
		} else { // scratch volumes are not inherited
			dirs = append(dirs, n.allocDir(r.id).ScratchRoot())
		}
		all[i] = diskUsage{used: allocfs.BytesUsedOn(ctx, path, dirs), size: int64(own.SizeMB) << 20}
	}
	i := s.pickVictim(all)
	if i < 0 || ctx.Err() != nil {
		return false
	}
	r := isolated[i]
	cause := fmt.Sprintf("The allocation wrote %d MB, but its ephemeral_disk size is %d MB, and the node's disk is nearly full: "+
		"increase the size, or store the data in a volume", all[i].used>>20, all[i].size>>20)
	r.log.Warn("stopping an allocation that is filling the disk")
	var killed []string
	r.call(ctx, func() error {
		for _, t := range r.rec.Tasks {
			if t.isServing() {
				killed = append(killed, t.Name)
			}
		}
		r.setRecord(r.rec.withEviction(cause, r.now()), persistWrite)
		return nil
	})
	runs := func(t taskRecord) bool { return t.Stage == stageRunning && slices.Contains(killed, t.Name) }
	for slices.ContainsFunc(r.record().Tasks, runs) {
		if !timeutil.Sleep(ctx, 20*time.Millisecond) {
			return true
		}
	}
	// Do not wait for garbage collection, which needs the exit journaled on a disk that may be
	// full.
	if len(killed) > 0 {
		if err := n.allocDir(r.id).RemoveScratch(r.record().group().ScratchVolumes); err != nil {
			r.log.Warn("cannot remove scratch volumes", "err", err)
		}
	}
	if len(killed) > 0 && !r.record().group().EphemeralDisk.Inherits() {
		if err := n.allocDir(r.id).RemoveTaskData(killed); err != nil {
			r.log.Warn("cannot remove allocation data", "err", err)
		}
	}
	return true
}

// scratchDirs returns the scratch directory of each running, isolated task.
func (r *allocRunner) scratchDirs() (dirs []string) {
	rec := r.record()
	for i, t := range rec.Tasks {
		if !t.isServing() || rec.spec(i) == nil {
			continue
		}
		if d, ok := r.driver(rec.spec(i)).(driver.ScratchDirProvider); ok {
			dirs = append(dirs, d.Scratch(taskID(r.id, t.Name, t.Attempt)))
		}
	}
	return dirs
}

// withEviction fails the running tasks and kills them without a grace period, in which they would
// keep writing.
func (r allocRecord) withEviction(cause string, now int64) allocRecord {
	for i, t := range r.Tasks {
		if t.isServing() {
			r = r.withFailure(i, cause, now).withStopSignal(i, "", 0, now)
		}
	}
	return r
}
