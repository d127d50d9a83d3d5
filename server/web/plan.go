// This file implements the job plan route.

package web

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

// planJob reports what registering the job would do, or for a periodic or parameterized job, what a
// launch would do. An invalid job is an error, as in a registration. Unsupported features that
// would fail a registration are only warnings, because the rest of the plan is still useful.
func (h *apiHandler) planJob(r *request) (writeResult, error) {
	var req api.JobPlanRequest
	if err := r.decodeUpTo(maxRegistration, "job", &req); err != nil {
		return writeResult{}, err
	}
	job, err := h.decodePlannedJob(r, req.Job, req.Namespace, req.Region)
	if err != nil {
		return writeResult{}, err
	}
	if err := h.Core.Barrier(r.Context()); err != nil {
		return writeResult{}, err
	}
	snapshot := h.Core.Snapshot()
	var optIns cluster.Problems
	if r.run != nil && req.Colocate == nil {
		optIns, r.run = h.runGuard(r, snapshot).MissingOptIns(job)
	}
	kept, err := h.admitPlannedJob(r, snapshot, job, req.Job, r.arg)
	if err != nil {
		return writeResult{}, err
	}
	if req.Colocate != nil {
		return h.planColocation(r, snapshot, job, req.Colocate)
	}
	now := time.Now()
	p := h.previewJob(snapshot, job, now)
	response := p.response(now)
	response.Annotations.PreemptedAllocs = preemptedAllocs(r, snapshot, &p.preview.Plan)
	if req.Diff {
		response.Diff = p.diff
	}
	refused, _ := job.CheckSupported()
	taskProblems := h.checkTasks(snapshot, job)
	refused = slices.Concat(optIns, refused, taskProblems.Wrong, taskProblems.Later)
	response.Refused = len(refused)
	var variableWarnings cluster.Problems
	if len(optIns) == 0 { // otherwise the templates could read the variables of another job
		response.Variables, variableWarnings = h.planVariables(r, snapshot, job)
	}
	problems := distinctProblems(cluster.Refusal(refused), job.Warnings(), kept, taskProblems.Odd, variableWarnings, joblint.EmptyPool(snapshot, job), pausedBrokerWarning(snapshot), cluster.UnknownFields(req.Job))
	response.Warnings = problems.Lines()
	problems = slices.DeleteFunc(problems, func(p cluster.Problem) bool { return p == cluster.Problem{Text: cluster.RefusalNote} })
	response.Problems = problems[:min(len(problems), api.MaxPlanProblems)]
	return writeResult{response, snapshot.Index()}, nil
}

// decodePlannedJob returns a job of a plan request, if the caller may submit it.
func (h *apiHandler) decodePlannedJob(r *request, text json.RawMessage, namespace, region string) (*cluster.Job, error) {
	job, err := decodeJob(text)
	if err != nil {
		return nil, err
	}
	if err := r.resolveJobScope(job, namespace, region); err != nil {
		return nil, err
	}
	return job, h.requireCapability(r, api.SubmitJob, acl.Resource{Namespace: job.Namespace, Job: job.ID})
}

// admitPlannedJob completes and checks a job as a registration under the ID would. It returns warnings
// about the autoscaled counts that it keeps.
func (h *apiHandler) admitPlannedJob(r *request, sn *state.Snapshot, job *cluster.Job, text json.RawMessage, id string) (cluster.Problems, error) {
	applyDefaultPool(sn, job, text)
	job.KeepLaunch(sn.Job(job.Namespace, job.ID))
	kept, _ := preserveAutoscaledCounts(sn, job, sn.Job(job.Namespace, job.ID))
	if err := checkJob(job); err != nil {
		return nil, err
	}
	if id != job.ID {
		return nil, jobIDMismatch(id, job)
	}
	if err := sn.Admits(job); err != nil {
		return nil, admissionError(sn, job, err)
	}
	return kept, cmp.Or(h.checkGatedFeature(job), checkUnlimitedMemory(sn, job), checkNodePorts(sn, job), h.admitHostAccess(r, sn, job),
		h.admitRoutes(r, sn, routes.OfJob(job)))
}

// previewJob runs the scheduler for the job.
func (h *apiHandler) previewJob(sn *state.Snapshot, job *cluster.Job, now time.Time) jobPlan {
	p := newJobPlan(sn, job)
	eval := p.job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, now)
	p.preview = h.Keeper.Preview(sn, p.job, &eval)
	return p
}

// jobPlan is the dry run of a job that is not registered.
type jobPlan struct {
	snapshot *state.Snapshot
	old      *cluster.Job // nil for a new job
	job      *cluster.Job // the version that would be registered
	diff     *cluster.JobDiff
	preview  scheduler.Preview
}

func newJobPlan(snapshot *state.Snapshot, job *cluster.Job) jobPlan {
	p := jobPlan{snapshot: snapshot, old: snapshot.Job(job.Namespace, job.ID)}
	p.diff = cluster.Diff(p.old, job, true)
	if p.diff.Type == cluster.DiffNone {
		p.job = p.old
		return p
	}
	p.job = job.Spec()
	p.job.SubmitTime = time.Now().UnixNano() // a group's deadline counts from it
	p.job.CreateIndex = snapshot.Index() + 1
	if p.old != nil {
		p.job.Version, p.job.CreateIndex = p.old.Version+1, p.old.CreateIndex
	}
	p.job.ModifyIndex, p.job.JobModifyIndex = snapshot.Index()+1, snapshot.Index()+1
	return p
}

func (p *jobPlan) response(now time.Time) api.JobPlanResponse {
	p.diff.Annotate(p.preview.Desired)
	response := api.JobPlanResponse{
		Annotations:    api.PlanAnnotations{DesiredTGUpdates: p.preview.Desired},
		FailedTGAllocs: p.preview.Plan.Eval.FailedTGAllocs,
		Placements:     p.placements(),
		Ports:          p.ports(),
		Meta:           api.Meta{Index: p.snapshot.Index(), KnownLeader: true},
	}
	response.JobModifyIndex = jobModifyIndex(p.old)
	if p.job.IsPeriodicActive() {
		if schedule, err := p.job.Periodic.Schedule(); err == nil { // checkJob has rejected invalid schedules
			response.NextPeriodicLaunch = schedule.Next(now)
		}
	}
	response.CreatedEvals = p.evals()
	return response
}

// evals returns the blocked and delayed evaluations that the plan would leave. An existing blocked
// evaluation is reused.
func (p *jobPlan) evals() []cluster.Evaluation {
	waiting := p.preview.Plan.Eval.BlockedEval
	all, included := []cluster.Evaluation{}, false
	for _, eval := range p.preview.Plan.Evals {
		if eval.ID == waiting || p.snapshot.Eval(eval.ID) == nil {
			all, included = append(all, eval), included || eval.ID == waiting
		}
	}
	if old := p.snapshot.Eval(waiting); old != nil && !included {
		all = append(all, *old)
	}
	return all
}

func (p *jobPlan) placements() []api.PlanPlacement {
	all := []api.PlanPlacement{}
	for i, place := range p.preview.Plan.Places[:min(len(p.preview.Plan.Places), api.MaxPlacements)] {
		one := api.PlanPlacement{
			Name: p.job.ID + "." + place.TaskGroup + "[" + strconv.Itoa(int(place.Index)) + "]", TaskGroup: place.TaskGroup,
			NodeID: place.NodeID, Previous: place.Previous, JobVersion: p.job.Version, Score: p.preview.Scores[i],
			Beside: place.Role.Beside(),
		}
		if node := p.snapshot.Node(place.NodeID); node != nil {
			one.NodeName = node.Name
		}
		if previous := p.snapshot.Alloc(place.Previous); place.KeepVersion && previous != nil {
			one.JobVersion = previous.Job.Version
		}
		if other := p.snapshot.Alloc(place.Like); other != nil {
			one.JobVersion = other.Job.Version
		}
		all = append(all, one)
	}
	return all
}

// ports returns the ports of the planned job, followed by those that would close.
func (p *jobPlan) ports() []api.PlanPort {
	before, after := slices.Concat(jobPorts(p.old), nodePorts(p.snapshot, p.old)), slices.Concat(jobPorts(p.job), nodePorts(p.snapshot, p.job))
	was, is := p.groupNodes()
	all := []api.PlanPort{}
	for _, port := range after {
		port.Type = cluster.DiffAdded
		if old := findPort(before, port); old != nil {
			port.Type = cluster.DiffNone
			if old.Value != port.Value || old.To != port.To || old.HostNetwork != port.HostNetwork ||
				old.HostIP != port.HostIP || old.Protocol != port.Protocol || !slices.Equal(old.Networks, port.Networks) {
				port.Type = cluster.DiffEdited
			}
		}
		all = append(all, withAddresses(port, p.job, is[port.TaskGroup]))
	}
	for _, port := range before {
		if findPort(after, port) == nil {
			port.Type = cluster.DiffDeleted
			all = append(all, withAddresses(port, p.old, was[port.TaskGroup]))
		}
	}
	return all
}

// openPorts returns the ports of the job, with the addresses of its live allocations.
func openPorts(sn *state.Snapshot, job *cluster.Job) []api.PlanPort {
	nodes := map[string]map[cluster.ID]*cluster.Node{}
	for a := range sn.AllocsByJob(job.Namespace, job.ID) {
		if !a.Terminal() {
			addNode(nodes, a.TaskGroup, sn.Node(a.NodeID))
		}
	}
	all := []api.PlanPort{}
	for _, port := range slices.Concat(jobPorts(job), nodePorts(sn, job)) {
		port.Type = cluster.DiffNone
		all = append(all, withAddresses(port, job, nodes[port.TaskGroup]))
	}
	return all
}

// withAddresses adds the port's addresses on the nodes, and their exposure.
func withAddresses(port api.PlanPort, job *cluster.Job, nodes map[cluster.ID]*cluster.Node) api.PlanPort {
	if port.Reach != "" {
		return port
	}
	group, addresses := job.Group(port.TaskGroup), map[string]bool{}
	for _, node := range nodes {
		address, reach := group.PortOn(&cluster.Port{HostNetwork: port.HostNetwork, HostIP: port.HostIP}, node)
		if address != "" {
			addresses[address] = true
			port.Reach = port.Reach.Wider(reach)
		}
	}
	port.Addresses = slices.Sorted(maps.Keys(addresses))
	port.AtMost = group.Listens() && port.Reach.Wider(cluster.ExposureHost) != cluster.ExposureHost
	return port
}

// findPort returns the port with the same group and label, or nil.
func findPort(ports []api.PlanPort, like api.PlanPort) *api.PlanPort {
	i := slices.IndexFunc(ports, func(p api.PlanPort) bool { return p.TaskGroup == like.TaskGroup && p.Label == like.Label })
	if i < 0 {
		return nil
	}
	return &ports[i]
}

// jobPorts returns the ports that the job's allocations use. A nil or stopped job has none.
func jobPorts(job *cluster.Job) []api.PlanPort {
	if job == nil || job.Stop {
		return nil
	}
	var all []api.PlanPort
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, network := range g.Networks {
			for _, port := range slices.Concat(network.ReservedPorts, network.DynamicPorts) {
				one := api.PlanPort{TaskGroup: g.Name, Label: port.Label, Value: port.Value, To: max(port.To, 0),
					HostNetwork: cmp.Or(port.HostNetwork, "default"), HostIP: port.HostIP, Protocol: port.Protocol}
				for _, service := range g.AllServices() {
					if service.PortLabel == port.Label && !slices.Contains(one.Services, service.Name) {
						one.Services = append(one.Services, service.Name)
					}
				}
				all = append(all, one)
			}
		}
		all = append(all, allocOnlyPorts(g)...)
	}
	return all
}

// allocOnlyPorts returns the ports that services name by number inside a bridge network. No host
// port maps to them.
func allocOnlyPorts(g *cluster.TaskGroup) []api.PlanPort {
	if !g.OwnNetwork() || g.Networks[0].Mode == cluster.NetworkNone {
		return nil
	}
	var networks []string
	for _, a := range g.Attachments() {
		networks = append(networks, a.Name)
	}
	var all []api.PlanPort
	for _, service := range g.AllServices() {
		number, err := strconv.Atoi(service.PortLabel)
		if err != nil || service.AddressMode == cluster.AddressHost {
			continue
		}
		if i := slices.IndexFunc(all, func(p api.PlanPort) bool { return p.To == number }); i >= 0 {
			all[i].Services = append(all[i].Services, service.Name)
			continue
		}
		all = append(all, api.PlanPort{TaskGroup: g.Name, Label: service.PortLabel, To: number, Services: []string{service.Name}, Reach: cluster.ExposureCluster, Networks: networks})
	}
	return all
}

// groupNodes returns the nodes that run each group now, and those that would after the plan.
func (p *jobPlan) groupNodes() (was, is map[string]map[cluster.ID]*cluster.Node) {
	was, is = map[string]map[cluster.ID]*cluster.Node{}, map[string]map[cluster.ID]*cluster.Node{}
	stopped := map[cluster.ID]bool{}
	for _, stop := range p.preview.Plan.Stops {
		stopped[stop.ID] = true
	}
	for a := range p.snapshot.AllocsByJob(p.job.Namespace, p.job.ID) {
		if a.Terminal() {
			continue
		}
		addNode(was, a.TaskGroup, p.snapshot.Node(a.NodeID))
		if !stopped[a.ID] {
			addNode(is, a.TaskGroup, p.snapshot.Node(a.NodeID))
		}
	}
	for _, place := range p.preview.Plan.Places {
		addNode(is, place.TaskGroup, p.snapshot.Node(place.NodeID))
	}
	return was, is
}

// addNode adds a node to a group's set, unless it is nil.
func addNode(nodes map[string]map[cluster.ID]*cluster.Node, group string, node *cluster.Node) {
	if node == nil {
		return
	}
	if nodes[group] == nil {
		nodes[group] = map[cluster.ID]*cluster.Node{}
	}
	nodes[group][node.ID] = node
}
