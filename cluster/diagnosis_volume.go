package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// VolumeAwaitsRestore ends the error with which a node refuses to open a volume whose restore is
// unfinished.
const VolumeAwaitsRestore = "a backup must be restored into it, and no restore is running"

// explainVolumes adds recovery steps to a cause that comes from a lost or unrestored volume. slots
// are those of the cause's group.
func (di *DiagnosisInput) explainVolumes(c *Cause, slots []*allocSlot) {
	g := di.Job.Group(c.TaskGroup)
	if g == nil {
		return
	}
	switch {
	case c.awaitsRestore:
		di.explainUnfinishedRestore(c)
	case c.Code == CauseNodeLost, c.Code == CauseDiskFailed, c.Code == CauseWaitsForNode, c.Code == CauseVolumeMissing, c.Code == CauseNoNode:
		lost := di.lostVolumes(g, slots)
		di.explainLostVolumes(c, lost)
		if !di.explainUnreplaced(c, slots) && len(lost) == 0 && len(g.Volumes) > 1 {
			di.explainSplitVolumes(c, g, slots)
		}
	}
}

// explainLostVolumes replaces the cause's remedies with a restore command for each volume.
func (di *DiagnosisInput) explainLostVolumes(c *Cause, lost []*Volume) {
	if len(lost) == 0 {
		return
	}
	c.Details, c.Remedies = nil, nil
	for _, v := range lost {
		where := "node " + v.Holder().Short() + ", which was removed from the cluster"
		if n := di.node(v.Holder()); n != nil && n.Alive() {
			where = "node " + n.Name + ", where " + v.Failure(n).String()
			if v.Share != nil {
				where = v.Share.String() + ", which node " + n.Name + " cannot use: " + v.Failure(n).Cause
			}
			if repair := (Remedy{Text: "on " + n.Name + ", " + v.Failure(n).Repair()}); !slices.Contains(c.Remedies, repair) {
				c.Remedies = append(c.Remedies, repair)
			}
		} else if n != nil {
			where = "node " + n.Name + ", which is " + n.Status
			check := Remedy{"cluster node status " + ShellWord(n.Name), "shows since when; the node may only be partitioned, and no data is lost if it returns"}
			if !slices.Contains(c.Remedies, check) {
				c.Remedies = append(c.Remedies, check)
			}
		}
		c.Details = append(c.Details, fmt.Sprintf("volume %q is unavailable: its data is on %s", v.Name, where))
		restore := di.AdviseRestore(v)
		c.Details, c.Remedies = append(c.Details, restore.Details...), append(c.Remedies, restore.Remedy)
	}
}

// explainUnfinishedRestore names the command that completes the restore that a task waits for.
func (di *DiagnosisInput) explainUnfinishedRestore(c *Cause) {
	for _, v := range di.Volumes {
		if v.NodeID == c.NodeID && strings.Contains(c.Text, fmt.Sprintf("volume %q", v.Name)) {
			c.Remedies = []Remedy{di.AdviseRestore(v).Remedy}
		}
	}
}

// Encrypted reports whether the newest backup is encrypted with age. b may be nil.
func (b *VolumeBackup) Encrypted() bool { return b != nil && strings.HasSuffix(b.Place, ".age") }

// volumeCommand returns a command line for the volume, using its ID if the name is ambiguous.
func (di *DiagnosisInput) volumeCommand(verb string, v *Volume, flags []string, args ...string) string {
	if v.Namespace != DefaultNamespace {
		flags = append(flags, "-namespace="+v.Namespace)
	}
	name := v.Name
	if slices.ContainsFunc(di.Volumes, func(other *Volume) bool { return other.Name == v.Name && other.ID != v.ID }) {
		name = v.ID.Short()
	}
	return commandLine(slices.Concat([]string{"cluster", "volume", verb}, flags, []string{name}, args)...)
}

// lostVolumes returns the lost volumes that the group's missing allocations need.
func (di *DiagnosisInput) lostVolumes(g *TaskGroup, slots []*allocSlot) (lost []*Volume) {
	all := slices.DeleteFunc(slices.Clone(di.Volumes), func(v *Volume) bool { return !v.Lost(di.node(v.Holder())) })
	for _, key := range slices.Sorted(maps.Keys(g.Volumes)) {
		for _, v := range all {
			needed := slices.ContainsFunc(slots, func(w *allocSlot) bool {
				return w.up == nil && g.Volumes[key].SourceFor(w.index) == v.Name && di.dependsOn(g, w.index, v)
			})
			if needed && !slices.Contains(lost, v) {
				lost = append(lost, v)
			}
		}
	}
	return lost
}

// dependsOn reports whether the allocation of that index has no alternative to the volume: it
// has a claim on it, or no live node has another volume of the name.
func (di *DiagnosisInput) dependsOn(g *TaskGroup, index int, v *Volume) bool {
	for _, claim := range di.Claims {
		if claim.TaskGroupName == g.Name && int(claim.Index) == index && claim.VolumeName == v.Name {
			return claim.VolumeID == v.ID
		}
	}
	created := slices.ContainsFunc(di.Volumes, func(other *Volume) bool {
		return other.ID != v.ID && other.Name == v.Name && other.State == VolumeReady && !other.Lost(di.node(other.Holder()))
	})
	return !created && !slices.ContainsFunc(di.Nodes, func(n *Node) bool {
		_, configured := n.HostVolume(v.Name)
		return configured && n.Alive()
	})
}

// ReplicaAdvice is a problem of one of a job's replicated or shared volumes.
type ReplicaAdvice struct {
	Volume string
	Text   string
	Remedy Remedy
	Outage bool // the volume cannot be used
}

// explainReplicas adds each outage to the causes of the groups that use the volume. Other advice
// becomes a note.
func (di *DiagnosisInput) explainReplicas(d *Diagnosis, slots map[string][]*allocSlot) {
	for _, advice := range di.ReplicaAdvice {
		explained := false
		for i := range d.Causes {
			if c := &d.Causes[i]; advice.Outage && requestsVolume(di.Job.Group(c.TaskGroup), slots[c.TaskGroup], advice.Volume) {
				c.Details, c.Remedies = append([]string{advice.Text}, c.Details...), append([]Remedy{advice.Remedy}, c.Remedies...)
				explained = true
			}
		}
		if !explained {
			d.Notes = append(d.Notes, advice.Text+"; "+advice.Remedy.Text+": `"+advice.Remedy.Command+"`")
		}
	}
}

// requestsVolume reports whether a slot of the group, which can be nil, requests the volume.
func requestsVolume(g *TaskGroup, slots []*allocSlot, name string) bool {
	return g != nil && slices.ContainsFunc(slots, func(w *allocSlot) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(g.Volumes)), func(r *VolumeRequest) bool { return r.SourceFor(w.index) == name })
	})
}
