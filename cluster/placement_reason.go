// This file defines why the scheduler rejects a node.

package cluster

import (
	"maps"
	"slices"
)

// PlacementCode classifies a [PlacementReason]. The values are stored, so they never change.
type PlacementCode string

// Placement codes, each with the fields of [PlacementReason] that it sets. A new code must set Detail
// to its whole text, which versions that lack the code display.
const (
	PlacementOther            PlacementCode = "other"             // Detail
	PlacementConstraint       PlacementCode = "constraint"        // Detail, Attribute
	PlacementDistinctHosts    PlacementCode = "distinct_hosts"    // none
	PlacementDistinctProperty PlacementCode = "distinct_property" // Detail, Attribute
	PlacementDriverMissing    PlacementCode = "driver_missing"    // none
	PlacementOption           PlacementCode = "option"            // Task, Option, Detail, Remedy
	PlacementHostAccess       PlacementCode = "host_access"       // Detail, Remedy
	PlacementNoBridge         PlacementCode = "no_bridge"         // none
	PlacementNoHostNetwork    PlacementCode = "no_host_network"   // Network
	PlacementNoHostIP         PlacementCode = "no_host_ip"        // Address
	PlacementVolumeMissing    PlacementCode = "volume_missing"    // Volume
	PlacementVolumeDeleted    PlacementCode = "volume_deleted"    // Volume, which held data
	PlacementVolumePending    PlacementCode = "volume_pending"    // Volume
	PlacementVolumeInUse      PlacementCode = "volume_in_use"     // Volume; Holder if of another group
	PlacementVolumeElsewhere  PlacementCode = "volume_elsewhere"  // Volume, Node, NodeState
	PlacementVolumeClaimed    PlacementCode = "volume_claimed"    // Volume, Node, NodeState
	PlacementShareInUse       PlacementCode = "share_in_use"      // Detail, Remedy, Volume
	PlacementShareClaimed     PlacementCode = "share_claimed"     // Detail, Remedy, Volume, Node, NodeState
	PlacementExhausted        PlacementCode = "exhausted"         // Detail: the resource, such as "cpu"
	PlacementPortInUse        PlacementCode = "port_in_use"       // Port, PortLabel; Holder, HolderJob if known
	PlacementNoDynamicPort    PlacementCode = "no_dynamic_port"   // none
)

// PlacementReason is why an allocation cannot be placed on a node.
type PlacementReason struct {
	Code      PlacementCode
	Detail    string         `json:",omitempty"` // for display
	Remedy    string         `json:",omitempty"` // for display
	Attribute string         `json:",omitempty"` // of a constraint, such as "${attr.kernel.name}"
	Task      string         `json:",omitempty"`
	Option    string         `json:",omitempty"`
	Network   string         `json:",omitempty"`
	Address   string         `json:",omitempty"`
	Volume    string         `json:",omitempty"`
	Node      string         `json:",omitempty"` // the name of the volume's node
	NodeState Unavailability `json:",omitempty"`
	Port      int            `json:",omitempty"`
	PortLabel string         `json:",omitempty"`
	Holder    string         `json:",omitempty"` // the user of the port or volume, for display
	HolderJob string         `json:",omitempty"` // the ID of the job that uses the port
}

// Unavailability is why a node accepts no allocations: a node status other than ready, or one of the
// constants. It is "" for an available node.
type Unavailability string

// The values of [Unavailability] that are not a node status.
const (
	UnavailableDraining   Unavailability = "draining"
	UnavailableIneligible Unavailability = "ineligible"
	UnavailableRemoved    Unavailability = "removed"
	UnavailableVolumeGone Unavailability = "volume_gone" // the node no longer offers a claimed volume
	UnavailableDiskFailed Unavailability = "disk_failed" // the disk of the node, or of the volume, has failed
	// UnavailableUnreachable is a ready node that gossip reports dead. Only the scheduler knows it.
	UnavailableUnreachable Unavailability = "unreachable"
)

// Unavailability returns why the node accepts no allocations, or "" if it does.
func (n *Node) Unavailability() Unavailability {
	switch {
	case n.Status != NodeStatusReady:
		return Unavailability(n.Status)
	case n.DiskFailure != nil:
		return UnavailableDiskFailed
	case n.DrainStrategy != nil:
		return UnavailableDraining
	case !n.Ready():
		return UnavailableIneligible
	}
	return ""
}

// Rejection is a reason with the number of nodes that it applies to.
type Rejection struct {
	PlacementReason
	Nodes int
}

// Filtered returns why nodes were infeasible, in key order. It accepts metrics of any release.
func (m AllocMetric) Filtered() []Rejection {
	return m.rejections(m.ConstraintFiltered, decodeFilterKey)
}

// Exhausted returns what feasible nodes lacked, in key order. It accepts metrics of any release.
func (m AllocMetric) Exhausted() []Rejection {
	return m.rejections(m.DimensionExhausted, func(key string) PlacementReason {
		return decodeDimensionKey(key, m.PortHolders[key])
	})
}

func (m AllocMetric) rejections(counts map[string]int, decode func(key string) PlacementReason) (all []Rejection) {
	for _, key := range slices.Sorted(maps.Keys(counts)) {
		reason, typed := m.PlacementReasons[key]
		if !typed {
			reason = decode(key)
		}
		all = append(all, Rejection{reason, counts[key]})
	}
	return all
}

// volumeCause classifies a reason about a volume. It returns "" for other reasons, and if the volume
// is on another available node, because a different reason then applies to that node.
func (r PlacementReason) volumeCause() CauseCode {
	switch r.Code {
	case PlacementVolumeInUse, PlacementShareInUse:
		return CauseVolumeTaken
	case PlacementShareClaimed:
		return CauseWaitsForNode
	case PlacementVolumeMissing, PlacementVolumeDeleted, PlacementVolumePending:
		return CauseVolumeMissing
	case PlacementVolumeElsewhere, PlacementVolumeClaimed:
		return when(r.NodeState != "", CauseWaitsForNode)
	}
	return ""
}
