// This file defines scratch volumes, which the tasks of one allocation share.

package cluster

import (
	"math"
	"slices"
)

// ScratchVolume is an empty directory that any user can write to, like an emptyDir in Kubernetes. It
// survives restarts of tasks, and is deleted with the allocation.
type ScratchVolume struct {
	// Name is the name that volume_mount blocks use.
	Name string `hcl:"name,label"`
	// Memory keeps the files in a tmpfs instead of on the disk.
	Memory bool `hcl:"memory"`
	// SizeMB limits the size of the tmpfs, in MB. The memory that the group may use is the default and
	// the maximum.
	SizeMB int `hcl:"size"`
	// FSGroup is the group ID that owns the directory and its new files.
	FSGroup *int `hcl:"fs_group"`
}

// ScratchDirName is the directory beside the task directories that holds the scratch volumes.
const ScratchDirName = ".scratch"

// maxScratchVolumes limits those of a group.
const maxScratchVolumes = 64

// ScratchVolume returns the named scratch volume, or nil. Do not modify the result.
func (g *TaskGroup) ScratchVolume(name string) *ScratchVolume {
	for i := range g.ScratchVolumes {
		if g.ScratchVolumes[i].Name == name {
			return &g.ScratchVolumes[i]
		}
	}
	return nil
}

// MountsPersistentVolume reports whether a task of the group mounts one of its volume blocks.
func (g *TaskGroup) MountsPersistentVolume(t *Task) bool {
	return slices.ContainsFunc(t.VolumeMounts, func(m VolumeMount) bool { return g.Volumes[m.Volume] != nil })
}

// WrittenVolumes returns the persistent volumes that the task can write to, each once.
func (g *TaskGroup) WrittenVolumes(t *Task) (written []*VolumeRequest) {
	for _, m := range t.VolumeMounts {
		if v := g.Volumes[m.Volume]; v != nil && !v.ReadOnly && !m.ReadOnly && !slices.Contains(written, v) {
			written = append(written, v)
		}
	}
	return written
}

// mountableNames returns the names that volume_mount blocks can use.
func (g *TaskGroup) mountableNames() []string {
	names := sortedNames(g.Volumes)
	for _, s := range g.ScratchVolumes {
		names = append(names, s.Name)
	}
	return names
}

func (v *validator) scratchVolumes(group Path, g *TaskGroup) {
	if len(g.ScratchVolumes) > maxScratchVolumes {
		v.check(false, group, "the group has %d scratch volumes; the limit is %d", len(g.ScratchVolumes), maxScratchVolumes)
		return
	}
	v.check(len(g.ScratchVolumes) == 0 && !g.Pod || g.Task(ScratchDirName) == nil, group.Label("task", ScratchDirName),
		"the name %q is reserved for the directory of the scratch volumes; rename the task", ScratchDirName)
	for i := range g.ScratchVolumes {
		s := &g.ScratchVolumes[i]
		at := group.Label("scratch", s.Name)
		v.check(IsName(s.Name, "_-"), at, "invalid scratch volume name %s: use 1 to 128 letters, digits, dashes and underscores", quote(s.Name))
		v.check(g.ScratchVolume(s.Name) == s && g.Volumes[s.Name] == nil, at, "the group has another volume named %s; give each volume and scratch block a unique name", quote(s.Name))
		v.check(s.SizeMB >= 0 && s.SizeMB <= maxResourceValue, at.Field("size"), "size %d is out of range; the unit is MB", s.SizeMB)
		v.check(s.SizeMB == 0 || s.Memory, at.Field("size"), "size requires memory = true; for the disk, set the size of the group's ephemeral_disk")
		v.fsGroup(at, s.FSGroup)
	}
}

// scratchMount checks a volume_mount block of a scratch volume.
func (v *validator) scratchMount(at Path, m VolumeMount) {
	v.check(!m.Populate, at.Field("populate"), "a scratch volume always starts empty; remove populate, or copy the files in a prestart task")
	v.check(m.PropagationMode != "bidirectional", at.Field("propagation_mode"), "mounts cannot propagate from a scratch volume to the host; use a host volume")
}

func (v *validator) fsGroup(at Path, gid *int) {
	if gid != nil {
		v.check(*gid >= 0 && *gid <= math.MaxInt32, at.Field("fs_group"), "fs_group must be a group ID from 0 to %d, got %d", math.MaxInt32, *gid)
	}
}
