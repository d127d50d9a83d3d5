// This file implements the node list, and the bars that compare used with reserved resources.

package ui

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

type nodeListPage struct {
	Nodes      []nodeRow
	All        int // before filtering
	Ready      int
	Find       string
	Here       string // the URL that the script polls for new usage
	Prev, Next string // URLs of the adjacent pages, or ""
}

type nodeRow struct {
	ID        cluster.ID
	Name      string
	Address   string
	Place     string // its datacenter and pool, if the nodes differ in them
	Version   string
	State     string
	Condition cluster.Condition
	Allocs    int // negative if unknown
	Load      nodeLoad
}

// nodeLoad is a node's usage beside its reservations.
type nodeLoad struct{ CPU, Memory, Disk loadBar }

// loadBar shows the used and the reserved part of a resource.
type loadBar struct {
	Used, Reserved         int    // percent of the capacity
	UsedText, ReservedText string // "" if unknown
	Capacity               string // "" if unknown
}

// newLoadBar returns a bar. used and reserved are negative if they are unknown.
func newLoadBar(used, reserved, capacity int, format func(int) string) loadBar {
	bar := loadBar{Capacity: format(capacity)}
	if used >= 0 {
		bar.Used, bar.UsedText = newUsageBar(used, capacity, "").Percent, format(used)
	}
	if reserved >= 0 {
		bar.Reserved, bar.ReservedText = newUsageBar(reserved, capacity, "").Percent, format(reserved)
	}
	return bar
}

// newNodeLoad returns a node's bars. load and stats are nil if they are unknown.
func newNodeLoad(has *cluster.NodeResources, system *cluster.NodeReserved, load *api.NodeLoad, stats *cluster.HostStats) (bars nodeLoad) {
	if has == nil {
		return bars
	}
	capacity := cluster.Capacity{CPU: has.Cpu.CpuShares, MemoryMB: has.Memory.MemoryMB}
	if system != nil {
		capacity = capacity.Minus(cluster.Capacity{CPU: system.Cpu.CpuShares, MemoryMB: system.Memory.MemoryMB})
	}
	used, reserved := cluster.Capacity{CPU: -1, MemoryMB: -1}, cluster.Capacity{CPU: -1, MemoryMB: -1}
	if load != nil {
		reserved = cluster.Capacity{CPU: load.CPU, MemoryMB: load.MemoryMB}
	}
	if stats != nil {
		used = cluster.Capacity{CPU: int(stats.CPUTicksConsumed), MemoryMB: int(stats.Memory.Used >> 20)}
		if disk := stats.AllocDirStats; disk != nil {
			bars.Disk = newLoadBar(int(disk.Used>>20), -1, int((disk.Used+disk.Available)>>20), megabytes)
		}
	}
	bars.CPU = newLoadBar(used.CPU, reserved.CPU, capacity.CPU, megahertz)
	bars.Memory = newLoadBar(used.MemoryMB, reserved.MemoryMB, capacity.MemoryMB, megabytes)
	return bars
}

const (
	nodesPerPage = 50
	// usageTimeout is how long a refresh of a page waits for the current usage of nodes.
	usageTimeout = 1500 * time.Millisecond
)

// nodeStats returns a node's current usage, or nil if the node does not respond before ctx is done.
func (pr *pageRequest) nodeStats(ctx context.Context, id cluster.ID, status string) *cluster.HostStats {
	if status != cluster.NodeStatusReady {
		return nil
	}
	stats, _ := pr.NodeStats(ctx, id)
	return stats
}

// nodeLoads returns a function that gives a node's reservations, or nil if the user may not read
// jobs.
func (pr *pageRequest) nodeLoads(ctx context.Context) func(cluster.ID) *api.NodeLoad {
	loads, _, err := pr.NodeLoads(ctx, 1, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	known := err == nil
	if known && len(loads) == 0 {
		known, _ = pr.May(ctx, api.ReadJob, cluster.AllNamespaces, "")
	}
	return func(id cluster.ID) *api.NodeLoad {
		if !known {
			return nil
		}
		if i := slices.IndexFunc(loads, func(l api.NodeLoad) bool { return l.NodeID == id }); i >= 0 {
			return &loads[i]
		}
		return &api.NodeLoad{}
	}
}

func showNodes(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	nodes, meta, err := v.Nodes(ctx, withParams(api.Query{Stale: true}, "resources", "true"))
	if err != nil {
		return err
	}
	p := nodeListPage{All: len(nodes), Find: v.filterText(), Here: v.URL.RequestURI()}
	var datacenters, pools bool // the nodes differ in them
	var shown []*api.NodeListStub
	for i := range nodes {
		n := &nodes[i]
		datacenters, pools = datacenters || n.Datacenter != nodes[0].Datacenter, pools || n.NodePool != nodes[0].NodePool
		state, condition := nodeState(n)
		if condition == cluster.ConditionHealthy {
			p.Ready++
		}
		if hasText(p.Find, n.Name, n.ID.String(), n.Address, n.Datacenter, n.NodePool, n.NodeClass, n.Version, state) {
			shown = append(shown, n)
		}
	}
	rank := func(n *api.NodeListStub) int {
		_, condition := nodeState(n)
		return slices.Index([]cluster.Condition{cluster.ConditionUnhealthy, cluster.ConditionChanging, cluster.ConditionHealthy}, condition)
	}
	lists.Sort(shown, func(a, b *api.NodeListStub) int {
		return cmp.Or(rank(a)-rank(b), strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID))
	})
	shown, p.Prev, p.Next = paginate(shown, nodesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)

	loadOf := v.nodeLoads(ctx)
	statsCtx, done := v.withUsageTimeout(ctx)
	p.Nodes = make([]nodeRow, len(shown))
	var requests sync.WaitGroup // all at once, so that silent nodes do not delay the others
	for i, n := range shown {
		row, load := &p.Nodes[i], loadOf(n.ID)
		*row = nodeRow{ID: n.ID, Name: n.Name, Address: n.Address, Version: n.Version, Allocs: -1}
		row.State, row.Condition = nodeState(n)
		if load != nil {
			row.Allocs = load.Instances
		}
		var place []string
		if datacenters {
			place = append(place, n.Datacenter)
		}
		if pools {
			place = append(place, "pool "+n.NodePool)
		}
		row.Place = strings.Join(place, ", ")
		requests.Go(func() {
			row.Load = newNodeLoad(n.NodeResources, n.ReservedResources, load, v.nodeStats(statsCtx, n.ID, n.Status))
		})
	}
	requests.Wait()
	done()
	return v.render("nodes", pageInfo{title: "Nodes", section: "nodes", topics: []string{api.TopicNode, api.TopicAllocation}, index: meta.Index}, p)
}
