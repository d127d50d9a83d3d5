// This file runs the scheduler for an evaluation, commits its plan, and retries blocked
// evaluations.

package planner

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// throttleEvals returns the due evaluations that may be planned now; see scheduler.Throttle. The
// others get a status description that explains the delay.
func (p *Planner) throttleEvals(ctx context.Context, snapshot *state.Snapshot, due []*cluster.Evaluation, next time.Time, now time.Time) ([]*cluster.Evaluation, time.Time, error) {
	command := &state.UpsertEvals{At: now.UnixNano()}
	allowed := due[:0]
	jobEvals := map[cluster.JobKey][]*cluster.Evaluation{} // a job has one for each of its nodes that is lost
	for _, eval := range due {
		countAllocs := func() int {
			n := 0
			for a := range snapshot.AllocsByJob(eval.Namespace, eval.JobID) {
				if !a.Terminal() {
					n++
				}
			}
			return n
		}
		at, why := time.Time{}, ""
		if eval.Status == cluster.EvalPending {
			at, why = scheduler.Throttle(eval, func(yield func(*cluster.Evaluation) bool) {
				if jobEvals[jobOf(eval)] == nil {
					jobEvals[jobOf(eval)] = slices.Collect(snapshot.EvalsByJob(eval.Namespace, eval.JobID))
				}
				slices.Values(jobEvals[jobOf(eval)])(yield)
			}, countAllocs, now)
		}
		if why == "" {
			allowed = append(allowed, eval)
			continue
		}
		next = Earlier(next, at)
		if eval.StatusDescription == "" {
			updated := *eval
			updated.StatusDescription = why
			command.Evals = append(command.Evals, updated)
			p.logger.Warn("throttling evaluations of a job", "job", eval.JobID, "eval", eval.ID, "why", why)
		}
	}
	if len(command.Evals) == 0 {
		return allowed, next, nil
	}
	_, err := p.config.Apply(ctx, command)
	return allowed, next, err
}

// prepare plans the evaluation and reserves the plan's capacity in the overlay. It returns nil if
// there is nothing to commit.
func (p *Planner) prepare(ctx context.Context, snapshot *state.Snapshot, eval *cluster.Evaluation, q *evalQueue) *cluster.Plan {
	if d := snapshot.Deployment(eval.DeploymentID); d != nil && d.Status == cluster.DeploymentFailed && p.autoRevert(ctx, d) {
		q.wake() // the next round plans the version that the job was reverted to
		return nil
	}
	if lowersPriority(snapshot, eval) {
		q.blocked.retryAll() // this plan's commit starts the next round
	}
	plan := p.schedule(p.inputWithNodes(snapshot, eval, q.nodes.forJob(p, snapshot, jobOf(eval))))
	if isNoopRetry(&plan, eval) {
		q.blocked.recordFailure(eval.ID, snapshot.Index(), time.Now())
		return nil
	}
	if !p.overlay.admit(p.store.Snapshot(), &plan) {
		q.wake() // the snapshot is outdated
		return nil
	}
	q.nodes.add(snapshot, &plan)
	cancelCoveredEvals(snapshot, &plan)
	return &plan
}

// cancelCoveredEvals makes a plan for a node update cancel the job's other pending evaluations of
// node updates. They are in the plan's snapshot, so it has seen their nodes too.
func cancelCoveredEvals(snapshot *state.Snapshot, plan *cluster.Plan) {
	if plan.Eval.TriggeredBy != cluster.TriggerNodeUpdate || plan.Eval.Status != cluster.EvalComplete {
		return
	}
	for other := range snapshot.EvalsByJob(plan.Namespace, plan.JobID) {
		if other.ID != plan.Eval.ID && other.Status == cluster.EvalPending && other.TriggeredBy == cluster.TriggerNodeUpdate && other.WaitUntil == 0 {
			canceled := *other
			canceled.Status, canceled.StatusDescription = cluster.EvalCanceled, "covered by evaluation "+plan.Eval.ID.Short()
			plan.Evals = append(plan.Evals, canceled)
		}
	}
}

// commit applies an admitted plan. If the state drops part of it, its evaluation stays unchanged
// and is planned again.
func (p *Planner) commit(ctx context.Context, eval *cluster.Evaluation, plan *cluster.Plan) (commitResult, error) {
	command := &state.CommitPlan{At: time.Now().UnixNano(), Seed: randomSeed(), Plan: *plan}
	result, err := p.config.Apply(ctx, command)
	outcome := commitResult{plan: plan, index: result.Index, dropped: err == nil && !result.Plan.IsComplete()}
	switch {
	case err != nil && p.config.Understood(state.Needs(command)) != nil:
		err = p.postponeEval(ctx, eval, err)
	case err != nil:
	case outcome.dropped:
		p.logger.Debug("plan partially applied, scheduling again", "eval", eval.ID, "job", eval.JobID,
			"stale", result.Plan.Stale, "dropped", len(result.Plan.Dropped))
	default:
		for i := range plan.Deployments {
			p.autoRevert(ctx, &plan.Deployments[i]) // scaling may have overtaken an automatic revert
		}
	}
	return outcome, err
}

// upgradeRetryDelay is the time between attempts of a plan that an older server does not support.
const upgradeRetryDelay = 10 * time.Second

// postponeEval delays an evaluation while a server is too old for its plan. Other jobs are not
// affected.
func (p *Planner) postponeEval(ctx context.Context, eval *cluster.Evaluation, why error) error {
	later, now := *eval, time.Now()
	later.WaitUntil, later.StatusDescription, later.StatusReason = now.Add(upgradeRetryDelay).UnixNano(), why.Error(), ""
	_, err := p.config.Apply(ctx, &state.UpsertEvals{At: now.UnixNano(), Evals: []cluster.Evaluation{later}})
	return err
}

// schedule runs the scheduler. If it panics, only this evaluation fails.
func (p *Planner) schedule(in scheduler.Input) (plan cluster.Plan) {
	eval := in.Eval
	defer func() {
		panicValue := recover()
		if panicValue == nil {
			return
		}
		p.logger.Error("scheduler panicked: this is a bug", "eval", eval.ID, "job", eval.JobID, "err", panicValue, "stack", string(debug.Stack()))
		plan = failedPlan(in, "the scheduler panicked, which is a bug: see the leader's log")
	}()
	plan = p.scheduleFn(in)
	if surplus := scheduler.Surplus(in, &plan); surplus != "" {
		p.logger.Error("plan rejected: this is a bug", "eval", eval.ID, "job", eval.JobID, "why", "it places "+surplus)
		return failedPlan(in, "plan rejected, which is a bug: it places "+surplus)
	}
	return plan
}

// failedPlan returns a plan that only marks the evaluation as failed.
func failedPlan(in scheduler.Input, why string) cluster.Plan {
	plan := cluster.Plan{Namespace: in.Eval.Namespace, JobID: in.Eval.JobID, SnapshotIndex: in.SnapshotIndex, Eval: *in.Eval}
	if in.Job != nil {
		plan.CreateIndex, plan.Version = in.Job.CreateIndex, in.Job.Version
	}
	plan.Eval.Status, plan.Eval.StatusDescription, plan.Eval.StatusReason = cluster.EvalFailed, why, ""
	return plan
}

// isNoopRetry reports whether the plan leaves a blocked evaluation unchanged, apart from its
// snapshot index. It also ignores the deployment ID, which a blocked evaluation lacks even if the
// plan that created it started a deployment.
func isNoopRetry(plan *cluster.Plan, eval *cluster.Evaluation) bool {
	if eval.Status != cluster.EvalBlocked || !plan.Empty() {
		return false
	}
	after := plan.Eval
	after.SnapshotIndex, after.DeploymentID = eval.SnapshotIndex, eval.DeploymentID
	before := *eval
	before.FailedTGAllocs, after.FailedTGAllocs = stableFailureReasons(before.FailedTGAllocs), stableFailureReasons(after.FailedTGAllocs)
	return reflect.DeepEqual(after, before)
}

// stableFailureReasons returns the placement failures without the details that change with other
// allocations, which are not worth a write, and without the typed reasons, which may not be stored.
func stableFailureReasons(failed map[string]cluster.AllocMetric) map[string]cluster.AllocMetric {
	kept := maps.Clone(failed)
	for group, metric := range kept {
		metric.Free, metric.PortHolders, metric.PlacementReasons = cluster.Capacity{}, nil, nil
		kept[group] = metric
	}
	return kept
}

// schedulerInput builds the scheduler's input for an evaluation.
func (p *Planner) schedulerInput(snapshot *state.Snapshot, eval *cluster.Evaluation) scheduler.Input {
	return p.inputWithNodes(snapshot, eval, p.schedulerNodes(snapshot, jobOf(eval), snapshot.Job(eval.Namespace, eval.JobID)))
}

// schedulerNodes returns scheduler.Input.Nodes for the job, which may be nil. A system job ignores
// gossip: its allocations cannot run elsewhere, and a node that it skips leaves no blocked evaluation
// to retry when gossip finds that node alive.
func (p *Planner) schedulerNodes(snapshot *state.Snapshot, key cluster.JobKey, job *cluster.Job) []scheduler.Node {
	nodes := p.previewNodes(snapshot, key, job)
	if job == nil || !job.IsSystem() {
		nodes = p.excludeGossipDead(nodes)
	}
	return nodes
}

// previewNodes is like schedulerNodes, but includes the ready nodes that gossip reports dead. After a
// partition, a node is ready seconds before gossip finds it. A deployment waits for that, so its plan
// must not fail.
func (p *Planner) previewNodes(snapshot *state.Snapshot, key cluster.JobKey, job *cluster.Job) []scheduler.Node {
	nodes := p.overlay.nodes(snapshot, key)
	if job == nil || !job.IsSystem() {
		nodes = p.markLowMemory(nodes)
	}
	return p.addSilenceDurations(nodes, time.Now())
}

// inputWithNodes is like schedulerInput, with the result of schedulerNodes.
func (p *Planner) inputWithNodes(snapshot *state.Snapshot, eval *cluster.Evaluation, nodes []scheduler.Node) scheduler.Input {
	in := scheduler.Input{
		Now:           time.Now(),
		Seed:          randomSeed(),
		Eval:          eval,
		Job:           snapshot.Job(eval.Namespace, eval.JobID),
		Allocs:        slices.Collect(snapshot.AllocsByJob(eval.Namespace, eval.JobID)),
		Deployment:    snapshot.LatestDeployment(eval.Namespace, eval.JobID),
		Nodes:         nodes,
		Displaced:     displacedBy(snapshot, eval),
		SnapshotIndex: snapshot.Index(),
		ScalingEvents: snapshot.ScalingEvents(eval.Namespace, eval.JobID),
		Standby:       p.config.Understood(state.KindNumberAllocs) == nil, // released together with standby
		Roles:         p.config.Understood(state.KindCommitRoles) == nil,
		Config:        p.schedulerConfig(snapshot, snapshot.Job(eval.Namespace, eval.JobID)),
		PortHolder:    func(node cluster.ID, port int) string { return portHolder(snapshot, node, port) },
		PortAlloc:     func(node cluster.ID, port int) *cluster.Allocation { return portAlloc(snapshot, node, port) },
		NodePorts:     func() cluster.PortSet { return nodePorts(snapshot) },
	}
	in.Returning = scheduler.RollbackVersion(snapshot.JobVersions(eval.Namespace, eval.JobID), slices.Collect(snapshot.DeploymentsByJob(eval.Namespace, eval.JobID)))
	in.Volumes, in.Claims = volumesAndClaims(snapshot, in.Job)
	in.VolumeHolder = p.overlay.volumeHolder(snapshot, cluster.JobKey{Namespace: eval.Namespace, ID: eval.JobID})
	in.SharedWriters = p.overlay.sharedWriters(snapshot, jobOf(eval))
	p.addPreemption(&in, snapshot)
	for other := range snapshot.EvalsByJob(eval.Namespace, eval.JobID) {
		if other.ID != eval.ID && !other.Done() {
			in.Evals = append(in.Evals, other)
		}
	}
	return in
}

// schedulerConfig returns the scheduler configuration for a job, which may be nil. Memory
// oversubscription is disabled while any server would drop the memory limits of tasks.
func (p *Planner) schedulerConfig(snapshot *state.Snapshot, job *cluster.Job) cluster.SchedulerConfig {
	if job == nil {
		return cluster.SchedulerConfig{}
	}
	config := snapshot.SchedulerConfigOf(job.NodePool)
	if config.MemoryOversubscriptionEnabled && p.config.Understood(state.KindCommitGrants) != nil {
		config.MemoryOversubscriptionEnabled = false
	}
	return config
}

// nodePorts returns the node ports of all jobs that are not stopped.
func nodePorts(snapshot *state.Snapshot) (all cluster.PortSet) {
	for job := range snapshot.NodePortJobs() {
		for port := range job.NodePorts() {
			all = all.With(int(port.Port))
		}
	}
	return all
}

// portHolder describes what uses a port on a node. If no allocation, reservation or ingress
// does, a plan has just assigned it.
func portHolder(snapshot *state.Snapshot, node cluster.ID, port int) string {
	n := snapshot.Node(node)
	if n == nil {
		return ""
	}
	if holder := portAlloc(snapshot, node, port); holder != nil {
		return fmt.Sprintf("job %q on node %s (allocation %s)", holder.JobID(), n.Name, holder.ID.Short())
	}
	if kept, err := cluster.ParsePorts(n.ReservedResources.Networks.ReservedHostPorts); err == nil && kept.Has(port) {
		return fmt.Sprintf("node %s, which reserves it in its configuration", n.Name)
	}
	if n.IngressUses(netip.Addr{}, port, "") {
		return fmt.Sprintf("the ingress on node %s", n.Name)
	}
	return fmt.Sprintf("an allocation just placed on node %s: a static port can be used only once per node", n.Name)
}

// portAlloc returns the allocation that uses a port of the node, or nil.
func portAlloc(snapshot *state.Snapshot, node cluster.ID, port int) *cluster.Allocation {
	var holder *cluster.Allocation // a stopping one only if none waits to take the port over
	for a := range snapshot.AllocsByNode(node) {
		holds := a.Occupies() && slices.ContainsFunc(a.Ports, func(allocated cluster.AllocatedPort) bool { return int(allocated.Value) == port })
		if holds && (holder == nil || holder.Terminal()) {
			holder = a
		}
	}
	return holder
}

// excludeGossipDead marks nodes as ineligible that gossip reports dead but that are not marked down
// yet.
func (p *Planner) excludeGossipDead(nodes []scheduler.Node) []scheduler.Node {
	members := p.config.Members()
	for i := range nodes {
		if members[nodes[i].ID].State == cluster.MemberDead && nodes[i].Ready() {
			closed := *nodes[i].Node
			closed.SchedulingEligibility = cluster.NodeIneligible
			nodes[i].Node, nodes[i].Unreachable = &closed, true
		}
	}
	return nodes
}

// markLowMemory marks the nodes that gossip that their memory is used up.
func (p *Planner) markLowMemory(nodes []scheduler.Node) []scheduler.Node {
	members := p.config.Members()
	for i := range nodes {
		nodes[i].LowOnMemory = slices.ContainsFunc(members[nodes[i].ID].Faults, func(f cluster.NodeFault) bool { return f.Kind == cluster.FaultLowMemory })
	}
	return nodes
}

// addSilenceDurations sets, on each node that is not alive, the time since this leader last heard
// from it.
func (p *Planner) addSilenceDurations(nodes []scheduler.Node, now time.Time) []scheduler.Node {
	for i := range nodes {
		if !nodes[i].Alive() {
			nodes[i].Silent = now.Sub(p.config.Acknowledged(nodes[i].ID))
		}
	}
	return nodes
}

// blockedBackoff is the delay between failed attempts of a blocked evaluation. It does not delay
// an evaluation for which a node has capacity; see mayFit.
var blockedBackoff = timeutil.Backoff{Min: 50 * time.Millisecond, Max: 5 * time.Second}

// blockedEvals records the failed attempts of blocked evaluations since they were last written.
// Losing it costs one more attempt for each.
//
// Blocked evaluations are retried in place, without becoming pending, and an attempt that changes
// nothing writes nothing. They are retried when capacity may have appeared: when a node changes or,
// if some node was too full, when an allocation ends. Health reports and restarts do not count.
type blockedEvals struct {
	mu         sync.Mutex // guards attempts
	attempts   map[cluster.ID]failedAttempt
	generation uint64      // incremented to retry all evaluations, regardless of the state
	settled    blockedScan // the last scan that found nothing to retry; only dueEvals uses it
}

// blockedScan describes a scan of the blocked evaluations.
type blockedScan struct {
	triggers retryTriggers
	index    uint64 // of the snapshot
}

// retryTriggers holds all that can make an unchanged blocked evaluation due.
type retryTriggers struct {
	nodes, all uint64 // see planOverlay.capacityIndexes
	generation uint64
}

// currentGeneration returns the number of calls of retryAll.
func (b *blockedEvals) currentGeneration() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.generation
}

type failedAttempt struct {
	generation uint64 // blockedEvals.generation at the time of the attempt
	index      uint64 // index of the state that had no capacity
	delay      time.Duration
	until      time.Time // end of the backoff
}

// nextAttempt returns when the evaluation's backoff ends, and whether it should be retried given
// that capacity last appeared at the given index.
func (b *blockedEvals) nextAttempt(eval *cluster.Evaluation, capacityIndex uint64) (at time.Time, wanted bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	last := b.attempts[eval.ID]
	return last.until, capacityIndex > max(eval.SnapshotIndex, last.index) || b.generation > last.generation
}

// isBackingOff reports whether the evaluation's last attempt failed too recently for another.
func (b *blockedEvals) isBackingOff(id cluster.ID, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.attempts[id].until.After(now)
}

// recordFailure records a failed attempt.
func (b *blockedEvals) recordFailure(id cluster.ID, index uint64, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.attempts == nil {
		b.attempts = map[cluster.ID]failedAttempt{}
	}
	delay := blockedBackoff.Next(b.attempts[id].delay)
	b.attempts[id] = failedAttempt{b.generation, index, delay, now.Add(delay)}
}

// retryAll makes every blocked evaluation due for another attempt.
func (b *blockedEvals) retryAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.generation++
}

// prune drops the evaluations that are no longer blocked.
func (b *blockedEvals) prune(snapshot *state.Snapshot) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id := range b.attempts {
		if eval := snapshot.Eval(id); eval == nil || eval.Status != cluster.EvalBlocked {
			delete(b.attempts, id)
		}
	}
}

// watchRevivedNodes calls f whenever a node that was dead in gossip comes back, until ctx is done.
func (p *Planner) watchRevivedNodes(ctx context.Context, f func()) {
	if p.config.MembersChanged() == nil {
		return
	}
	var dead map[cluster.ID]bool
	for ctx.Err() == nil {
		changed := p.config.MembersChanged()
		now, revived := map[cluster.ID]bool{}, false
		for id, m := range p.config.Members() {
			if m.State == cluster.MemberDead {
				now[id] = true
			} else {
				revived = revived || dead[id]
			}
		}
		dead = now
		if revived {
			f()
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Preview schedules an evaluation as the leader would now, for a job that is not registered or a
// drain that has not started. It changes nothing.
func (p *Planner) Preview(snapshot *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation) scheduler.Preview {
	return p.PreviewWithVolumes(snapshot, job, eval, nil)
}

// PreviewWithVolumes is like Preview, with scheduler.Input.VolumeCounts.
func (p *Planner) PreviewWithVolumes(snapshot *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation, counts map[cluster.ID]int) scheduler.Preview {
	nodes := p.previewNodes
	if eval.TriggeredBy == cluster.TriggerNodeDrain { // a drain stops allocations that have no node to move to
		nodes = p.schedulerNodes
	}
	in := p.inputWithNodes(snapshot, eval, nodes(snapshot, jobOf(eval), job))
	in.VolumeCounts = counts
	in.Job, in.Config = job, p.schedulerConfig(snapshot, job)
	in.Volumes, in.Claims = volumesAndClaims(snapshot, job)
	p.addPreemption(&in, snapshot)
	if eval.TriggeredBy == cluster.TriggerNodeDrain {
		in.SimulateDrain(eval.NodeID)
	}
	return scheduler.DryRun(in)
}
