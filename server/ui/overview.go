// This file implements the home page.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// overviewPage is the home page, with the cluster's health, its issues and its applications.
type overviewPage struct {
	Condition    cluster.Condition
	Headline     string
	Impact       *impactSummary // nil without a leader, or if the user may not read nodes
	Issues       []issue        // severe ones first
	More         []issue        // further issues, which are collapsed
	Unlisted     int            // issues beyond those
	Hidden       int            // problems that the user may not read
	Notes        []issue        // recommendations
	NodesVisible bool           // the user may read nodes, not only jobs
	JobsHidden   bool           // there are jobs, but the user may not read their status
	Nodes        []nodeCard
	MoreNodes    int
	Ready        int // ready and eligible nodes
	AllNodes     int
	Servers      []serverCard
	Applications applicationList
	MayDeploy    bool
	Events       []eventRow

	restricted bool // the user is denied the node list
}

// nodeCard is a node on the overview.
type nodeCard struct {
	ID        cluster.ID
	Name      string
	State     string // a short status
	Condition cluster.Condition
	CPU       usageBar
	Memory    usageBar
	Jobs      []jobOnNode
	More      int // jobs that are not listed
	Allocs    int
}

// jobOnNode counts a job's allocations on a node.
type jobOnNode struct {
	Namespace, ID string
	DisplayName   string // "" outside a project
	Running       int
	Starting      int // pending
	Unknown       int // on a node that is down
}

// serverCard is a server on the overview.
type serverCard struct {
	Name, Address string
	State         string
	Condition     cluster.Condition
	Leader        bool
}

const (
	maxNodes       = 60
	maxJobsPerNode = 6
)

func showCluster(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	var view *api.ClusterView
	var nodes []api.NodeListStub
	var loads []api.NodeLoad
	var jobs []api.JobCondition
	var problems *api.ProblemList
	var access *api.Access
	var backup *api.KeptBackup
	var events []eventRow
	var impact *impactSummary
	var applications applicationList
	var mayDeploy bool
	var meta api.Meta
	var viewErr, nodesErr, jobsErr, problemsErr, applicationsErr error
	everywhere := api.Query{Stale: true, Namespace: cluster.AllNamespaces}
	var wg sync.WaitGroup
	wg.Go(func() {
		if view, viewErr = v.ClusterView(ctx); viewErr == nil && !view.Leader.IsZero() {
			impact = v.embeddedSummary(ctx)
		}
	})
	wg.Go(func() { nodes, _, nodesErr = v.Nodes(ctx, withParams(everywhere, "resources", "true")) })
	wg.Go(func() {
		loads, _, _ = v.NodeLoads(ctx, maxJobsPerNode+1, everywhere) // optional
	})
	wg.Go(func() {
		q := everywhere
		q.Filter = `ParentID == ""`
		jobs, meta, jobsErr = v.JobConditions(ctx, q)
	})
	wg.Go(func() { problems, problemsErr = v.Problems(ctx, api.Query{Stale: true}) })
	wg.Go(func() { access, _ = v.Access(ctx) })     // older servers lack this route
	wg.Go(func() { backup, _ = v.KeptBackup(ctx) }) // likewise
	wg.Go(func() { applications, applicationsErr = v.applications(ctx, false) })
	wg.Go(func() { mayDeploy, _ = v.May(ctx, api.SubmitJob, cluster.AllNamespaces, "") })
	wg.Go(func() { events = v.recentEvents(ctx, "", 12) })
	wg.Wait()
	if viewErr != nil && jobsErr != nil {
		return cmp.Or(jobsErr, viewErr)
	}

	p := overviewPage{NodesVisible: viewErr == nil && nodesErr == nil, Events: events, restricted: cluster.CodeOf(nodesErr) == cluster.CodeForbidden}
	if viewErr == nil {
		p.addServers(view)
	}
	if p.NodesVisible {
		p.Impact = impact
	}
	p.addNodes(nodes, loads)
	p.addProblems(problems, problemsErr, nodes)
	p.Applications, p.MayDeploy = applications, mayDeploy
	p.nameServices(jobs)
	if access != nil && !access.Closed {
		p.Notes = append(p.Notes, issue{Title: "Authentication is not required", Text: "Every local user and task on a cluster node has nearly full access to the API. To require authentication:", Command: "cluster access close"})
	}
	if backup != nil && backup.Needed {
		p.Notes = append(p.Notes, issue{Title: "The cluster state is not backed up", Text: "No snapshot has been saved. To save one to a file:", Command: "cluster operator snapshot save FILE"})
	}
	p.summarize()
	if cluster.CodeOf(jobsErr) == cluster.CodeForbidden || cluster.CodeOf(applicationsErr) == cluster.CodeForbidden || len(jobs) == 0 && v.hasJobs(ctx) {
		p.markJobsHidden()
	}
	topics := []string{api.TopicJob, api.TopicAllocation, api.TopicDeployment, api.TopicNode}
	return v.render("cluster", pageInfo{title: "Applications", section: "applications", topics: topics, index: meta.Index}, p)
}

// nameServices gives the jobs of projects their names there, on the nodes' cards and in the events.
func (p *overviewPage) nameServices(jobs []api.JobCondition) {
	names := map[cluster.JobKey]string{}
	for _, j := range jobs {
		if j.DisplayName != "" {
			names[cluster.JobKey{Namespace: j.Namespace, ID: j.ID}] = j.DisplayName
		}
	}
	for _, card := range p.Nodes {
		for i, j := range card.Jobs {
			card.Jobs[i].DisplayName = names[cluster.JobKey{Namespace: j.Namespace, ID: j.ID}]
		}
	}
	for _, e := range p.Events { // a removed job is only there
		if e.service != "" {
			names[e.job] = e.service
		}
	}
	for i := range p.Events {
		if e := &p.Events[i]; names[e.job] != "" {
			e.Subject = strings.Replace(e.Subject, "job "+e.job.ID, "service "+names[e.job], 1)
			e.Subject = strings.Replace(e.Subject, " "+e.job.ID, " "+names[e.job], 1)
		}
	}
}

// withParams replaces the query's route-specific parameters with alternating names and values.
func withParams(q api.Query, pairs ...string) api.Query {
	q.Params = map[string][]string{}
	for i := 0; i+1 < len(pairs); i += 2 {
		q.Params[pairs[i]] = []string{pairs[i+1]}
	}
	return q
}

// markJobsHidden withdraws a healthy headline, because the jobs' status is unknown.
func (p *overviewPage) markJobsHidden() {
	p.JobsHidden = true
	if len(p.Issues)+p.Hidden == 0 {
		p.Condition, p.Headline = cluster.ConditionChanging, "Only node status is visible"
	}
}

// hasJobs reports whether the user can list any job. A node's operator can list jobs but not read
// them.
func (pr *pageRequest) hasJobs(ctx context.Context) bool {
	some, _, _ := pr.Jobs(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces, PerPage: 1})
	return len(some) > 0
}

func (p *overviewPage) addServers(view *api.ClusterView) {
	voters := view.Voters()
	for i := range view.Servers {
		s := &view.Servers[i]
		if s.Status == "left" {
			continue
		}
		card := serverCard{Name: cmp.Or(s.Name, s.ID.Short()), Address: s.Address, State: "follower", Condition: cluster.ConditionHealthy, Leader: s.ID == view.Leader}
		switch {
		case s.Copy == nil:
			card.State, card.Condition = "unreachable", cluster.ConditionUnhealthy
		case card.Leader:
			card.State = "leader"
		case !voters[s.ID]:
			card.State, card.Condition = "not yet a voter", cluster.ConditionChanging
		}
		p.Servers = append(p.Servers, card)
	}
	if lines, healthy := view.Diagnose(); !healthy { // this agent knows more than the problem list, which needs a server
		p.Issues = append(p.Issues, issue{Code: api.ProblemNoLeader, Title: "No cluster leader: allocations keep running, but no changes are possible", Text: strings.Join(lines, " "), Severe: true})
	}
	for _, line := range view.Problems() {
		p.Issues = append(p.Issues, issue{Title: "Cluster configuration issue", Text: line})
	}
}

// nodeState returns a node's status label and condition.
func nodeState(n *api.NodeListStub) (string, cluster.Condition) {
	switch {
	case n.Status == cluster.NodeStatusDown, n.Status == cluster.NodeStatusDisconnected:
		return "unreachable", cluster.ConditionUnhealthy
	case n.Status == cluster.NodeStatusInitializing:
		return "initializing", cluster.ConditionChanging
	case n.Drain:
		return "draining", cluster.ConditionChanging
	case n.SchedulingEligibility == cluster.NodeIneligible:
		return "ineligible", cluster.ConditionChanging
	case n.Impediment != "":
		return "unschedulable", cluster.ConditionUnhealthy
	}
	return "ready", cluster.ConditionHealthy
}

func (p *overviewPage) addNodes(nodes []api.NodeListStub, loads []api.NodeLoad) {
	held := make(map[cluster.ID]*api.NodeLoad, len(loads))
	for i := range loads {
		held[loads[i].NodeID] = &loads[i]
	}
	p.AllNodes = len(nodes)
	for i := range nodes {
		n := &nodes[i]
		card := newNodeCard(n, held[n.ID])
		if card.Condition == cluster.ConditionHealthy {
			p.Ready++
		}
		p.Nodes = append(p.Nodes, card)
	}
	p.addHostWarnings(nodes)
	rank := map[cluster.Condition]int{cluster.ConditionUnhealthy: 0, cluster.ConditionChanging: 1, cluster.ConditionHealthy: 2}
	lists.SortStable(p.Nodes, func(a, b nodeCard) int {
		worse := 0
		if len(p.Nodes) > maxNodes { // otherwise keep a stable order
			worse = rank[a.Condition] - rank[b.Condition]
		}
		return cmp.Or(worse, strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID))
	})
	if len(p.Nodes) > maxNodes {
		p.Nodes, p.MoreNodes = p.Nodes[:maxNodes], len(p.Nodes)-maxNodes
	}
}

// addHostWarnings lists each missing cgroup controller once.
func (p *overviewPage) addHostWarnings(nodes []api.NodeListStub) {
	lacking := map[string][]string{}
	for _, n := range nodes {
		if n.Status != cluster.NodeStatusReady {
			continue
		}
		for _, controller := range n.MissingCgroups {
			lacking[controller] = append(lacking[controller], n.Name)
		}
	}
	for _, controller := range slices.Sorted(maps.Keys(lacking)) {
		where := "node " + lacking[controller][0]
		if count := len(lacking[controller]); count > 1 {
			where = fmt.Sprintf("%d nodes, such as %s", count, lacking[controller][0])
		}
		p.Notes = append(p.Notes, issue{Title: "Resource limits are not fully enforced", Text: "On " + where + ", " + cluster.MissingCgroupWarning(controller) + "."})
	}
}

// newNodeCard returns a node's card. load may be nil.
func newNodeCard(n *api.NodeListStub, load *api.NodeLoad) nodeCard {
	card := nodeCard{ID: n.ID, Name: n.Name}
	card.State, card.Condition = nodeState(n)
	if load == nil {
		load = &api.NodeLoad{}
	}
	card.Allocs, card.More = load.Instances, load.MoreJobs
	for _, j := range load.Jobs {
		job := jobOnNode{Namespace: j.Namespace, ID: j.JobID, Running: j.Running, Starting: j.Instances - j.Running}
		if n.Status == cluster.NodeStatusDown || n.Status == cluster.NodeStatusDisconnected {
			job.Running, job.Starting, job.Unknown = 0, 0, j.Instances
		}
		card.Jobs = append(card.Jobs, job)
	}
	if len(card.Jobs) > maxJobsPerNode && card.More > 0 {
		card.Jobs, card.More = card.Jobs[:maxJobsPerNode], card.More+len(card.Jobs)-maxJobsPerNode
	}
	if n.NodeResources != nil {
		has := cluster.Capacity{CPU: n.NodeResources.Cpu.CpuShares, MemoryMB: n.NodeResources.Memory.MemoryMB}
		if r := n.ReservedResources; r != nil {
			has = has.Minus(cluster.Capacity{CPU: r.Cpu.CpuShares, MemoryMB: r.Memory.MemoryMB})
		}
		card.CPU = newUsageBar(load.CPU, has.CPU, fmt.Sprintf("%s of %s reserved", megahertz(load.CPU), megahertz(has.CPU)))
		card.Memory = newUsageBar(load.MemoryMB, has.MemoryMB, fmt.Sprintf("%s of %s reserved", megabytes(load.MemoryMB), megabytes(has.MemoryMB)))
	}
	return card
}
