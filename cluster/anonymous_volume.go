// This file defines anonymous volumes, which keep a path of one replica's container on its node.

package cluster

import (
	"path"
	"slices"
	"strings"
)

// AnonymousVolume is a node's directory for one of [Task.AnonymousVolumes]. It passes from each
// allocation of a replica to the next one on that node.
type AnonymousVolume struct {
	ID        ID
	Namespace string
	JobID     string
	TaskGroup string
	Index     int32 // of the allocations
	Task      string
	Path      string // in the container
	HostPath  string
	AllocID   ID    // the allocation that uses it, or used it last
	UsedAt    int64 // when that allocation got it: unix nanoseconds, by the node's clock
}

// BelongsTo reports whether the volume is that of a job's replica.
func (v *AnonymousVolume) BelongsTo(job JobKey, group string, index int32) bool {
	return v.Namespace == job.Namespace && v.JobID == job.ID && v.TaskGroup == group && v.Index == index
}

// HasAnonymousVolumes reports whether any task of the group has one.
func (g *TaskGroup) HasAnonymousVolumes() bool {
	return slices.ContainsFunc(g.Tasks, func(t Task) bool { return len(t.AnonymousVolumes) > 0 })
}

// HasAnonymousData reports whether the allocation has written to an anonymous volume on the node.
func (n *Node) HasAnonymousData(alloc ID) bool {
	return slices.ContainsFunc(n.AnonymousVolumes, func(v AnonymousVolume) bool { return v.AllocID == alloc })
}

// MaxAnonymousVolumes limits those of a task, because nodes list them in their registration.
const MaxAnonymousVolumes = 32

// CanBeAnonymousVolume reports whether a path is clean and absolute, and is not one that every
// container has a mount at.
func CanBeAnonymousVolume(name string) bool {
	const maxLength = 1024
	top, _, _ := strings.Cut(strings.TrimPrefix(name, "/"), "/")
	return path.IsAbs(name) && name == path.Clean(name) && len(name) <= maxLength && !strings.Contains(name, "${") && !strings.Contains(name, "\x00") &&
		!slices.Contains([]string{"", "alloc", "local", "secrets", "dev", "proc", "sys"}, top)
}

func (v *validator) anonymousVolumes(at Path, g *TaskGroup, t *Task) {
	if len(t.AnonymousVolumes) == 0 {
		return
	}
	v.check(t.HasImage(), at, "anonymous_volumes requires a container driver: use ephemeral_disk { sticky = true } in the group")
	v.check(!v.job.IsTemplate(), at, "each launch of the job would leave its own anonymous_volumes behind: use a volume block")
	v.check(g.Update == nil || g.Update.Canary == 0, at, "a canary cannot take over anonymous_volumes while the old allocation runs: remove one of the two")
	if len(t.AnonymousVolumes) > MaxAnonymousVolumes {
		v.check(false, at, "the task has %d anonymous volumes; the limit is %d", len(t.AnonymousVolumes), MaxAnonymousVolumes)
		return
	}
	for i, name := range t.AnonymousVolumes {
		v.check(CanBeAnonymousVolume(name), at, "%s cannot be an anonymous volume: use a clean absolute path outside /alloc, /local, /secrets, /dev, /proc and /sys", quote(name))
		mounted := slices.ContainsFunc(t.VolumeMounts, func(m VolumeMount) bool { return path.Clean(m.Destination) == name })
		v.check(!mounted && !slices.Contains(t.AnonymousVolumes[:i], name), at, "%s is mounted twice: remove one", quote(name))
	}
}
