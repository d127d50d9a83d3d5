package scheduler

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"pgregory.net/rapid"
)

// drawJob generates a job description for clusterSim.setJob.
func drawJob(t *rapid.T, kind string) string {
	text := kind
	if rapid.IntRange(0, 5).Draw(t, "apart") == 0 {
		text += rapid.SampledFrom([]string{" constraint=distinct_hosts", " constraint=distinct_property|meta.rack|2"}).Draw(t, "distinct")
	}
	everywhere, toEnd := kind == "system" || kind == "sysbatch", kind == "batch" || kind == "sysbatch"
	for _, group := range []string{"web", "api"}[:rapid.IntRange(1, 2).Draw(t, "groups")] {
		count := rapid.IntRange(0, 6).Draw(t, "count")
		if everywhere {
			count = 1
		}
		text += fmt.Sprintf(" / %s count=%d cpu=%d command=v%d", group, count,
			rapid.SampledFrom([]int{100, 500, 900}).Draw(t, "cpu"), rapid.IntRange(0, 3).Draw(t, "command"))
		for _, extra := range []string{"static=http:8080", "dynamic=admin", "constraint=meta.rack|!=|r1", "constraint=node.unique.name|!=|n2"} {
			if rapid.IntRange(0, 3).Draw(t, "extra") == 0 {
				text += " " + extra
			}
		}
		if !everywhere && rapid.Bool().Draw(t, "spread") {
			text += rapid.SampledFrom([]string{" spread=meta.rack", " affinity=meta.rack|=|r1|50"}).Draw(t, "wish")
		}
		text += rapid.SampledFrom([]string{"", "", " lost_after=30m", " lost_after=2m reconcile=keep_original", " replace=false",
			" replace=false lost_after=2m", " lost_after=1h reconcile=longest_running"}).Draw(t, "disconnect")
		if !everywhere && rapid.IntRange(0, 5).Draw(t, "fence") == 0 {
			text += " lost_after=0s stop_on_client_after=1m"
		}
		if !everywhere && rapid.IntRange(0, 3).Draw(t, "pod") == 0 {
			text += " pod=true"
		}
		paced := !everywhere && rapid.IntRange(0, 3).Draw(t, "paced") == 0
		if paced && toEnd {
			text += " parallelism=2"
		} else if paced {
			text += rapid.SampledFrom([]string{" ordered=true", " ordered=true strategy=stateful", " strategy=stateful", " strategy=recreate"}).Draw(t, "strategy")
			text += " auto_revert=true"
		} else if !toEnd {
			text += fmt.Sprintf(" max_parallel=%d", rapid.IntRange(0, 2).Draw(t, "max_parallel"))
			text += " auto_revert=true" // carried out by the event "back"
			if rapid.IntRange(0, 2).Draw(t, "contained") == 0 {
				text += " service=" + group
			}
			if canaries := rapid.IntRange(0, 4).Draw(t, "canaries"); canaries > 1 {
				text += fmt.Sprintf(" canary=%d auto_promote=%v", map[bool]int{true: 50, false: canaries - 1}[everywhere], rapid.Bool().Draw(t, "auto"))
			}
		}
	}
	t.Logf("> job %s", text)
	return text
}

// lazyText is formatted only when read. rapid prints the log of a failed run only.
type lazyText func() string

func (l lazyText) String() string { return l() }

// After any events, each plan is valid, scheduling twice changes nothing, and finally the desired
// allocations run.
func TestSchedulingConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		for i := range rapid.IntRange(1, 5).Draw(t, "nodes") {
			w.addNode([]string{fmt.Sprintf("n%d", i), "cpu=" + rapid.SampledFrom([]string{"1000", "2000"}).Draw(t, "cpu"),
				"meta.rack=" + rapid.SampledFrom([]string{"r0", "r1", "r2"}).Draw(t, "rack"), "dynamic=20000-20003", cluster.AttributeJobFeatures + "=3",
				cluster.AttributeStandby + rapid.SampledFrom([]string{"=", "=1", "=1"}).Draw(t, "standby")})
		}
		kind := rapid.SampledFrom([]string{"service", "batch", "system", "sysbatch"}).Draw(t, "kind")
		w.setJob(drawJob(t, kind))
		checkedPlan(t, w, w.newEval())
		for range rapid.IntRange(0, 12).Draw(t, "steps") {
			disturb(t, w, kind)
			checkedPlan(t, w, w.newEval())
		}
		converge(t, w, kind)
	})
}

// disturb applies one random event.
func disturb(t *rapid.T, w *clusterSim, kind string) {
	anyNode := func() string { return rapid.SampledFrom(w.nodes).Draw(t, "node").Name }
	switch rapid.SampledFrom([]string{"agents", "agents", "watch", "advance", "job", "down", "disconnected", "ready", "ineligible", "drain", "report", "user-stop", "steer", "servers", "back", "scale", "scale", "fail"}).Draw(t, "event") {
	case "back":
		if d := w.deployment(); d != nil && d.Active() {
			steer(w, cluster.DeploymentFailed)
			if w.autoRevert() {
				checkedPlan(t, w, w.newEval())
				if d := w.deployment(); d.AwaitsPromotion() {
					t.Fatalf("the rollback awaits promotion: %s", describeDeployment(w, d))
				}
			}
		}
	case "scale": // during a held deployment; "job" changes counts at other times
		d := w.deployment()
		heldBack := d != nil && (d.Status == cluster.DeploymentPaused || d.Status == cluster.DeploymentFailed || d.AwaitsPromotion())
		// An in-place update makes a pending replacement win over a reconnecting allocation, which
		// checkSteps counts as a step too many.
		disconnected := slices.ContainsFunc(w.allocs, func(a *cluster.Allocation) bool { return a.ClientStatus == cluster.ClientUnknown })
		if g := rapid.SampledFrom(w.job.TaskGroups).Draw(t, "group"); kind == "service" && heldBack && !disconnected {
			if count := rapid.IntRange(0, 6).Draw(t, "count"); count != g.Count {
				t.Logf("> scale %s %d", g.Name, count)
				w.scale(g.Name, count)
			}
		}
	case "fail":
		if d := w.deployment(); d != nil && d.Active() {
			w.storeDeployment(withStatus(d, cluster.DeploymentFailed, deploymentFailedByUser))
		}
	case "servers":
		w.older = !w.older
	case "steer":
		if d := w.deployment(); d != nil && d.Active() {
			steer(w, rapid.SampledFrom([]string{cluster.DeploymentPaused, cluster.DeploymentRunning, "promoted"}).Draw(t, "to"))
		}
	case "agents":
		w.runAgents()
	case "watch":
		if progress := Watch(w.input(nil)); progress.Eval != nil || progress.Deployment != nil {
			if progress.Deployment != nil {
				w.storeDeployment(progress.Deployment)
			}
			if progress.Eval != nil {
				checkedPlan(t, w, progress.Eval)
			}
		}
	case "advance":
		w.now = w.now.Add(rapid.SampledFrom([]time.Duration{time.Second, time.Minute, time.Hour}).Draw(t, "span"))
	case "job":
		w.setJob(drawJob(t, kind))
	case "down", "disconnected", "ineligible":
		word := rapid.SampledFrom([]string{"down", "disconnected", "ineligible"}).Draw(t, "how")
		w.changeNode(anyNode(), func(n *cluster.Node) { setNode(n, word, w.now) })
	case "drain":
		word := rapid.SampledFrom([]string{"drain=0s", "drain-all=2m", "drain-all=-1s"}).Draw(t, "how")
		w.changeNode(anyNode(), func(n *cluster.Node) { setNode(n, word, w.now) })
	case "ready":
		name := anyNode()
		w.changeNode(name, func(n *cluster.Node) {
			setNode(n, "ready", w.now)
			setNode(n, "drain-none", w.now)
			setNode(n, "eligible", w.now)
		})
	case "report", "user-stop":
		live := slices.DeleteFunc(slices.Clone(w.allocs), func(a *cluster.Allocation) bool { return a.Terminal() })
		if len(live) == 0 {
			return
		}
		a := rapid.SampledFrom(live).Draw(t, "alloc")
		if rapid.IntRange(0, 3).Draw(t, "stop") == 0 {
			w.edit(a.ID, func(a *cluster.Allocation) { a.DesiredStatus, a.AllocModifyIndex = cluster.DesiredStop, w.index })
			return
		}
		if w.isPrestaged(a) {
			if rapid.Bool().Draw(t, "ready") {
				w.ready(a)
			} else {
				w.report(a, cluster.ClientFailed, cluster.HealthUnhealthy)
			}
			return
		}
		w.report(a, rapid.SampledFrom([]cluster.ClientStatus{cluster.ClientRunning, cluster.ClientComplete, cluster.ClientFailed}).Draw(t, "status"),
			rapid.SampledFrom([]cluster.HealthStatus{cluster.HealthUnknown, cluster.HealthHealthy, cluster.HealthUnhealthy}).Draw(t, "health"))
	}
}

// steer applies a user operation to an active deployment.
func steer(w *clusterSim, to string) {
	next := cloneDeployment(w.deployment())
	if to != "promoted" {
		next.Status = to
	} else {
		for name, part := range next.TaskGroups {
			if part.AwaitsPromotion() {
				next = promote(next, w.now, name)
			}
		}
	}
	w.storeDeployment(next)
}

// checkedPlan schedules an evaluation, applies the plan, and checks the invariants of every plan.
func checkedPlan(t *rapid.T, w *clusterSim, eval *cluster.Evaluation) {
	in := w.input(eval)
	plan := Schedule(in)
	if again := Schedule(in); !reflect.DeepEqual(plan, again) {
		t.Fatalf("equal inputs gave\n%+v\nand\n%+v", plan, again)
	}
	if surplus := Surplus(in, &plan); surplus != "" {
		t.Fatalf("surplus placement %s in plan\n%sfor state\n%s", surplus, w.describe(&plan), w.show())
	}
	if !in.Roles && (slices.ContainsFunc(plan.Places, func(p Placement) bool { return p.Role != cluster.RoleOrdinary || !p.Like.IsZero() }) ||
		slices.ContainsFunc(plan.Updates, func(u Update) bool { return u.Settled })) {
		t.Fatalf("a server of an older version would refuse\n%+v", plan)
	}
	if !w.hasOrderedGroup() {
		checkPreview(t, in, &plan)
	}
	checkSteps(t, w, &plan)
	for i := range plan.Places {
		if n := in.Nodes[slices.IndexFunc(in.Nodes, func(n Node) bool { return n.ID == plan.Places[i].NodeID })]; !n.Ready() {
			t.Fatalf("placed on %s, which is %s and %s", n.Name, n.Status, n.SchedulingEligibility)
		}
	}
	w.apply(&plan)
	t.Logf("> plan\n%s", lazyText(func() string { return w.describe(&plan) + "> show\n" + w.show() }))
	checkAllocs(t, w, &plan)
	checkOrderedIndexes(t, w)
	again := Schedule(w.input(w.newEval()))
	// Canaries may only find capacity now that the old allocations are placed.
	canaries := w.deployment() != nil && w.deployment().AwaitsPromotion()
	if (canaries || followsOlderVersion(w, &plan, &again) || blockedByWithdrawn(w, &plan)) && !isNoop(w, again) {
		w.apply(&again)
		again = Schedule(w.input(w.newEval()))
	}
	if !isNoop(w, again) {
		t.Fatalf("the plan\n%swas followed by the non-empty plan\n%sfor state\n%s", w.describe(&plan), w.describe(&again), w.show())
	}
}

// followsOlderVersion reports whether the second plan reacts to an allocation of an older version
// that the first one placed. A blocked scale-up may copy that version, now that it is live. And the
// allocation is updated in place if its node meets the newest version's constraints.
func followsOlderVersion(w *clusterSim, first, second *Plan) bool {
	placed := func(id cluster.ID) bool {
		return slices.ContainsFunc(w.allocs, func(a *cluster.Allocation) bool {
			return a.ID == id && a.CreateIndex == w.index && a.Job.Version < w.job.Version
		})
	}
	return len(first.Eval.FailedTGAllocs) > 0 && slices.ContainsFunc(second.Places, func(p Placement) bool { return placed(p.Like) }) ||
		slices.ContainsFunc(second.Updates, func(u Update) bool { return placed(u.ID) })
}

// blockedByWithdrawn reports whether a plan with failed placements replaces an allocation whose
// earlier replacement is still stopping. The plan counts that one's capacity, while later plans see
// it as shared.
func blockedByWithdrawn(w *clusterSim, plan *Plan) bool {
	return len(plan.Eval.FailedTGAllocs) > 0 && slices.ContainsFunc(w.allocs, func(a *cluster.Allocation) bool {
		return a.ServerTerminal() && a.Shared(w.previous(a)) != (cluster.Capacity{}) &&
			slices.ContainsFunc(plan.Places, func(p Placement) bool { return p.Previous == a.Details().PreviousAllocation })
	})
}

// isNoop reports whether the plan only changes the reasons for waiting. Stopped allocations hold
// capacity until they exit, and a step that lacked capacity may then wait for max_parallel instead.
func isNoop(w *clusterSim, plan Plan) bool {
	rolling := w.deployment() != nil && w.deployment().Active()
	for _, e := range plan.Evals {
		if e.Status == cluster.EvalCanceled && rolling {
			continue
		}
		if !slices.ContainsFunc(w.evals, func(old *cluster.Evaluation) bool { return old.ID == e.ID && old.Status == e.Status }) {
			return false
		}
	}
	plan.Evals = nil
	return plan.Empty()
}

// checkSteps fails if the plan takes down more running allocations for the new version than the job
// allows.
func checkSteps(t *rapid.T, w *clusterSim, plan *Plan) {
	down, stopped := map[string]int{}, map[cluster.ID]bool{}
	for _, s := range plan.Stops {
		stopped[s.ID] = true
		a := w.allocs[slices.IndexFunc(w.allocs, func(a *cluster.Allocation) bool { return a.ID == s.ID })]
		if !a.Terminal() && strings.HasPrefix(s.Description, "replaced by version") && !slices.ContainsFunc(w.allocs, func(next *cluster.Allocation) bool {
			return next.Role.Beside() && healthy(next) && next.TaskGroup == a.TaskGroup && next.Index == a.Index && (!w.job.IsSystem() || next.NodeID == a.NodeID)
		}) {
			down[a.TaskGroup]++
		}
	}
	for i := range w.job.TaskGroups {
		g := &w.job.TaskGroups[i]
		s := updateStrategy(w.job, g)
		if s == nil || down[g.Name] == 0 {
			continue
		}
		d := w.deployment()
		if d != nil && d.Status == cluster.DeploymentPaused && d.JobVersion == w.job.Version && d.JobCreateIndex == w.job.CreateIndex && d.TaskGroups[g.Name].DesiredTotal > 0 {
			t.Fatalf("a paused deployment replaces %d of group %s:\n%s", down[g.Name], g.Name, w.show())
		}
		unpromoted := d != nil && d.TaskGroups[g.Name].AwaitsPromotion()
		for _, a := range w.allocs {
			if unpromoted && a.Details().PreviousAllocation.IsZero() {
				continue // it took nothing down, and a system job's canaries do not wait for it
			}
			if a.TaskGroup == g.Name && !a.Terminal() && !stopped[a.ID] && !stopped[a.Details().PreviousAllocation] && a.Job.Version == w.job.Version && !a.DeploymentID.IsZero() && a.Health != cluster.HealthHealthy &&
				a.ClientStatus != cluster.ClientUnknown && !slices.Contains(plan.Unknown, a.ID) {
				down[g.Name]++
			}
		}
		if down[g.Name] > s.MaxParallel {
			t.Fatalf("%d of group %s are down at once, want at most %d:\n%s", down[g.Name], g.Name, s.MaxParallel, w.show())
		}
	}
}

// checkAllocs fails unless the desired allocations fit on their nodes, without duplicates, in the
// right places and numbers.
func checkAllocs(t *rapid.T, w *clusterSim, plan *Plan) {
	seen := map[string]bool{}
	once := func(format string, args ...any) {
		key := fmt.Sprintf(format, args...)
		if seen[key] {
			t.Fatalf("duplicate %s:\n%s", key, w.show())
		}
		seen[key] = true
	}
	used := map[cluster.ID]cluster.Capacity{}
	present := map[string]int{}
	for _, a := range w.allocs {
		if !a.ServerTerminal() && a.ClientStatus != cluster.ClientLost || w.keepsSlotWhileLost(a) {
			present[a.TaskGroup]++
		}
		if a.Terminal() || a.ClientStatus == cluster.ClientUnknown && replaceableWhenUnknown(a.Group()) {
			continue
		}
		if g := w.job.Group(a.TaskGroup); g != nil && g.Ordered && int(a.Index) >= g.Count {
			continue // it waits for its turn to stop
		}
		if w.isPrestaged(a) { // it can share capacity with the one that it waits for
			need := a.Group().Resources()
			if old := w.previous(a); old.NodeID == a.NodeID && !old.Terminal() {
				more := need.Minus(old.Group().Resources())
				need = cluster.Capacity{CPU: max(0, more.CPU), MemoryMB: max(0, more.MemoryMB), DiskMB: max(0, more.DiskMB)}
			}
			used[a.NodeID] = used[a.NodeID].Plus(need)
			continue
		}
		used[a.NodeID] = used[a.NodeID].Plus(a.Group().Resources())
		if w.job.IsSystem() && a.Role.Beside() && a.Job != w.job { // it took over while a server was older
			once("%s on %s", a.TaskGroup, a.NodeName)
		} else if w.job.IsSystem() {
			once("%s on %s%s", a.TaskGroup, a.NodeName, describeRole(a))
		} else if a.Role.Beside() && a.Job == w.job { // an older one can be the only one left
			once("%s[%d] beside another", a.TaskGroup, a.Index)
		} else {
			once("%s[%d]", a.TaskGroup, a.Index)
		}
		for _, port := range a.Ports {
			once("port %d on %s", port.Value, a.NodeName)
		}
		if f := newNodeFilter(a.Job, a.Group()); f.distinctJob && a.Job == w.job && placedNow(w, a) {
			for _, b := range w.allocs {
				if b != a && !b.Terminal() && b.NodeID == a.NodeID && b.Job == a.Job {
					t.Fatalf("%s and %s share node %s after\n%s%s", a.Name(), b.Name(), a.NodeName, w.describe(plan), w.show())
				}
			}
		}
		if g := w.job.Group(a.TaskGroup); g == nil || int(a.Index) >= max(g.Count, 1) {
			t.Fatalf("%s is not wanted", a.Name())
		}
	}
	for _, n := range w.nodes {
		if lack := n.Schedulable().Lacking(used[n.ID]); lack != "" {
			t.Fatalf("%s is overcommitted on %s:\n%s", lack, n.Name, w.show())
		}
	}
	frozen := w.deployment() != nil && w.deployment().Status == cluster.DeploymentFailed
	for _, g := range w.job.TaskGroups {
		if w.job.IsSystem() || frozen || g.Ordered || g.Parallelism > 0 {
			continue
		}
		if have := present[g.Name] + plan.Eval.QueuedAllocations[g.Name]; have < g.Count {
			t.Fatalf("group %s has %d placed or queued, want at least %d:\n%s", g.Name, have, g.Count, w.show())
		}
	}
}

// checkOrderedIndexes fails if a new allocation of an ordered group would not wait for one with its index
// that may still run.
func checkOrderedIndexes(t interface{ Fatalf(string, ...any) }, w *clusterSim) {
	for _, a := range w.allocs {
		if !placedNow(w, a) || !a.Group().HasStableIndexes() {
			continue
		}
		awaited := map[*cluster.Allocation]bool{a: true}
		for old := w.previous(a); old != nil; old = w.previous(old) {
			awaited[old] = true
		}
		for _, old := range w.allocs {
			node := w.nodes[slices.IndexFunc(w.nodes, func(n *cluster.Node) bool { return n.ID == old.NodeID })]
			if old.TaskGroup == a.TaskGroup && old.Index == a.Index && old.ClientStatus == cluster.ClientRunning && old.Group().HasStableIndexes() && node.Alive() && !awaited[old] {
				t.Fatalf("%s on %s does not wait for its predecessor on %s:\n%s", a.Name(), a.NodeName, old.NodeName, w.show())
			}
		}
	}
}

// keepsSlotWhileLost reports whether a lost allocation keeps its slot. A new version of the job
// ends that, unless it only scales a held deployment.
func (c *clusterSim) keepsSlotWhileLost(a *cluster.Allocation) bool {
	node := c.nodes[slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.ID == a.NodeID })]
	d := c.deployment()
	current := a.Job == c.job || d != nil && ofVersion(d, c.job) && a.Job.JobModifyIndex >= d.JobSpecModifyIndex
	return a.ClientStatus == cluster.ClientLost && a.Group().Unique() && current && a.Details().NextAllocation.IsZero() && !node.Alive()
}

func placedNow(w *clusterSim, a *cluster.Allocation) bool { return a.CreateIndex == w.index }

// runLeader resumes, promotes and watches the deployment, and schedules the due and blocked
// evaluations.
func runLeader(t *rapid.T, w *clusterSim) {
	if d := w.deployment(); d != nil && d.Active() {
		steer(w, cluster.DeploymentRunning)
		steer(w, "promoted")
		checkedPlan(t, w, w.newEval())
	}
	progress := Watch(w.input(nil))
	if progress.Deployment != nil {
		w.storeDeployment(progress.Deployment)
	}
	if progress.Eval != nil {
		checkedPlan(t, w, progress.Eval)
	}
	if d := w.deployment(); w.hasOrderedGroup() && (d == nil || !d.Active()) { // the reports of its nodes cause this one
		checkedPlan(t, w, w.newEval())
	}
	for _, e := range slices.Clone(w.evals) {
		if e.Status == cluster.EvalPending && e.WaitUntil <= w.now.UnixNano() || e.Status == cluster.EvalBlocked {
			checkedPlan(t, w, e)
		}
	}
}

func (c *clusterSim) hasOrderedGroup() bool {
	return slices.ContainsFunc(c.job.TaskGroups, func(g cluster.TaskGroup) bool { return g.HasStableIndexes() })
}

// hasPendingWork reports whether a deployment is active or an evaluation is pending.
func (c *clusterSim) hasPendingWork() bool {
	d := c.deployment()
	return d != nil && d.Active() ||
		slices.ContainsFunc(c.evals, func(e *cluster.Evaluation) bool { return e.Status == cluster.EvalPending })
}

// converge lets time pass without faults until nothing changes, and checks the final state.
func converge(t *rapid.T, w *clusterSim, kind string) {
	for _, n := range w.nodes {
		w.changeNode(n.Name, func(n *cluster.Node) {
			setNode(n, "ready", w.now)
			setNode(n, "drain-none", w.now)
			setNode(n, "eligible", w.now)
		})
	}
	w.older = false
	w.slow = rapid.IntRange(0, 3).Draw(t, "slow") == 0
	w.runAgents()
	checkedPlan(t, w, w.newEval()) // for the nodes and their unknown allocations
	const rounds = 60
	for round, idle := 1, false; round <= rounds; round++ {
		if !idle || round == rounds { // the last round covers deadlines that passed meanwhile
			before := slices.Clone(w.allocs)
			if round > 1 {
				w.runAgents()
			}
			runLeader(t, w)
			idle = round > 1 && slices.Equal(before, w.allocs) && !w.hasPendingWork()
		}
		w.now = w.now.Add(2 * time.Minute)
	}
	plan := Schedule(w.input(w.newEval()))
	if !isNoop(w, plan) {
		before := w.show()
		w.apply(&plan)
		t.Fatalf("no evaluation was requested for plan\n%sin state\n%s", w.describe(&plan), before)
	}
	if w.job.IsBatch() || len(plan.Eval.FailedTGAllocs) > 0 {
		return
	}
	d := w.deployment()
	if d != nil && d.Status == cluster.DeploymentFailed {
		return
	}
	if d != nil && d.Active() {
		t.Fatalf("the deployment never ends: %s\n%s", describeDeployment(w, d), w.show())
	}
	for _, g := range w.job.TaskGroups {
		current := 0
		for _, a := range w.allocs {
			if a.TaskGroup == g.Name && !a.Terminal() && a.Job.Version == w.job.Version {
				current++
			}
		}
		wanted := g.Count
		if kind == "system" {
			f := newNodeFilter(w.job, &g)
			wanted = 0
			for _, n := range w.nodes {
				if f.covers(n) && f.rejects(n) == nil {
					wanted++
				}
			}
		}
		if current != wanted {
			t.Fatalf("group %s has %d current allocations, want %d:\n%s", g.Name, current, wanted, w.show())
		}
	}
}

// Placing many allocations at once chooses the same nodes as placing them one by one.
func TestHeapAndScanAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		for i := range rapid.IntRange(1, 12).Draw(t, "nodes") {
			w.addNode([]string{fmt.Sprintf("n%d", i), fmt.Sprintf("cpu=%d", rapid.IntRange(1, 40).Draw(t, "cpu")*100),
				fmt.Sprintf("memory=%d", rapid.IntRange(1, 40).Draw(t, "memory")*100),
				"meta.rack=" + rapid.SampledFrom([]string{"r0", "r1", "r2"}).Draw(t, "rack")})
		}
		w.setJob("batch / web count=40 cpu=100 memory=50" + rapid.SampledFrom([]string{"", " spread=meta.rack", " spread=meta.rack:r0:60:r1:30",
			" spread=meta.rack:r0:30", " spread=meta.rack:r0:30:r1:0 spread=node.unique.id",
			" spread=node.unique.id", " spread=meta.rack spread=node.datacenter", " constraint=distinct_hosts", " dynamic=http",
			" affinity=meta.rack|=|r1|50", " affinity=node.unique.name|=|n1|-100 affinity=meta.rack|=|r2|30 spread=meta.rack",
			" constraint=distinct_property|meta.rack|3", " constraint=distinct_property|meta.rack|5 affinity=meta.rack|!=|r0|10 spread=node.unique.id"}).Draw(t, "extra"))
		p, q := newPlanner(w.input(w.newEval())), newPlanner(w.input(w.newEval()))
		g := &w.job.TaskGroups[0]
		scan, heap := newRanker(p, w.job, g, 1, 0), newRanker(q, w.job, g, minHeapPlacements, 0)
		for i := range 40 {
			want, got := scan.best(nil), heap.best(nil)
			if want != got {
				t.Fatalf("allocation %d: the heap chose node %d, the scan %d", i, got, want)
			}
			if want < 0 {
				break
			}
			placement := Placement{NodeID: p.nodes[want].ID, TaskGroup: "web", Needs: scan.need}
			for _, r := range []*ranker{scan, heap} {
				r.p.nodes[want] = r.p.nodes[want].With(&placement)
				r.changed(want, 1)
			}
		}
	})
}

// No property value exceeds its limit, and none with spare capacity is skipped.
func TestDistinctPropertyHolds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		racks := map[string]int{}
		for i := range rapid.IntRange(1, 8).Draw(t, "nodes") {
			words := []string{fmt.Sprintf("n%d", i), "cpu=99999", "memory=99999"}
			if rack := rapid.SampledFrom([]string{"r0", "r1", "r2", ""}).Draw(t, "rack"); rack != "" {
				racks[rack] = 0
				words = append(words, "meta.rack="+rack)
			}
			w.addNode(words)
		}
		limit, count := rapid.IntRange(1, 4).Draw(t, "limit"), rapid.IntRange(1, 15).Draw(t, "count")
		w.setJob(fmt.Sprintf("batch / web count=%d cpu=1 memory=10 constraint=distinct_property|meta.rack|%d", count, limit))
		w.schedule()
		for _, a := range w.allocs {
			node := w.nodes[slices.IndexFunc(w.nodes, func(n *cluster.Node) bool { return n.ID == a.NodeID })]
			racks[node.Meta["rack"]]++
		}
		for rack, n := range racks {
			if n > limit || rack == "" {
				t.Fatalf("%d allocations on rack %q, want at most %d on a named rack", n, rack, limit)
			}
		}
		if total, limit := len(w.allocs), min(count, limit*len(racks)); total != limit {
			t.Fatalf("%d placed, want %d: %v", total, limit, racks)
		}
	})
}

// Values with a target get their share, rounded, and the others split the rest evenly. Nodes
// without the attribute get nothing.
func TestSpreadTargetsAreMet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		w.addNode([]string{"bare", "cpu=20000", "memory=99999"})
		racks, rack := map[string]int{}, map[cluster.ID]string{}
		for i := range rapid.IntRange(4, 12).Draw(t, "nodes") {
			name := fmt.Sprintf("r%d", i%4)
			racks[name] = 0
			w.addNode([]string{fmt.Sprintf("n%d", i), "meta.rack=" + name, fmt.Sprintf("cpu=%d", rapid.IntRange(20000, 40000).Draw(t, "cpu")), "memory=99999"})
			rack[w.nodes[len(w.nodes)-1].ID] = name
		}
		count, left, spread := rapid.IntRange(1, 60).Draw(t, "count"), 100, "spread=meta.rack"
		named := map[string]int{}
		for i := range rapid.IntRange(1, 3).Draw(t, "targets") {
			name := fmt.Sprintf("r%d", i)
			named[name] = rapid.IntRange(0, left).Draw(t, "percent")
			left -= named[name]
			spread += fmt.Sprintf(":%s:%d", name, named[name])
		}
		w.setJob(fmt.Sprintf("batch / web count=%d cpu=100 memory=100 %s", count, spread))
		w.schedule()
		for _, a := range w.allocs {
			racks[rack[a.NodeID]]++
		}
		least, limit := 1<<30, 0
		for name, n := range racks {
			percent, share := named[name]
			if share && (n < percent*count/100 || n > (percent*count+99)/100) || name == "" {
				t.Fatalf("%d allocations with %s give %v: %q misses its target", count, spread, racks, name)
			}
			if !share {
				least, limit = min(least, n), max(limit, n)
			}
		}
		if limit-least > 1 {
			t.Fatalf("%d allocations with %s give %v, want a difference of at most 1", count, spread, racks)
		}
	})
}

// Counts per value differ by at most one, whatever the nodes' sizes and however many share a value.
func TestSpreadIsEven(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newClusterSim()
		racks := map[string]int{}
		for i := range rapid.IntRange(1, 12).Draw(t, "nodes") {
			rack := rapid.SampledFrom([]string{"r0", "r1", "r2"}).Draw(t, "rack")
			racks[rack] = 0
			w.addNode([]string{fmt.Sprintf("n%d", i), "meta.rack=" + rack, fmt.Sprintf("cpu=%d", rapid.IntRange(3000, 9000).Draw(t, "cpu"))})
		}
		w.setJob(fmt.Sprintf("batch / web count=%d cpu=100 memory=100 spread=meta.rack", rapid.IntRange(1, 30).Draw(t, "count")))
		plan := w.schedule()
		if len(plan.Eval.FailedTGAllocs) > 0 {
			t.Skip("a placement failed")
		}
		for _, a := range w.allocs {
			node := w.nodes[slices.IndexFunc(w.nodes, func(n *cluster.Node) bool { return n.ID == a.NodeID })]
			racks[node.Meta["rack"]]++
		}
		least, limit := 1<<30, 0
		for _, n := range racks {
			least, limit = min(least, n), max(limit, n)
		}
		if limit-least > 1 {
			t.Fatalf("spread is %v, want a difference of at most 1", racks)
		}
	})
}
