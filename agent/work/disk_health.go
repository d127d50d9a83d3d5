// This file watches the node's disks, and reports their failures in its registration.

package work

import (
	"context"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/agent/work/internal/diskhealth"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// activeProbeInterval is the time between write probes of a file system that allocations use, and
	// idleProbeInterval of one that only holds volumes.
	activeProbeInterval = time.Minute
	idleProbeInterval   = 30 * time.Minute
	// reregisterTicks is how often failures are registered again. Servers drop them until all servers
	// are upgraded.
	reregisterTicks = 60
)

// watchedVolume is a volume with the directory that decides its health.
type watchedVolume struct {
	cluster.VolumeFailure
	target diskhealth.Target
}

// diskHealthLoop checks the disks until ctx is done.
func (n *Node) diskHealthLoop(ctx context.Context) {
	for tick := 1; ; tick++ {
		n.checkDisks()
		if tick%reregisterTicks == 0 {
			n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
				clone := *self
				return &clone, self.DiskFailure != nil || len(self.VolumeFailures) > 0
			})
		}
		if !timeutil.Sleep(ctx, diskhealth.Interval) {
			return
		}
	}
}

func (n *Node) checkDisks() {
	dirs, volumes := n.watchedDirs(), n.watchedVolumes()
	targets := slices.Clone(dirs)
	for _, v := range volumes {
		targets = append(targets, v.target)
	}
	failures := n.disks.Tick(targets, time.Now())
	var own *cluster.DiskFailure
	for _, dir := range slices.Backward(dirs) {
		if f, failed := failures[dir.Path]; failed {
			own = &f
		}
	}
	var ofVolumes []cluster.VolumeFailure
	for _, v := range volumes {
		if v.DiskFailure = failures[v.target.Path]; v.Kind != "" {
			n.volumes.NoteFailure(v.ID)
			ofVolumes = append(ofVolumes, v.VolumeFailure)
		}
	}
	n.setDiskFailures(own, append(ofVolumes, n.shareFailures()...))
	var blocked []string
	if own != nil && own.Kind == cluster.DiskHung {
		blocked = diskhealth.BlockedCgroups(os.DirFS("/proc"))
	}
	n.markBlocked(blocked)
}

// markBlocked marks the allocations with a task in one of the cgroups. The supervisor names a cgroup
// after its task's ID, which starts with the allocation's.
func (n *Node) markBlocked(cgroups []string) {
	for _, r := range n.allRunners() {
		blocked := slices.ContainsFunc(cgroups, func(c string) bool { return strings.Contains(c, r.id.String()) })
		if r.blockedOnDisk.Swap(blocked) != blocked {
			r.wakeUp()
		}
	}
}

// watchedDirs returns the directories without which no task can start.
func (n *Node) watchedDirs() (all []diskhealth.Target) {
	var every time.Duration
	if n.Counters().Living > 0 {
		every = activeProbeInterval
	}
	for _, dir := range slices.Concat(n.config.DataDirs, []string{n.config.Dir, n.config.AllocDir}) {
		all = append(all, diskhealth.Target{Path: dir, Access: diskhealth.Writable, Owned: true, ProbeEvery: every})
	}
	return all
}

// watchedVolumes returns the configured and the dynamic volumes, without old copies.
func (n *Node) watchedVolumes() (all []watchedVolume) {
	allocs := volumeHost{n}.Allocs()
	add := func(v cluster.VolumeFailure, t diskhealth.Target) {
		for _, a := range allocs {
			if writes, _ := a.Group().WritesTo(v.Name, int(a.Index)); writes && (v.ID.IsZero() || a.Namespace() == v.Namespace) {
				t.ProbeEvery = activeProbeInterval
			}
		}
		all = append(all, watchedVolume{v, t})
	}
	for _, l := range n.volumes.Locations() {
		t := diskhealth.Target{Path: l.HostPath, Mount: l.Mount, ProbeEvery: idleProbeInterval}
		if l.Writable != nil && *l.Writable {
			t.Access = diskhealth.Writable
		} else if l.Writable != nil {
			t.Access = diskhealth.ReadOnly
		}
		add(cluster.VolumeFailure{ID: l.ID, Namespace: l.Namespace, Name: l.Name}, t)
	}
	for _, v := range n.config.Volumes {
		t := diskhealth.Target{Path: v.Path}
		if v.ReadOnly {
			t.Access = diskhealth.ReadOnly
		}
		add(cluster.VolumeFailure{Name: v.Name}, t)
	}
	return all
}

// WritableVolumes returns the ID, name and path of the volumes whose free space matters. Those from the
// configuration have no ID. It does no I/O.
func (n *Node) WritableVolumes() (all []cluster.Volume) {
	for _, v := range n.watchedVolumes() {
		if v.target.Access != diskhealth.ReadOnly {
			all = append(all, cluster.Volume{ID: v.ID, Name: v.Name, HostPath: v.target.Path})
		}
	}
	return all
}

// setDiskFailures registers the failures, and has the allocations react to a change.
func (n *Node) setDiskFailures(own *cluster.DiskFailure, ofVolumes []cluster.VolumeFailure) {
	before := n.self.Load()
	ownChanged := !reflect.DeepEqual(own, before.DiskFailure)
	if !ownChanged && slices.Equal(ofVolumes, before.VolumeFailures) {
		return
	}
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := *self
		next.DiskFailure, next.VolumeFailures, next.Impediment = own, ofVolumes, impediment(own, n.journalError)
		return &next, true
	})
	for _, r := range n.allRunners() {
		r.wakeUp()
	}
	if ownChanged && own != nil {
		n.log.Error("disk has failed; this node accepts no new allocations", "why", own.String())
	} else if ownChanged {
		n.log.Info("disk works again")
	}
	for _, f := range ofVolumes {
		if !slices.Contains(before.VolumeFailures, f) {
			n.log.Error("volume is unavailable", "volume", f.Name, "why", f.String())
		}
	}
}

// noteRegistered is called with each registration that the servers have stored.
func (n *Node) noteRegistered(self *cluster.Node) {
	if failed := self.DiskFailure != nil; n.failureRegistered.Swap(failed) != failed {
		for _, r := range n.allRunners() {
			r.wakeUp()
		}
	}
}

// impediment returns the value of cluster.Node.Impediment.
func impediment(failure *cluster.DiskFailure, journalError string) string {
	if failure != nil {
		return failure.String()
	}
	return journalError
}

// allocDirUsage returns the usage of AllocDir's disk, without waiting for one that hangs.
func (n *Node) allocDirUsage() (*disk.UsageStat, error) {
	return diskio.Read(&n.usageReads, func() (*disk.UsageStat, error) { return disk.Usage(n.config.AllocDir) })
}
