package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// clusterSim is an in-memory cluster with one job. It applies plans as the state store does, and
// simulates agent reports.
type clusterSim struct {
	maintenance map[cluster.ID]bool // whether the node is still awaited
	displaced   map[string][]int32

	writers []Writer // of other jobs; see sharedVolume

	now         time.Time
	index       uint64
	seed        uint32
	nodes       []*cluster.Node
	job         *cluster.Job
	past        []*cluster.Job // earlier versions, newest first
	allocs      []*cluster.Allocation
	deployments []*cluster.Deployment
	evals       []*cluster.Evaluation
	lastHeard   map[cluster.ID]time.Time // when the leader last heard from each node that is not alive
	volumes     []*cluster.Volume
	claims      []*cluster.VolumeClaim
	holders     map[string]string // allocations of other jobs, by volume name and node ID
	scalings    map[string][]cluster.ScalingEvent
	older       bool       // a server runs an older version
	slow        bool       // prestaged allocations do not become ready
	others      []Occupant // allocations of other jobs
	config      cluster.SchedulerConfig
}

func newClusterSim() *clusterSim {
	return &clusterSim{now: time.Unix(1_700_000_000, 0), index: 10, lastHeard: map[cluster.ID]time.Time{}}
}

func (c *clusterSim) id(kind byte) cluster.ID {
	c.seed++
	return cluster.ID{0: kind, 14: byte(c.seed >> 8), 15: byte(c.seed)}
}

// addNode adds a node "name dc key=value…".
func (c *clusterSim) addNode(words []string) {
	n := &cluster.Node{
		ID: c.id('n'), Name: words[0], Datacenter: cluster.DefaultDatacenter, NodePool: cluster.DefaultNodePool,
		Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeEligible,
		Attributes: map[string]string{cluster.AttributeJobFeatures: "1", cluster.AttributePreemption: "1"}, Meta: map[string]string{},
		Drivers: map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}, "docker": {Detected: true, Healthy: true}},
	}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 4000, 100000
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		number, _ := strconv.Atoi(value)
		switch key {
		case "dc":
			n.Datacenter = value
		case "pool":
			n.NodePool = value
		case "class":
			n.NodeClass = value
		case "cpu":
			n.NodeResources.Cpu.CpuShares = number
		case "memory":
			n.NodeResources.Memory.MemoryMB = number
		case "disk":
			n.NodeResources.Disk.DiskMB = number
		case "dynamic":
			fmt.Sscanf(value, "%d-%d", &n.NodeResources.MinDynamicPort, &n.NodeResources.MaxDynamicPort)
		case "reserved":
			n.ReservedResources.Networks.ReservedHostPorts = value
		case "net": // NAME:ADDRESS or NAME:ADDRESS:RESERVED
			part := strings.Split(value+":", ":")
			n.NodeResources.NodeNetworks = append(n.NodeResources.NodeNetworks, cluster.NodeNetwork{Mode: "host", Addresses: []cluster.NodeAddress{
				{Alias: part[0], Address: part[1], ReservedPorts: part[2]}}})
		case "driver":
			n.Drivers = map[string]cluster.DriverState{value: {Detected: true, Healthy: true}}
		case "sick":
			n.Drivers[value] = cluster.DriverState{Detected: true}
		default:
			if name, found := strings.CutPrefix(key, "meta."); found {
				n.Meta[name] = value
			} else {
				n.Attributes[key] = value
			}
		}
	}
	n.ComputedClass = n.ComputeClass()
	c.nodes = append(c.nodes, n)
}

// setJob registers a version of the job: "type key=value… / group key=value… / …".
func (c *clusterSim) setJob(text string) {
	parts := strings.Split(text, " / ")
	words := strings.Fields(parts[0])
	j := cluster.DefaultJob(words[0])
	j.ID, j.Name = "job", "job"
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		switch key {
		case "dc":
			j.Datacenters = strings.Split(value, ",")
		case "pool":
			j.NodePool = value
		case "priority":
			j.Priority, _ = strconv.Atoi(value)
		case "constraint":
			j.Constraints = append(j.Constraints, parseConstraint(value))
		case "affinity":
			j.Affinities = append(j.Affinities, parseAffinity(value))
		case "spread":
			j.Spreads = append(j.Spreads, parseSpread(value))
		default:
			panic("unknown key of a job: " + word)
		}
	}
	for _, part := range parts[1:] {
		j.TaskGroups = append(j.TaskGroups, parseGroup(&j, strings.Fields(part)))
	}
	c.register(j)
}

// register makes the job the newest version.
func (c *clusterSim) register(j cluster.Job) {
	c.index++
	j.CreateIndex, j.Version = c.index, 0
	if c.past = c.versions(); c.job != nil {
		j.CreateIndex, j.Version = c.job.CreateIndex, c.job.Version+1
	}
	j.ModifyIndex, j.JobModifyIndex, j.Stable, j.SubmitTime = c.index, c.index, false, c.now.UnixNano()
	c.job = &j
}

// scale registers the job with another count, and records the scaling event.
func (c *clusterSim) scale(group string, count int) {
	next := *c.job
	next.TaskGroups = slices.Clone(next.TaskGroups)
	before := next.Group(group).Count
	next.Group(group).Count = count
	c.register(next)
	if c.scalings == nil {
		c.scalings = map[string][]cluster.ScalingEvent{}
	}
	event := cluster.ScalingEvent{Count: new(int64(count)), PreviousCount: int64(before), CreateIndex: c.index}
	c.scalings[group] = append(c.scalings[group], event)
}

// versions returns the job's versions, newest first. Those with a successful deployment are stable.
func (c *clusterSim) versions() (all []*cluster.Job) {
	if c.job == nil {
		return nil
	}
	for _, j := range append([]*cluster.Job{c.job}, c.past...) {
		v := *j
		v.Stable = slices.ContainsFunc(c.deployments, func(d *cluster.Deployment) bool { return ofVersion(d, j) && d.Status == cluster.DeploymentSuccessful })
		all = append(all, &v)
	}
	return all
}

// autoRevert handles a failed deployment as the leader does, and reports whether the job was rolled
// back.
func (c *clusterSim) autoRevert() bool {
	d := c.deployment()
	if d == nil {
		return false
	}
	d = WithAutoRevert(d, c.versions(), c.deployments, func(a, b *cluster.Job) bool { return reflect.DeepEqual(a.Spec(), b.Spec()) }, c.now)
	c.storeDeployment(d)
	to := PendingRevertVersion(d, c.versions())
	if to != nil {
		c.register(*to)
	}
	return to != nil
}

func parseGroup(j *cluster.Job, words []string) cluster.TaskGroup {
	g := cluster.DefaultGroup(j)
	g.Name, g.EphemeralDisk.SizeMB = words[0], 10
	task := cluster.DefaultTask(&g)
	task.Name, task.Driver, task.Config = "main", "raw_exec", map[string]any{"command": "v0"}
	var network cluster.Network
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		number, _ := strconv.Atoi(value)
		span, _ := time.ParseDuration(value)
		switch key {
		case "count":
			g.Count = number
		case "cpu":
			task.Resources.CPU = number
		case "memory":
			task.Resources.MemoryMB = number
		case "disk":
			g.EphemeralDisk.SizeMB = number
		case "anonymous":
			task.AnonymousVolumes = []string{value}
		case "sticky":
			g.EphemeralDisk.Sticky = value == "true"
		case "command":
			task.Config["command"] = value
		case "driver":
			task.Driver = value
		case "dynamic":
			label, on, _ := strings.Cut(value, "@")
			network.DynamicPorts = append(network.DynamicPorts, cluster.Port{Label: label, HostNetwork: on})
		case "static":
			label, port, _ := strings.Cut(value, ":")
			port, on, _ := strings.Cut(port, "@")
			port, shared := strings.CutSuffix(port, "!")
			number, _ := strconv.Atoi(port)
			network.ReservedPorts = append(network.ReservedPorts, cluster.Port{Label: label, Value: number, HostNetwork: on, IgnoreCollision: shared})
		case "mode":
			network.Mode = value
		case "constraint":
			g.Constraints = append(g.Constraints, parseConstraint(value))
		case "affinity":
			g.Affinities = append(g.Affinities, parseAffinity(value))
		case "spread":
			g.Spreads = append(g.Spreads, parseSpread(value))
		case "volume": // NAME, NAME:ro, NAME:alone, NAME:many, NAME:anywhere, NAME:csi, NAME:sticky or NAME:each
			name, how, _ := strings.Cut(value, ":")
			r := &cluster.VolumeRequest{Name: name, Type: "host", Source: name, ReadOnly: how == "ro", PerAlloc: how == "each"}
			if how == "alone" {
				r.AccessMode = "single-node-writer"
			}
			if how == "many" {
				r.AccessMode = "single-node-multi-writer"
			}
			if how == "anywhere" || how == "csi" {
				r.AccessMode = "multi-node-multi-writer"
			}
			if how == "csi" {
				r.Type, r.AttachmentMode = cluster.VolumeTypeCSI, "file-system"
			}
			r.Sticky = how == "sticky"
			if g.Volumes == nil {
				g.Volumes = map[string]*cluster.VolumeRequest{}
			}
			g.Volumes[name] = r
			task.VolumeMounts = append(task.VolumeMounts, cluster.VolumeMount{Volume: name, Destination: "/" + name})
		case "scratch":
			g.ScratchVolumes = append(g.ScratchVolumes, cluster.ScratchVolume{Name: value})
			task.VolumeMounts = append(task.VolumeMounts, cluster.VolumeMount{Volume: value, Destination: "/" + value})
		case "ordered":
			g.Ordered = value == "true"
		case "pod":
			g.Pod, task.Driver = value == "true", "docker"
		case "strategy":
			g.Update.Strategy = value
		case "parallelism":
			g.Parallelism = number
		case "deadline":
			g.Deadline = span
		case "max_parallel":
			g.Update.MaxParallel = number
		case "lost_after":
			disconnect(&g).LostAfter = span
		case "stop_on_client_after":
			disconnect(&g).StopOnClientAfter = span
		case "replace":
			disconnect(&g).Replace = value == "true"
		case "reconcile":
			disconnect(&g).Reconcile = value
		case "canary":
			g.Update.Canary = number
		case "stop_first":
			g.Update.StopFirst = value == "true"
		case "only_on_failure":
			task.RestartPolicy.OnlyOnFailure = value == "true"
		case "restart":
			task.RestartPolicy.Mode = value
		case "auto_promote":
			g.Update.AutoPromote = value == "true"
		case "auto_revert":
			g.Update.AutoRevert = value == "true"
		case "service": // a container that can overlap with its replacement
			g.Services, task.Driver = []cluster.Service{{Name: value}}, "docker"
		case "migrate":
			g.Migrate.MaxParallel = number
		case "progress_deadline":
			g.Update.ProgressDeadline = span
		case "attempts":
			g.ReschedulePolicy.Attempts, g.ReschedulePolicy.Unlimited, g.ReschedulePolicy.Interval = number, false, time.Hour
		default:
			panic("unknown key of a group: " + word)
		}
	}
	if network.Mode != "" || len(network.ReservedPorts)+len(network.DynamicPorts) > 0 {
		g.Networks = []cluster.Network{network}
	}
	g.Tasks = []cluster.Task{task}
	return g
}

// disconnect returns the group's disconnect block, creating it if necessary.
func disconnect(g *cluster.TaskGroup) *cluster.DisconnectStrategy {
	if g.Disconnect == nil {
		g.Disconnect = new(cluster.DefaultDisconnect())
	}
	return g.Disconnect
}

// parseConstraint parses "attribute|operator|value" or "distinct_hosts".
func parseConstraint(text string) cluster.Constraint {
	parts := append(strings.Split(text, "|"), "", "")
	if parts[0] == cluster.OperandDistinctHosts {
		return cluster.Constraint{Operand: parts[0], RTarget: "true"}
	}
	if parts[0] == cluster.OperandDistinctProperty {
		return cluster.Constraint{LTarget: "${" + parts[1] + "}", Operand: parts[0], RTarget: parts[2]}
	}
	return cluster.Constraint{LTarget: "${" + parts[0] + "}", Operand: parts[1], RTarget: parts[2]}
}

// parseAffinity parses "attribute|operator|value|weight".
func parseAffinity(text string) cluster.Affinity {
	parts := strings.Split(text, "|")
	weight, _ := strconv.Atoi(parts[3])
	return cluster.Affinity{LTarget: "${" + parts[0] + "}", Operand: parts[1], RTarget: parts[2], Weight: weight}
}

// parseSpread parses "attribute" or "attribute:value:percent:value:percent…".
func parseSpread(text string) cluster.Spread {
	parts := strings.Split(text, ":")
	s := cluster.Spread{Attribute: "${" + parts[0] + "}", Weight: 50}
	for i := 1; i+1 < len(parts); i += 2 {
		percent, _ := strconv.Atoi(parts[i+1])
		s.SpreadTarget = append(s.SpreadTarget, cluster.SpreadTarget{Value: parts[i], Percent: percent})
	}
	return s
}

func (c *clusterSim) deployment() *cluster.Deployment {
	if len(c.deployments) == 0 {
		return nil
	}
	return c.deployments[len(c.deployments)-1]
}

// input returns the scheduler's view of the cluster.
func (c *clusterSim) input(eval *cluster.Evaluation) Input {
	in := Input{Now: c.now, Seed: c.id('s'), Eval: eval, Job: c.job, Deployment: c.deployment(), SnapshotIndex: c.index, Standby: true, Roles: !c.older}
	in.Allocs, in.Returning = slices.Clone(c.allocs), RollbackVersion(c.versions(), c.deployments)
	in.Volumes, in.Claims, in.ScalingEvents = c.volumes, c.claims, c.scalings
	in.Displaced = c.displaced
	in.SharedWriters = func(*cluster.Volume) []Writer { return c.writers }
	in.VolumeHolder = func(node cluster.ID, volume string, _ bool) string { return c.holders[volume+node.String()] }
	for _, e := range c.evals {
		if !e.Done() && (eval == nil || e.ID != eval.ID) {
			in.Evals = append(in.Evals, e)
		}
	}
	for _, n := range c.nodes {
		node, busy := Node{Node: n}, false
		for _, a := range c.allocs {
			if a.NodeID == n.ID {
				node = node.Plus(a)
				if a.ClientStatus == cluster.ClientPending && c.previous(a) != nil {
					node.Used = node.Used.Minus(a.Shared(c.previous(a)))
				}
				busy = busy || a.Occupies() && a.Job.Type != cluster.JobTypeSystem
			}
		}
		node.Emptied = n.DrainStrategy != nil && !busy
		node.Awaited, node.InMaintenance = c.maintenance[n.ID]
		if at, ok := c.lastHeard[n.ID]; ok {
			node.Silent = c.now.Sub(at)
		}
		in.Nodes = append(in.Nodes, node)
	}
	c.addOthers(&in)
	return in
}

func (c *clusterSim) newEval() *cluster.Evaluation {
	return &cluster.Evaluation{ID: c.id('e'), Namespace: "default", JobID: "job", Priority: 50, Status: cluster.EvalPending,
		TriggeredBy: cluster.TriggerJobRegister}
}

// plan schedules the evaluation and applies the plan.
func (c *clusterSim) plan(eval *cluster.Evaluation) Plan {
	plan := Schedule(c.input(eval))
	if err := checkTextMatchesTypedFields(&plan); err != nil {
		panic(err)
	}
	c.apply(&plan)
	return plan
}

// schedule schedules a new evaluation and applies the plan.
func (c *clusterSim) schedule() Plan { return c.plan(c.newEval()) }

func (c *clusterSim) edit(id cluster.ID, change func(a *cluster.Allocation)) {
	i := slices.IndexFunc(c.allocs, func(a *cluster.Allocation) bool { return a.ID == id })
	next := c.allocs[i].WithDetails(func(*cluster.AllocationExtra) {})
	change(next)
	next.ModifyIndex, next.ModifyTime = c.index, c.now.UnixNano()
	c.allocs[i] = next
}

func (c *clusterSim) apply(plan *Plan) {
	c.index++
	for _, s := range plan.Stops {
		c.edit(s.ID, func(a *cluster.Allocation) {
			if !a.ServerTerminal() { // as in the state store, the first reason stays
				a.Rare.DesiredDescription, a.Rare.DesiredTransition = s.Description, s.Transition
			}
			a.DesiredStatus, a.AllocModifyIndex = cluster.DesiredStop, c.index
			if s.Lost {
				a.ClientStatus = cluster.ClientLost
			}
		})
	}
	for _, place := range plan.Places {
		c.place(plan, place)
	}
	for _, u := range plan.Updates {
		c.edit(u.ID, func(a *cluster.Allocation) {
			a.Job, a.AllocModifyIndex = c.job, c.index
			if u.Settled {
				a.Role = cluster.RoleOrdinary
			}
			if !u.DeploymentID.IsZero() {
				a.DeploymentID, a.Health, a.HealthTime = u.DeploymentID, cluster.HealthUnknown, 0
			}
		})
	}
	for _, id := range plan.Unknown {
		c.edit(id, func(a *cluster.Allocation) {
			if !a.ClientStatus.Terminal() {
				a.ClientStatus, a.Rare.FollowupEvalID = cluster.ClientUnknown, cluster.ID{}
			}
		})
	}
	for _, wait := range plan.Waits {
		c.edit(wait.ID, func(a *cluster.Allocation) { a.Rare.FollowupEvalID = wait.FollowupEvalID })
	}
	for _, d := range plan.Deployments {
		c.storeDeployment(&d)
	}
	for _, e := range append(plan.Evals, plan.Eval) {
		if i := slices.IndexFunc(c.evals, func(old *cluster.Evaluation) bool { return old.ID == e.ID }); i >= 0 {
			c.evals[i] = &e
		} else {
			c.evals = append(c.evals, &e)
		}
	}
}

func (c *clusterSim) place(plan *Plan, p Placement) {
	node := c.nodes[slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.ID == p.NodeID })]
	a := &cluster.Allocation{
		ID: c.id('a'), EvalID: plan.Eval.ID, NodeID: p.NodeID, NodeName: node.Name, Job: c.job, TaskGroup: p.TaskGroup,
		Index: p.Index, Role: p.Role, Ports: p.Ports, DeploymentID: p.DeploymentID, CreateIndex: c.index, ModifyIndex: c.index, AllocModifyIndex: c.index,
		CreateTime: c.now.UnixNano(), ModifyTime: c.now.UnixNano(),
		Rare: &cluster.AllocationExtra{PreviousAllocation: p.Previous, Reschedules: p.Reschedules, Grants: p.Grants, Preemption: p.Preemption},
	}
	c.evictOthers(p.Preemption)
	if !p.Previous.IsZero() {
		c.edit(p.Previous, func(old *cluster.Allocation) {
			old.Rare.NextAllocation = a.ID
			if p.KeepVersion {
				a.Job = old.Job
			}
		})
	}
	if !p.Like.IsZero() {
		a.Job = c.allocs[slices.IndexFunc(c.allocs, func(b *cluster.Allocation) bool { return b.ID == p.Like })].Job
	}
	c.allocs = append(c.allocs, a)
	for name, id := range p.Claims {
		claim := &cluster.VolumeClaim{JobID: a.JobID(), TaskGroupName: p.TaskGroup, Index: p.Index, VolumeName: name, VolumeID: id}
		if id.IsZero() {
			claim.NodeID = p.NodeID
		}
		c.claims = append(c.claims, claim)
	}
}

// createVolume creates the volume "NAME NODE", or changes an existing one's node, state or access
// modes.
func (c *clusterSim) createVolume(words []string) {
	i := slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.Name == words[1] })
	v := &cluster.Volume{ID: c.id('v'), Name: words[0], NodeID: c.nodes[i].ID, State: cluster.VolumeReady}
	for _, word := range words[2:] {
		if mode, access := strings.CutPrefix(word, "access="); access {
			v.RequestedCapabilities = append(v.RequestedCapabilities, cluster.VolumeCapability{AccessMode: mode})
			continue
		}
		v.State = cluster.VolumeState(word)
	}
	if at := slices.IndexFunc(c.volumes, func(old *cluster.Volume) bool { return old.Name == v.Name && old.NodeID == v.NodeID }); at >= 0 {
		v.ID = c.volumes[at].ID
		c.volumes = slices.Delete(slices.Clone(c.volumes), at, at+1)
	}
	c.volumes = append(slices.Clip(c.volumes), v)
}

func (c *clusterSim) hold(words []string) {
	if c.holders == nil {
		c.holders = map[string]string{}
	}
	i := slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.Name == words[1] })
	c.holders[words[0]+c.nodes[i].ID.String()] = strings.Join(words[2:], " ")
}

func (c *clusterSim) storeDeployment(d *cluster.Deployment) {
	if d.CreateIndex == 0 {
		d.CreateIndex = c.index
	}
	if i := slices.IndexFunc(c.deployments, func(old *cluster.Deployment) bool { return old.ID == d.ID }); i >= 0 {
		c.deployments[i] = d
		return
	}
	d.CreateTime = c.now.UnixNano()
	c.deployments = append(c.deployments, d)
}

// watch runs Watch, stores its result, and schedules the evaluation that it requests.
func (c *clusterSim) watch() (Progress, Plan) {
	progress := Watch(c.input(nil))
	c.index++
	if progress.Deployment != nil {
		c.storeDeployment(progress.Deployment)
	}
	if progress.Eval == nil {
		return progress, Plan{}
	}
	return progress, c.plan(progress.Eval)
}

// find returns the newest allocation with a name such as "web[0]" or, for system jobs, "web@n1".
func (c *clusterSim) find(name string) *cluster.Allocation {
	for _, a := range slices.Backward(c.allocs) {
		if fmt.Sprintf("%s[%d]", a.TaskGroup, a.Index) == name || a.TaskGroup+"@"+a.NodeName == name {
			return a
		}
	}
	panic("no allocation " + name)
}

// report applies an agent's report about an allocation.
func (c *clusterSim) report(a *cluster.Allocation, status cluster.ClientStatus, health cluster.HealthStatus) {
	c.index++
	c.edit(a.ID, func(a *cluster.Allocation) {
		if a.ClientStatus == cluster.ClientUnknown {
			a.Rare.FollowupEvalID = cluster.ID{}
		}
		if status == cluster.ClientRunning && len(a.TaskStates) == 0 {
			a.TaskStates = []cluster.TaskState{{Name: "main", State: cluster.TaskRunning, StartedAt: c.now.UnixNano()}}
		}
		if status == cluster.ClientRunning && a.TaskStates[0].State == cluster.TaskPending { // it was prestaged
			a.TaskStates = slices.Clone(a.TaskStates)
			a.TaskStates[0].State = cluster.TaskRunning
		}
		a.ClientStatus = status
		if health != cluster.HealthUnknown && a.Health != health {
			a.Health, a.HealthTime = health, c.now.UnixNano()
		}
	})
}

// previous returns the allocation that a replaces, or nil.
func (c *clusterSim) previous(a *cluster.Allocation) *cluster.Allocation {
	i := slices.IndexFunc(c.allocs, func(b *cluster.Allocation) bool { return b.ID == a.Details().PreviousAllocation })
	if i < 0 {
		return nil
	}
	return c.allocs[i]
}

// isPrestaged reports whether the allocation's node should not start it yet.
func (c *clusterSim) isPrestaged(a *cluster.Allocation) bool { return a.IsPrestaged(c.previous(a)) }

// ready reports a prestaged allocation as ready to start.
func (c *clusterSim) ready(a *cluster.Allocation) {
	c.index++
	c.edit(a.ID, func(a *cluster.Allocation) {
		a.TaskStates = []cluster.TaskState{{Name: "main", Events: []cluster.TaskEvent{{Type: cluster.EventReady}}}}
	})
}

// runAgents lets every node act: desired allocations become running and healthy, and the others
// stop.
func (c *clusterSim) runAgents() {
	for _, a := range slices.Clone(c.allocs) {
		node := c.nodes[slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.ID == a.NodeID })]
		switch {
		case !a.Occupies() || !node.Alive():
		case a.ServerTerminal():
			c.report(a, cluster.ClientComplete, cluster.HealthUnknown)
		case c.awaitsOthers(a):
		case c.isPrestaged(a):
			if !c.slow {
				c.ready(a)
			}
		case a.ClientStatus != cluster.ClientRunning || a.Health != cluster.HealthHealthy:
			c.report(a, cluster.ClientRunning, cluster.HealthHealthy)
		}
	}
}

// changeNode replaces a node by a changed copy.
func (c *clusterSim) changeNode(name string, change func(*cluster.Node)) {
	i := slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.Name == name })
	next := *c.nodes[i]
	next.Meta, next.Attributes = maps.Clone(next.Meta), maps.Clone(next.Attributes)
	change(&next)
	next.ComputedClass = next.ComputeClass()
	if next.Alive() {
		delete(c.lastHeard, next.ID)
	} else if c.nodes[i].Alive() {
		c.lastHeard[next.ID] = c.now
	}
	c.nodes[i] = &next
}

// describe formats a plan.
func (c *clusterSim) describe(plan *Plan) string {
	var b strings.Builder
	name := func(id cluster.ID) string {
		a := c.allocs[slices.IndexFunc(c.allocs, func(a *cluster.Allocation) bool { return a.ID == id })]
		return fmt.Sprintf("%s[%d] v%d on %s", a.TaskGroup, a.Index, a.Job.Version, a.NodeName)
	}
	for _, s := range plan.Stops {
		fmt.Fprintf(&b, "stop   %s: %s\n", name(s.ID), s.Description)
	}
	for _, a := range c.allocs {
		if a.CreateIndex == c.index {
			fmt.Fprintf(&b, "place  %s", name(a.ID))
			for _, port := range a.Ports {
				fmt.Fprintf(&b, " %s=%d", port.Label, port.Value)
			}
			b.WriteString(describeRole(a) + c.describePreemption(a.Details().Preemption))
			b.WriteByte('\n')
		}
	}
	for _, id := range plan.Unknown {
		fmt.Fprintf(&b, "doubt  %s\n", name(id))
	}
	for _, u := range plan.Updates {
		fmt.Fprintf(&b, "update %s\n", name(u.ID))
	}
	for _, wait := range plan.Waits {
		fmt.Fprintf(&b, "wait   %s\n", name(wait.ID))
	}
	for _, d := range plan.Deployments {
		b.WriteString(describeDeployment(c, &d))
	}
	for _, e := range plan.Evals {
		fmt.Fprintf(&b, "eval   %s %s", e.TriggeredBy, e.Status)
		if e.WaitUntil > 0 {
			fmt.Fprintf(&b, " for %s", time.Unix(0, e.WaitUntil).Sub(c.now))
		}
		b.WriteByte('\n')
	}
	if plan.Empty() {
		b.WriteString("nothing\n")
	}
	for _, group := range slices.Sorted(maps.Keys(plan.Eval.FailedTGAllocs)) {
		fmt.Fprintf(&b, "failed %s: %s\n", group, describeMetric(plan.Eval.FailedTGAllocs[group], plan.Eval.QueuedAllocations[group]))
	}
	return b.String()
}

func describeDeployment(w *clusterSim, d *cluster.Deployment) string {
	var b strings.Builder
	fmt.Fprintf(&b, "deployment v%d %s: %s", d.JobVersion, d.Status, d.StatusDescription)
	for _, group := range slices.Sorted(maps.Keys(d.TaskGroups)) {
		part := d.TaskGroups[group]
		fmt.Fprintf(&b, "; %s wants %d", group, part.DesiredTotal)
		if !part.RequireProgressBy.IsZero() && d.Active() {
			fmt.Fprintf(&b, " within %s", part.RequireProgressBy.Sub(w.now))
		}
	}
	return b.String() + "\n"
}

func describeMetric(m cluster.AllocMetric, queued int) string {
	parts := []string{fmt.Sprintf("%d queued, %d alike, %d nodes", queued, m.CoalescedFailures, m.NodesEvaluated)}
	for _, dc := range slices.Sorted(maps.Keys(m.NodesAvailable)) {
		if m.NodesAvailable[dc] == 0 {
			parts = append(parts, fmt.Sprintf("none in %q", dc))
		}
	}
	for _, count := range []struct {
		name string
		n    int
		by   map[string]int
	}{
		{"filtered", m.NodesFiltered, m.ConstraintFiltered}, {"exhausted", m.NodesExhausted, m.DimensionExhausted},
		{"filtered by class", 0, m.ClassFiltered}, {"exhausted by class", 0, m.ClassExhausted},
	} {
		if len(count.by) == 0 {
			continue
		}
		var reasons []string
		for _, reason := range slices.Sorted(maps.Keys(count.by)) {
			reasons = append(reasons, fmt.Sprintf("%q=%d", reason, count.by[reason]))
		}
		text := fmt.Sprintf("%s (%s)", count.name, strings.Join(reasons, ", "))
		if count.n > 0 {
			text = fmt.Sprintf("%d %s", count.n, text)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}

// show lists the allocations.
func (c *clusterSim) show() string {
	var b strings.Builder
	shown := slices.Clone(c.allocs)
	slices.SortStableFunc(shown, func(a, b *cluster.Allocation) int {
		return cmp.Or(cmp.Compare(a.TaskGroup, b.TaskGroup), cmp.Compare(a.Index, b.Index))
	})
	for _, a := range shown {
		if a.Terminal() && a.ServerTerminal() {
			continue
		}
		fmt.Fprintf(&b, "%s[%d] v%d on %s %s %s%s\n", a.TaskGroup, a.Index, a.Job.Version, a.NodeName,
			[]string{"pending", "running", "complete", "failed", "lost", "unknown"}[a.ClientStatus], []string{"unknown", "healthy", "unhealthy"}[a.Health], describeRole(a))
	}
	return b.String()
}

func describeRole(a *cluster.Allocation) string {
	return []string{"", " beside the old one", " as canary", " as canary instead of the old one"}[a.Role]
}
