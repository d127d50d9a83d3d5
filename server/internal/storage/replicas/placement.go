// This file chooses the nodes and the device number of replicas.

package replicas

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/policy/balance"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

// maxListedNodes limits the nodes that a refusal explains.
const maxListedNodes = 5

// inventory is the storage that volumes have reserved.
type inventory struct {
	sn       *state.Snapshot
	reserved map[cluster.ID]int64
	devices  map[nodeDevice]cluster.ID // the volume on each
	copies   balance.VolumeCounts      // local volumes and replicas
}

type nodeDevice struct {
	node cluster.ID
	path string
}

func takeInventory(sn *state.Snapshot) inventory {
	in := inventory{sn, map[cluster.ID]int64{}, map[nodeDevice]cluster.ID{}, balance.CountVolumes(sn.Volumes(cluster.AllNamespaces))}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		v.AddReservedBytes(in.reserved)
		for _, replica := range v.Replication.Stored() {
			if replica.NodeID != v.NodeID {
				in.copies[replica.NodeID]++
			}
			if replica.Device != "" {
				in.devices[nodeDevice{replica.NodeID, replica.Device}] = v.ID
			}
		}
	}
	return in
}

// free returns the node's space for further replica files.
func (in inventory) free(n *cluster.Node) int64 {
	space, err := strconv.ParseInt(cmp.Or(n.Attributes[cluster.AttributeReplicaSpace], n.Attributes["unique.storage.bytesfree"]), 10, 64)
	if err != nil {
		space = int64(n.NodeResources.Disk.DiskMB) << 20
	}
	return max(0, space-in.reserved[n.ID])
}

// lacksSpace returns why the node cannot hold that many more bytes, or "".
func (in inventory) lacksSpace(n *cluster.Node, size int64) string {
	if size <= in.free(n) {
		return ""
	}
	return fmt.Sprintf("node %s has %d MiB free, and needs %d MiB: request less, or free up space and try again in a minute",
		n.Name, in.free(n)>>20, size>>20)
}

// rejects returns why the node cannot get a new replica of each volume, or "".
func (in inventory) rejects(n *cluster.Node, all ...*cluster.Volume) string {
	if why := unavailable(in.sn, n.ID); why != "" {
		return why
	}
	size := int64(0)
	for _, v := range all {
		if why := in.mismatch(n, v); why != "" {
			return "node " + n.Name + " " + why
		}
		if len(v.ReplicationSpec.Devices) == 0 && !v.Replication.StoredOn(n.ID) {
			size += v.RequestedCapacityMinBytes
		}
	}
	return in.lacksSpace(n, size)
}

// mismatch returns a clause that says why the node does not suit the volume, or "".
func (in inventory) mismatch(n *cluster.Node, v *cluster.Volume) string {
	device := v.ReplicationSpec.Devices[n.Name]
	switch holder, taken := in.devices[nodeDevice{n.ID, device}]; {
	case n.Attributes[cluster.AttributeReplication] == "":
		return "cannot replicate: " + cmp.Or(n.Attributes[cluster.AttributeReplicationObstacle], "upgrade its agent")
	case v.NodePool != "" && v.NodePool != cluster.AllNodePool && n.NodePool != v.NodePool:
		return fmt.Sprintf("is outside node pool %q", v.NodePool)
	case hasConfigured(n, v.Name):
		return "has a configured host_volume of that name"
	case device == "" && len(v.ReplicationSpec.Devices) > 0:
		return "is not in the volume's list of devices"
	case taken && holder != v.ID:
		return fmt.Sprintf("uses %s for volume %s: specify another device", device, holder.Short())
	}
	for _, c := range v.Constraints {
		if !c.Matches(n) {
			return "does not meet the constraint " + c.String()
		}
	}
	for _, c := range n.VolumeCopies() {
		sameName := c.Namespace == v.Namespace && c.Name == v.Name
		sameMinor := c.Replica && v.Replication != nil && c.Minor == v.Replication.Minor
		if old, isOld := OldCopy(in.sn, c); isOld && (sameName || sameMinor || c.ID == v.ID) {
			return fmt.Sprintf("has an old copy in the way: delete it with `cluster volume delete %s`", old.ID.Short())
		} else if sameName && c.ID != v.ID {
			return "has another volume of that name"
		}
	}
	return ""
}

// OldCopy reports whether the state has no use for a node's copy. A former replica of an existing
// volume gets an ID of its own, so that deleting it cannot be mistaken for deleting the volume.
func OldCopy(sn *state.Snapshot, c cluster.VolumeCopy) (_ cluster.VolumeCopy, isOld bool) {
	v := sn.Volume(c.ID)
	if v == nil || !c.Replica || v.NodeID == c.NodeID || v.Holder() == c.NodeID || v.Replication.StoredOn(c.NodeID) {
		return c, v == nil
	}
	c.FormerReplicaOf = c.ID
	for i := range c.ID {
		c.ID[i] ^= c.NodeID[i]
	}
	return c, true
}

// pairRejects returns why the node cannot be the peer of the primary, or "".
func pairRejects(spec *cluster.ReplicationSpec, primary, n *cluster.Node) string {
	switch same := primary.Datacenter == n.Datacenter; {
	case primary.ID == n.ID:
		return "node " + n.Name + " can hold only one replica"
	case primary.NodePool != n.NodePool:
		return "node " + n.Name + " is in another node pool than " + primary.Name
	case same && spec.SpansDatacenters():
		return "node " + n.Name + " is in the same datacenter as " + primary.Name
	case !same && !spec.SpansDatacenters():
		return "node " + n.Name + " is in another datacenter than " + primary.Name + ": request cross-datacenter replication"
	}
	return ""
}

// Misplaced returns why the volume's secondary is not where its settings require, or "".
func Misplaced(sn *state.Snapshot, v *cluster.Volume) string {
	if v.Replication == nil || v.Replication.Secondary() == nil {
		return ""
	}
	primary, secondary := sn.Node(v.Replication.Primary), sn.Node(v.Replication.Secondary().NodeID)
	if primary == nil || secondary == nil || (primary.Datacenter != secondary.Datacenter) == v.ReplicationSpec.SpansDatacenters() {
		return ""
	}
	return fmt.Sprintf("its replicas are in the datacenters %s and %s", primary.Datacenter, secondary.Datacenter)
}

// rankNodes returns all nodes, best first: those that can run the users, then the preferred ones in
// their order, then with the spread algorithm by counts, and then by free space.
func (s *Set) rankNodes(in inventory, counts balance.VolumeCounts, preferred ...cluster.ID) []*cluster.Node {
	nodes, penalty := slices.Collect(s.sn.Nodes()), map[cluster.ID]int{}
	for _, n := range nodes {
		// A local volume ties the users to one node, but their constraints still rank the others.
		for _, u := range s.users {
			if u.sources = nil; s.obstacle(u, n) != "" {
				penalty[n.ID] = 4
			}
		}
		if s.infeasible(n) != "" {
			penalty[n.ID] += 2
		}
		if s.exhausted(n) != "" {
			penalty[n.ID]++
		}
	}
	position := func(n *cluster.Node) uint { return uint(slices.Index(preferred, n.ID)) } // -1 sorts last
	load := func(*cluster.Node) float64 { return 0 }
	if slices.ContainsFunc(s.Volumes, func(v *cluster.Volume) bool { return s.sn.SpreadsVolumes(v.NodePool) }) {
		load = counts.LoadWithNew
	}
	lists.SortStable(nodes, func(a, b *cluster.Node) int {
		return cmp.Or(penalty[a.ID]-penalty[b.ID], cmp.Compare(position(a), position(b)), cmp.Compare(load(a), load(b)),
			cmp.Compare(in.free(b), in.free(a)), strings.Compare(a.Name, b.Name))
	})
	return nodes
}

// replicaNodes returns the nodes of the set's replicas, each primary before its secondary.
func (s *Set) replicaNodes() (ids []cluster.ID) {
	for _, v := range s.Volumes {
		if r := v.Replication; r != nil {
			if ids = append(ids, r.Primary); r.Secondary() != nil {
				ids = append(ids, r.Secondary().NodeID)
			}
		}
	}
	return ids
}

// ChoosePair returns the first two of the nodes that can hold a volume without a record. v.NodeID,
// unless zero, is the primary.
func ChoosePair(sn *state.Snapshot, v *cluster.Volume, nodes []*cluster.Node) (primary, secondary *cluster.Node, err error) {
	in := takeInventory(sn)
	if !v.NodeID.IsZero() {
		why := unavailable(sn, v.NodeID)
		if why == "" {
			why = in.rejects(sn.Node(v.NodeID), v)
		}
		if why != "" {
			return nil, nil, rejected("%s", why)
		}
	}
	var reasons, pairReasons []string
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool {
		why := in.rejects(n, v)
		reasons = append(reasons, why)
		return why != ""
	})
	for _, primary := range nodes {
		if !v.NodeID.IsZero() && primary.ID != v.NodeID {
			continue
		}
		pairReasons = nil
		for _, n := range nodes {
			why := pairRejects(v.ReplicationSpec, primary, n)
			if why == "" {
				return primary, n, nil
			}
			pairReasons = append(pairReasons, why)
		}
	}
	return nil, nil, rejected("replication needs two eligible nodes: %s", listReasons(append(pairReasons, reasons...)))
}

// listReasons joins the first reasons that are not empty.
func listReasons(reasons []string) string {
	reasons = slices.DeleteFunc(reasons, func(why string) bool { return why == "" })
	if more := len(reasons) - maxListedNodes; more > 0 {
		reasons = append(reasons[:maxListedNodes], fmt.Sprintf("and %d more", more))
	}
	return cmp.Or(strings.Join(reasons, "; "), "add a node")
}

// Place gives a volume its first record, and makes it pending. v.NodeID, unless zero, is the primary.
func Place(sn *state.Snapshot, v *cluster.Volume, now time.Time, newID func() cluster.ID) error {
	if v.RequestedCapacityMinBytes < minCapacity {
		return cluster.Errorf(cluster.CodeInvalid, "a replicated volume has a fixed size: specify a capacity of at least %dMiB, which is %d bytes",
			minCapacity>>20, minCapacity)
	}
	s, spec := setOf(sn, v), *v.ReplicationSpec
	// Counting only primaries makes each secondary's node the next primary's, which spreads both.
	primaries := balance.CountVolumes(sn.Volumes(cluster.AllNamespaces))
	primary, secondary, err := ChoosePair(sn, v, s.rankNodes(takeInventory(sn), primaries, append(s.replicaNodes(), spec.PreferSecondary)...))
	if err != nil {
		return err
	}
	if v.NodeID.IsZero() && primary.ID == spec.PreferSecondary {
		primary, secondary = secondary, primary
	}
	minor, err := freeMinor(sn)
	if err != nil {
		return err
	}
	// The generation follows those of an earlier record of the same volume.
	r := &cluster.Replication{Epoch: backups.Epoch(sn), Generation: sn.Index(), Minor: minor, Primary: primary.ID}
	for _, n := range []*cluster.Node{primary, secondary} {
		r.Replicas = append(r.Replicas, cluster.Replica{ID: newID(), NodeID: n.ID, Device: spec.Devices[n.Name],
			State: cluster.ReplicaNew, Since: now.UnixNano()})
	}
	spec.PreferSecondary = cluster.ID{}
	v.ReplicationSpec, v.Replication, v.State, v.NodeID, v.NodePool = &spec, r, cluster.VolumePending, primary.ID, primary.NodePool
	return nil
}

// freeMinor returns a device number that no volume and no reported old copy has. The search starts at
// the Raft index, so that a number that was just released is unlikely to be chosen.
func freeMinor(sn *state.Snapshot) (int, error) {
	used := map[int]bool{}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.Replication != nil {
			used[v.Replication.Minor] = true
		}
	}
	for n := range sn.Nodes() {
		for _, c := range n.VolumeCopies() {
			used[c.Minor] = used[c.Minor] || c.Replica
		}
	}
	for i := range uint64(cluster.MaxReplicatedVolumes) {
		if minor := int((sn.Index() + i) % cluster.MaxReplicatedVolumes); !used[minor] {
			return minor, nil
		}
	}
	return 0, rejected("the cluster has reached its limit of %d replicated volumes: delete volumes or old copies", cluster.MaxReplicatedVolumes)
}
