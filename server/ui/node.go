// This file implements the node page and its actions.

package ui

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// nodePage is the page of one node.
type nodePage struct {
	nodeCard
	Address   string
	Version   string
	System    string
	Pool      string
	Error     string
	Drivers   []driverRow
	Load      nodeLoad
	History   *historySection
	Running   []allocRow
	MoreRuns  int
	Impact    *nodeImpact // nil if the node is down, or there is no leader
	Events    []cluster.NodeEvent
	Eligible  bool
	Drain     *cluster.DrainStrategy // nil if it is not draining
	Drained   bool                   // the last drain completed, and the node is still ineligible
	Left      []migrationRow         // by that drain
	Stay      int                    // allocations that cannot be placed elsewhere
	Reason    string                 // the message of the last drain
	Notice    string
	MayChange bool

	RebootRequired bool
	Maintenance    *api.Maintenance // nil unless it is in maintenance, which hides the drain
	EndCommand     string           // ends the maintenance
}

type driverRow struct {
	Name    string
	Healthy bool
	Text    string
}

// nodeID parses the node ID in the path.
func (pr *pageRequest) nodeID() (cluster.ID, error) {
	id, err := cluster.ParseID(pr.PathValue("node"))
	if err != nil {
		return id, cluster.Errorf(cluster.CodeNotFound, "The URL does not contain a valid node ID.")
	}
	return id, nil
}

func showNode(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	id, err := v.nodeID()
	if err != nil {
		return err
	}
	node, meta, err := v.Node(ctx, id, api.Query{Stale: true})
	if err != nil {
		return err
	}
	var allocs []api.AllocListStub
	p := nodePage{Address: node.Address(), Version: node.Version(), Pool: node.NodePool, Error: node.Impediment, Events: node.Events, Eligible: node.SchedulingEligibility == cluster.NodeEligible,
		Drain: node.DrainStrategy, Notice: actionNotices[v.URL.Query().Get("done")]}
	if last := node.LastDrain; last != nil && !p.Eligible {
		p.Drained = last.Status == cluster.DrainStatusComplete
		p.Reason = last.Meta["message"]
	}
	p.RebootRequired = node.Attributes[cluster.AttributeRebootRequired] != ""
	if !p.Eligible {
		v.addMaintenance(ctx, &p, node)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		q := withParams(api.Query{Stale: true, Namespace: cluster.AllNamespaces}, "resources", "true", "task_states", "false", "node_id", id.String())
		all, _, _ := v.Allocations(ctx, q)
		if node.LastDrain != nil && (p.Drain != nil || p.Drained) {
			p.Left = v.migrations(ctx, node.LastDrain.StartedAt, all)
		}
		allocs = slices.DeleteFunc(all, func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() })
		if p.Drain != nil && slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return a.DesiredStatus == cluster.DesiredRun }) {
			moves, _ := v.PreviewDrain(ctx, id) // optional
			for _, move := range moves {
				if move.Stays {
					p.Stay++
				}
			}
		}
	})
	var stats *cluster.HostStats
	wg.Go(func() {
		ctx, cancel := v.withUsageTimeout(ctx)
		defer cancel()
		stats = v.nodeStats(ctx, id, node.Status)
	})
	if node.Status == cluster.NodeStatusReady && meta.KnownLeader {
		wg.Go(func() { p.Impact = v.embeddedImpact(ctx, id) })
	}
	wg.Go(func() { p.MayChange, _ = v.May(ctx, api.WriteNode, "", "") })
	wg.Wait()
	load := api.NodeLoad{Instances: len(allocs)}
	for i := range allocs {
		p.Running = append(p.Running, newAllocRow(&allocs[i]))
		if r := allocs[i].AllocatedResources; r != nil {
			for _, t := range r.Tasks {
				load.CPU, load.MemoryMB = load.CPU+t.Cpu.CpuShares, load.MemoryMB+t.Memory.MemoryMB
			}
		}
	}
	p.Load = newNodeLoad(&node.NodeResources, &node.ReservedResources, &load, stats)
	p.History = v.embeddedHistory(ctx, v.nodeSubject(node, &load))
	lists.Sort(p.Running, func(a, b allocRow) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
	if n := len(p.Running); n > 2*maxAllocs {
		p.Running, p.MoreRuns = p.Running[:2*maxAllocs], n-2*maxAllocs
	}
	p.nodeCard = newNodeCard(&api.NodeListStub{ID: node.ID, Name: node.Name, Status: node.Status, Drain: node.DrainStrategy != nil, SchedulingEligibility: node.SchedulingEligibility,
		Impediment: node.Impediment, NodeResources: &node.NodeResources, ReservedResources: &node.ReservedResources}, &load)
	p.System = strings.TrimSpace(node.Attributes["os.name"] + " " + node.Attributes["os.version"])
	for name, d := range node.Drivers {
		if d.Detected {
			p.Drivers = append(p.Drivers, driverRow{Name: name, Healthy: d.Healthy, Text: d.HealthDescription})
		}
	}
	sort.Slice(p.Drivers, func(i, j int) bool { return p.Drivers[i].Name < p.Drivers[j].Name })
	return v.render("node", pageInfo{title: node.Name, section: "nodes", topics: []string{api.TopicNode + ":" + id.String(), api.TopicAllocation}, index: meta.Index}, p)
}

// addMaintenance leaves the page as it is if the records cannot be read, as on older servers.
func (pr *pageRequest) addMaintenance(ctx context.Context, p *nodePage, node *cluster.Node) {
	status, _, err := pr.Maintenance(ctx, api.Query{Stale: true})
	if err != nil || status.Of(node.ID) == nil {
		return
	}
	p.Maintenance, p.EndCommand = status.Of(node.ID), "cluster node maintain -end "+cluster.ShellWord(node.Name)
	p.Drain, p.Drained = nil, false
}

// changeNode sets a node's eligibility, or starts or cancels its drain.
func changeNode(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	id, err := v.nodeID()
	if err != nil {
		return err
	}
	done := ""
	if v.PostFormValue("do") != "" {
		done, err = v.drain(ctx, id)
	} else {
		eligible := v.PostFormValue("eligible") == "true"
		done = map[bool]string{true: "eligible", false: "ineligible"}[eligible]
		_, err = v.SetNodeEligibility(ctx, id, eligible)
	}
	if err != nil {
		return err
	}
	return v.redirect(api.NodePage(id) + "?done=" + done)
}
