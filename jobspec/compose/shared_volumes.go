// This file decides how services use shared volumes: readers run anywhere, and writers on one node.

package compose

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// sharedAccess returns whether the volume is shared, and its access mode. Without a cluster, only the
// files tell.
func (t *translator) sharedAccess(v *Volume) (access string, shared bool) {
	access, shared = t.Record.Shared[v.Name]
	return project.Sharing{Access: access}.Updated(v).EffectiveAccess(), shared || v.NeedsSharing()
}

// onlyReads reports whether a mount of the volume needs no write access. A mount of a local volume
// always has it, to fill the volume from the image.
func (t *translator) onlyReads(v *Volume, readOnly bool) bool {
	access, shared := t.sharedAccess(v)
	return shared && (readOnly || project.IsReaderOnly(access))
}

// checkVolumeAccess sets Job.Unbound, and refuses writers that could not all run.
func (b *jobBuilder) checkVolumeAccess() {
	for _, name := range b.job.Volumes {
		access, shared := b.sharedAccess(b.result.Volumes[name])
		request, own := b.groupVolumes[name]
		switch {
		case shared && (request.readOnly || access == project.MultiWriter || !own && b.count > 1): // the last has one per replica
			b.job.Unbound = append(b.job.Unbound, name)
		case b.isGlobal() && shared:
			b.fail(serviceKey(b.owner.Name, "volumes"), "a global service writes to volume %q from every node: "+
				"add :ro, or set the volume's %s.access to %s if the application allows that", name, extensionKey, project.MultiWriter)
		case b.isGlobal():
			b.fail(serviceKey(b.owner.Name, "volumes"), "a global service cannot use a volume, which is on one node: use an absolute path, or add :ro")
		case shared && b.oneOff == nil && !b.isBatch() && (&cluster.VolumeRequest{AccessMode: access}).Exclusive():
			if b.singleWriters[name] += b.count; b.singleWriters[name] > 1 {
				b.fail(serviceKey(b.owner.Name, "volumes"), "volume %q has the access mode %s, but several containers write to it: "+
					"add :ro to the others, or use single-node-multi-writer", name, access)
			}
		}
	}
}

// writesFromOneNode reports whether the job shares a node with the other writers of a shared volume.
func (b *jobBuilder) writesFromOneNode() bool {
	return slices.ContainsFunc((*project.Job)(b.job).BoundVolumes(), func(name string) bool {
		_, shared := b.sharedAccess(b.result.Volumes[name])
		return shared
	})
}

// colocateWriters gives the writers of shared volumes the constraints of the jobs that must run beside
// them. Otherwise the first to start or fail over could take the volume to a node that excludes the rest.
func colocateWriters(writers, all []*jobBuilder) {
	var jobs []*project.Job
	for _, b := range all {
		jobs = append(jobs, (*project.Job)(b.job))
	}
	for _, group := range project.NodeGroups(jobs) {
		members := slices.DeleteFunc(slices.Clone(all), func(b *jobBuilder) bool { return !slices.Contains(group.Jobs, (*project.Job)(b.job)) })
		for _, b := range members {
			if slices.Contains(writers, b) && b.writesFromOneNode() {
				b.runBeside(members)
			}
		}
	}
}

func (b *jobBuilder) runBeside(members []*jobBuilder) {
	added := new(hclblock.Block)
	for _, other := range members {
		for _, c := range other.nodeConstraints {
			if !slices.ContainsFunc(slices.Concat(b.nodeConstraints, added.Blocks), func(own *hclblock.Block) bool { return own.Text() == c.Text() }) {
				added.Blocks = append(added.Blocks, c)
			}
		}
	}
	if node := b.Record.WriterNodes[b.job.ID]; !node.IsZero() {
		added.Block("affinity").Put("attribute", hclblock.Reference("node.unique.id")).Put("value", node.String()).Put("weight", 100)
	}
	b.group.Blocks = slices.Concat(added.Blocks, b.group.Blocks)
}

// warnOfUnfilledVolumes warns of the project's volumes in a share that only a read-only mount would fill.
func (t *translator) warnOfUnfilledVolumes(all []*jobBuilder) {
	for _, key := range sortedKeys(t.Project.Volumes) {
		v := t.result.Volumes[cmp.Or(t.Project.Volumes[key].Name, key)]
		if v == nil || v.External || v.Share != nil || !t.unfilled[v.Name] {
			continue
		}
		if !slices.ContainsFunc(all, func(b *jobBuilder) bool {
			return slices.Contains(b.job.Volumes, v.Name) && !b.groupVolumes[v.Name].readOnly
		}) {
			t.warn([]string{"volumes", key}, "no service writes to this shared volume, and a read-only mount does not fill it from the image: "+
				"remove :ro, or set volume.nocopy in the mount")
		}
	}
}
