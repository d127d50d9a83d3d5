package work

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/driver"
)

// An instance may write more than its ephemeral_disk says, as job files count on that, for as long as the disk has room. When the disk comes to
// its reserve, the instance is ended that is furthest beyond its size: what it wrote goes with it, and the others and the node keep their room.
// File systems have quotas only where somebody has made them so, and therefore the node looks, the more often the less is free.
//
// This is about tasks that are kept apart from their machine (driver.Scratcher). What is meant to stay does not count: volumes, and the folders
// of a group whose disk is sticky.

// diskSpace is how many bytes a disk has, and how many of them are free.
type diskSpace struct{ total, free int64 }

// reserve is what no instance takes beyond its size.
func (s diskSpace) reserve() int64 { return min(s.total/20, 1<<30) }

// pollInterval is how long a fast writer needs to come to the reserve, within what is worth looking again.
func (s diskSpace) pollInterval() time.Duration {
	const perMillisecond = 2 << 20
	return time.Duration(min(max((s.free-s.reserve())/perMillisecond, 100), 3000)) * time.Millisecond
}

// diskUsage is what an instance has on a disk, and what its job says that it needs, in bytes.
type diskUsage struct{ used, size int64 }

// pickVictim is the position of the instance that is to be ended, -1 if none is. One whose end would help little is not: something else fills the disk.
func (s diskSpace) pickVictim(all []diskUsage) int {
	found, maxExcess := -1, max(s.free, s.reserve()/4)
	for i, w := range all {
		if s.free < s.reserve() && w.used-w.size > maxExcess {
			found, maxExcess = i, w.used-w.size
		}
	}
	return found
}

// evictionLoop ends instances that fill the disk on which the folder is, until ctx ends.
func (n *Node) evictionLoop(ctx context.Context, path string) {
	freeAtLastScan := int64(-1) // how much was free when nobody was found, at the most since; -1: nobody was looked for
	for pause := time.Second; sleepCtx(ctx, pause); {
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
		case freeAtLastScan >= 0 && (s.free >= freeAtLastScan || s.free > 0 && freeAtLastScan-s.free < s.reserve()/16): // going through all files is dear
			freeAtLastScan = max(freeAtLastScan, s.free)
		case n.evictOne(ctx, path, s, isolated):
			freeAtLastScan = -1
		default:
			freeAtLastScan = s.free
		}
	}
}

// evictOne ends the culprit among the instances and waits until its room is free. It reports whether there was one.
func (n *Node) evictOne(ctx context.Context, path string, s diskSpace, isolated []*allocRunner) bool {
	all := make([]diskUsage, len(isolated))
	for i, r := range isolated {
		dirs, own := r.scratchDirs(), r.record().group().EphemeralDisk
		if !own.Inherits() {
			dirs = append(dirs, string(n.allocDir(r.id)))
		}
		all[i] = diskUsage{used: bytesUsedOn(ctx, path, dirs), size: int64(own.SizeMB) << 20}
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
		r.setRecord(r.rec.withEviction(cause, now()), persistWrite)
		return nil
	})
	runs := func(t taskRecord) bool { return t.Stage == stageRunning && slices.Contains(killed, t.Name) }
	for slices.ContainsFunc(r.record().Tasks, runs) {
		if !sleepCtx(ctx, 20*time.Millisecond) {
			return true
		}
	}
	// This does not wait for the allocation to be collected: that needs its end on record, for which the disk may have no room.
	if len(killed) > 0 && !r.record().group().EphemeralDisk.Inherits() {
		if err := n.allocDir(r.id).removeTaskData(killed); err != nil {
			r.log.Warn("cannot remove allocation data", "err", err)
		}
	}
	return true
}

// logFilePattern is the name of a file with what a task printed.
var logFilePattern = regexp.MustCompile(`\.std(out|err)\.[0-9]+$`)

// removeTaskData removes what the tasks, which have ended, wrote into their folders and into the shared one. Their output stays.
func (d allocDir) removeTaskData(tasks []string) error {
	root, err := os.OpenRoot(string(d)) // tasks may have made links in there
	if err != nil {
		return err
	}
	defer root.Close()
	for _, task := range tasks {
		err = errors.Join(err, d.unmountSecrets(task))
	}
	for _, dir := range append([]string{"alloc", "alloc/logs"}, tasks...) {
		err = errors.Join(err, clearDir(root, dir, func(entry string) bool {
			name := path.Join(dir, entry)
			return name == "alloc/logs" || dir == "alloc/logs" && logFilePattern.MatchString(name) || entry == "secrets" && slices.Contains(tasks, dir)
		}))
	}
	return err
}

// scratchDirs are the folders of the allocation's running tasks that are kept apart from their machine, one for each.
func (r *allocRunner) scratchDirs() (dirs []string) {
	rec := r.record()
	for i, t := range rec.Tasks {
		if !t.isServing() || rec.spec(i) == nil {
			continue
		}
		if d, ok := r.driver(rec.spec(i)).(driver.Scratcher); ok {
			dirs = append(dirs, d.Scratch(taskID(r.id, t.Name, t.Attempt)))
		}
	}
	return dirs
}

// withEviction is the record after its tasks took room that others need: they have failed, and are killed without a warning, after which they would write on.
func (r allocRecord) withEviction(cause string, now int64) allocRecord {
	for i, t := range r.Tasks {
		if t.isServing() {
			r = r.withFailure(i, cause, now).withStopSignal(i, 0, now)
		}
	}
	return r
}
