package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/policy/balance"
	"github.com/cluster/cluster/internal/text/bytesize"
)

// PlaceVolume chooses the node for a new volume: the one with the most free space among those that are
// ready, feasible and have no volume of that name. Per-allocation volumes of one group, such as
// data[0] and data[1], are spread over different nodes. volumes are all existing volumes.
func PlaceVolume(v *cluster.Volume, nodes []*cluster.Node, volumes []*cluster.Volume) (*cluster.Node, error) {
	return placeVolume(v, nodes, volumes, func(_, _ *cluster.Node) int { return 0 })
}

// SpreadVolume is PlaceVolume for the spread algorithm. It chooses the node with the fewest volumes for
// its memory. Nodes with a nearly full disk come last.
func SpreadVolume(v *cluster.Volume, nodes []*cluster.Node, volumes []*cluster.Volume) (*cluster.Node, error) {
	counts := balance.CountVolumes(slices.Values(volumes))
	return placeVolume(v, nodes, volumes, func(a, b *cluster.Node) int {
		return cmp.Or(cmp.Compare(diskShortage(a), diskShortage(b)), cmp.Compare(counts.LoadWithNew(a), counts.LoadWithNew(b)))
	})
}

// placeVolume ranks the nodes by compare, lowest first, before it ranks them by free space.
func placeVolume(v *cluster.Volume, nodes []*cluster.Node, volumes []*cluster.Volume, compare func(a, b *cluster.Node) int) (*cluster.Node, error) {
	taken, named, alike := map[cluster.ID]int64{}, map[cluster.ID]bool{}, map[cluster.ID]int{}
	base, numbered := cutIndex(v.Name)
	for _, other := range volumes {
		other.AddReservedBytes(taken)
		named[other.NodeID] = named[other.NodeID] || other.Name == v.Name && other.Namespace == v.Namespace && other.Share == nil
		if of, one := cutIndex(other.Name); numbered && one && of == base && other.Namespace == v.Namespace {
			alike[other.NodeID]++
		}
	}
	var best *cluster.Node
	limit, reasons := int64(0), map[string]int{}
	for _, n := range nodes {
		if !v.NodeID.IsZero() && n.ID != v.NodeID {
			continue
		}
		free := freeDiskBytes(n) - taken[n.ID]
		reason := volumeNodeRejects(v, n)
		_, configured := n.HostVolume(v.Name)
		switch {
		case reason != "":
		case named[n.ID]:
			reason = "with a volume of that name"
		case configured:
			reason = "with a configured host_volume of that name, which would take precedence"
		case free < v.RequestedCapacityMinBytes:
			reason = fmt.Sprintf("with less than %s free", bytesize.Format(v.RequestedCapacityMinBytes))
		}
		if reason != "" {
			reasons[reason]++
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(alike[best.ID], alike[n.ID]), compare(best, n), cmp.Compare(free, limit),
			strings.Compare(best.Name, n.Name), best.ID.Compare(n.ID)) > 0 {
			best, limit = n, free
		}
	}
	if best != nil {
		return best, nil
	}
	if !v.NodeID.IsZero() {
		for reason := range reasons {
			return nil, cluster.Errorf(cluster.CodeRejected, "create volume %q: the requested node is not eligible: %s", v.Name, reason)
		}
		return nil, cluster.Errorf(cluster.CodeNotFound, "create volume %q: node %s not found", v.Name, v.NodeID)
	}
	var summary []string
	for _, reason := range slices.Sorted(maps.Keys(reasons)) {
		summary = append(summary, fmt.Sprintf("%d %s", reasons[reason], reason))
	}
	if len(nodes) == 0 {
		return nil, cluster.Errorf(cluster.CodeRejected, "create volume %q: the cluster has no nodes", v.Name)
	}
	plural := "s"
	if len(nodes) == 1 {
		plural = ""
	}
	return nil, cluster.Errorf(cluster.CodeRejected, "create volume %q: no eligible node (%d node%s: %s)", v.Name, len(nodes), plural, strings.Join(summary, ", "))
}

// cutIndex returns the name of a volume without its allocation index, and whether it had one.
func cutIndex(name string) (base string, numbered bool) {
	base, _, numbered = strings.Cut(name, "[")
	return base, numbered
}

// volumeNodeRejects returns why the node is infeasible for the volume, regardless of capacity, or
// "".
func volumeNodeRejects(v *cluster.Volume, n *cluster.Node) string {
	switch {
	case n.Status != cluster.NodeStatusReady:
		return n.Status
	case n.DiskFailure != nil:
		return "with a failed disk"
	case !n.Ready():
		return "ineligible for scheduling"
	case v.NodePool != "" && v.NodePool != cluster.AllNodePool && n.NodePool != v.NodePool:
		return fmt.Sprintf("outside node pool %q", v.NodePool)
	case n.Attributes[cluster.AttributeDynamicVolumes] == "":
		return "on an older version that cannot create volumes"
	}
	for _, c := range v.Constraints {
		if !c.Matches(n) {
			return "constraint " + c.String()
		}
	}
	return ""
}

// freeDiskBytes returns the free space on the node's disk when its agent started.
func freeDiskBytes(n *cluster.Node) int64 {
	if free, err := strconv.ParseInt(n.Attributes["unique.storage.bytesfree"], 10, 64); err == nil {
		return free
	}
	return int64(n.NodeResources.Disk.DiskMB) << 20
}

// diskShortage judges the free space that the node had when its agent started.
func diskShortage(n *cluster.Node) hosthealth.Level {
	total, _ := strconv.ParseUint(n.Attributes["unique.storage.bytestotal"], 10, 64) // 0 counts as enough
	return hosthealth.DiskSpace(uint64(max(0, freeDiskBytes(n))), total, false)
}
