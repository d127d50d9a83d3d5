package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// BackupHost is the host whose file system has a volume's newest backup, with the backup's
// recipients.
type BackupHost struct {
	NodeID   ID     // for a scheduled backup
	Hostname string // for `cluster volume backup`, which can run outside the cluster
	// Recipients are the age public keys of an encrypted backup, if they are known.
	Recipients []string `json:",omitempty"`
}

// backupHost names the host of a backup, or is "" if that is not known. lost
// reports whether the host is a node that is down or was removed.
func (di *DiagnosisInput) backupHost(host BackupHost) (name string, lost bool) {
	if !host.NodeID.IsZero() {
		if n := di.node(host.NodeID); n != nil {
			return "node " + n.Name, !n.Alive()
		}
		return "node " + host.NodeID.Short(), true
	}
	if host.Hostname == "" {
		return "", false
	}
	nodes := slices.DeleteFunc(slices.Clone(di.Nodes), func(n *Node) bool { return n.Attributes["unique.hostname"] != host.Hostname })
	if len(nodes) == 1 {
		return "node " + nodes[0].Name, !nodes[0].Alive()
	}
	return "host " + host.Hostname, len(nodes) > 0 && !slices.ContainsFunc(nodes, (*Node).Alive)
}

// explainUnreplaced explains allocations that disconnect { replace = false } ties to a lost node,
// and reports whether there are any.
func (di *DiagnosisInput) explainUnreplaced(c *Cause, slots []*allocSlot) bool {
	var nodes []*Node
	for _, w := range slots {
		a := w.newest
		if w.up != nil || a == nil || !a.Group().Unique() || a.Job.Version != di.Job.Version {
			continue
		}
		if n := di.node(a.NodeID); n != nil && !n.Alive() && !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	if c.Code != CauseNodeLost || len(nodes) == 0 || di.Job.IsSystem() {
		return false
	}
	c.Details = append(c.Details, fmt.Sprintf("group %q has disconnect { replace = false }, so its allocation is replaced only after the node returns or is removed", c.TaskGroup))
	for _, n := range nodes {
		c.Remedies = append(c.Remedies, Remedy{"cluster operator member remove " + n.ID.Short(),
			fmt.Sprintf("removes node %s from the cluster, so that a replacement can start; first make sure that the node is off, or the task may run twice", n.Name)})
	}
	return true
}

// explainSplitVolumes rewrites the cause if an allocation cannot be placed because its volumes are
// on different nodes, as when a lost node returns between two restores.
func (di *DiagnosisInput) explainSplitVolumes(c *Cause, g *TaskGroup, slots []*allocSlot) {
	if failure := di.unplaced(g, 0); failure.Code != CauseNoNode && failure.Code != CauseWaitsForNode {
		return
	}
	var details []string
	var remedies []Remedy
	for _, w := range slots {
		if w.up != nil {
			continue
		}
		volumes := slices.DeleteFunc(di.requiredVolumes(g, w.index), func(v *Volume) bool { return v.Share != nil })
		if !slices.ContainsFunc(volumes, func(v *Volume) bool { return v.NodeID != volumes[0].NodeID }) {
			continue
		}
		// The newest volume is the restored one. Its former node has an old copy, and cannot take it.
		target := di.node(slices.MaxFunc(volumes, func(a, b *Volume) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) }).NodeID)
		for _, v := range volumes {
			detail := fmt.Sprintf("volume %q is on node %s", v.Name, di.node(v.NodeID).Name)
			if slices.Contains(details, detail) {
				continue
			}
			details = append(details, detail)
			switch {
			case v.Move != nil, v.Replication != nil: // the leader moves a replicated volume to the others
				remedies = append(remedies, Remedy{di.volumeCommand("status", v, nil), "shows the progress of its move"})
			case v.NodeID != target.ID:
				remedies = append(remedies, Remedy{di.volumeCommand("move", v, nil, "-to", target.Name),
					"moves the volume with its current data, which may be newer than that of a restored volume"})
			}
		}
	}
	if len(details) > 0 {
		c.Code, c.Details, c.Remedies = CauseNoNode, details, remedies
		c.Text = fmt.Sprintf("the volumes of group %q are on different nodes, but an allocation needs all of them on one node", g.Name)
	}
}

// requiredVolumes returns the volumes on live nodes for which the allocation with that index has no
// alternative.
func (di *DiagnosisInput) requiredVolumes(g *TaskGroup, index int) (required []*Volume) {
	for _, key := range slices.Sorted(maps.Keys(g.Volumes)) {
		for _, v := range di.Volumes {
			if v.Name != g.Volumes[key].SourceFor(index) || v.State != VolumeReady {
				continue
			}
			if n := di.node(v.NodeID); n != nil && n.Alive() && di.dependsOn(g, index, v) {
				required = append(required, v)
			}
		}
	}
	return required
}
