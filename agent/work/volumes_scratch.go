// This file mounts scratch volumes into tasks.

package work

import (
	"errors"

	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
)

// attachScratch adds a mount of a scratch volume to the task. The first one creates the volume.
func (s *taskSetup) attachScratch(m cluster.VolumeMount, v cluster.ScratchVolume) error {
	if limit := groupMemoryLimitMB(s.alloc); limit > 0 && (v.SizeMB == 0 || v.SizeMB > limit) {
		v.SizeMB = limit // the files outlive the task that they were charged to
	}
	if err := s.dirs.CreateScratch(v, s.isRemapped()); err != nil {
		return err
	}
	// The zero Manager knows no volume, so the directory is never given to the task's user.
	source := nodevolumes.TaskVolume{HostVolume: cluster.HostVolume{Name: v.Name, Path: s.dirs.Scratch(v.Name)}, Files: new(nodevolumes.Manager)}
	return s.attachVolume(m, source, true)
}

// isRemapped reports whether the engine mounts as another user; see pathAccess.
func (s *taskSetup) isRemapped() bool {
	return s.spec.HasImage() && s.node.Drivers["docker"].Attributes["driver.docker.userns"] != ""
}

// groupMemoryLimitMB returns the memory that the allocation's tasks may use together, or 0 if one of
// them has no limit.
func groupMemoryLimitMB(a *cluster.Allocation) (total int) {
	g := a.Group()
	for i := range g.Tasks {
		limit := taskMemoryLimitMB(a, &g.Tasks[i])
		if limit == 0 {
			return 0
		}
		total += limit
	}
	return total
}

// taskMemoryLimitMB returns 0 if the task has no limit.
func taskMemoryLimitMB(a *cluster.Allocation, t *cluster.Task) int {
	granted := a.Granted(t)
	if granted.MemoryMaxMB < 0 || t.HasUnlimitedMemory() {
		return 0
	}
	return max(granted.MemoryMB, granted.MemoryMaxMB, t.MemoryHardLimitMB())
}

// unmountScratch frees the memory of a finished allocation's scratch volumes and shared IPC.
func (n *Node) unmountScratch(r *allocRunner) {
	dirs := n.allocDir(r.id)
	if err := errors.Join(dirs.UnmountScratch(r.record().group().ScratchVolumes), dirs.RemoveIPC()); err != nil {
		r.log.Warn("cannot free the memory of a finished allocation's scratch volumes", "err", err)
	}
}
