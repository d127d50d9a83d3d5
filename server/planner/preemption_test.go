package planner

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
	"pgregory.net/rapid"
)

// addPreemptingNode registers a ready node that supports preemption.
func (l *testState) addPreemptingNode(id cluster.ID) {
	node := newNode(id, id.Short())
	node.Attributes[cluster.AttributePreemption] = "1"
	l.apply(&state.RegisterNode{At: 1, Node: node})
	l.apply(&state.NodeStatus{At: 1, ID: id, Status: cluster.NodeStatusReady})
}

func (l *testState) enablePreemption() {
	swap, _ := l.Snapshot().PutSchedulerConfig(cluster.SchedulerConfig{PreemptionConfig: cluster.PreemptionConfig{BatchSchedulerEnabled: true, ServiceSchedulerEnabled: true}})
	l.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}})
}

// desired lists the job of each allocation that should run, sorted.
func (l *testState) desired() (jobs []string) {
	for a := range l.Snapshot().Allocs() {
		if !a.Terminal() {
			jobs = append(jobs, a.JobID())
		}
	}
	slices.Sort(jobs)
	return jobs
}

// exitStopping reports the stopping allocations as complete, and whether there were any.
func (l *testState) exitStopping() (found bool) {
	for a := range l.Snapshot().Allocs() {
		if a.ServerTerminal() && a.Occupies() {
			l.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientComplete}}})
			found = true
		}
	}
	return found
}

func TestBlockedJobPreemptsAsSoonAsItMay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.addPreemptingNode(nodeID)
		p, _ := l.planner()
		go p.planEvaluations(t.Context())
		expect := func(when string, want ...string) {
			t.Helper()
			<-time.After(2 * blockedBackoff.Max)
			synctest.Wait()
			if got := l.desired(); !slices.Equal(got, want) {
				t.Fatalf("%s: %v should run, want %v", when, got, want)
			}
		}
		l.submit("low", 20, 1, 2000)
		l.submit("other", 80, 1, 2000)
		expect("at first", "low", "other")
		l.submit("high", 80, 2, 2000)
		expect("while preemption is off", "low", "other")
		l.enablePreemption()
		expect("once it is enabled", "high", "other")
		l.submit("other", 30, 1, 2000)
		expect("once the other job's priority is lower", "high", "high")
		l.exitStopping()
		l.complete("high")
		expect("once there is capacity again", "low", "other")
	})
}

func TestNothingIsPreemptedBesideAnOlderServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.addPreemptingNode(nodeID)
		l.enablePreemption()
		p, _ := l.planner()
		p.config.Understood = func(kind state.Kind) error {
			if kind >= state.KindCommitPreemptions {
				return cluster.NeedsUpgrade("server b is older")
			}
			return nil
		}
		go p.planEvaluations(t.Context())
		l.submit("low", 20, 1, 4000)
		synctest.Wait()
		l.submit("high", 80, 1, 4000)
		synctest.Wait()
		if got := l.desired(); !slices.Equal(got, []string{"low"}) {
			t.Errorf("%v should run, want only the first job", got)
		}
	})
}

// Jobs with changing priorities compete for a few nodes. Their plans are made on one snapshot and
// committed in any order, while nodes change. No node is ever overcommitted, nothing is evicted
// without a placement, and the evictions come to an end.
func TestConcurrentPreemptionsAreSafeAndEnd(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		l := newTestState(t)
		l.enablePreemption()
		nodes := []cluster.ID{{1}, {2}, {3}}[:rapid.IntRange(1, 3).Draw(r, "nodes")]
		for _, id := range nodes {
			l.addPreemptingNode(id)
		}
		p, _ := l.planner()
		shapes := map[string]int{}
		submit := func() {
			name := fmt.Sprint("job", rapid.IntRange(0, 5).Draw(r, "job"))
			if shapes[name] == 0 {
				shapes[name] = rapid.IntRange(1, 8).Draw(r, "size")
			}
			job := newJob(name, 1+shapes[name]%3, 500*shapes[name])
			job.Priority = rapid.SampledFrom([]int{10, 20, 25, 30, 50, 90}).Draw(r, "priority")
			if shapes[name]%2 == 1 {
				job.TaskGroups[0].Networks = []cluster.Network{{ReservedPorts: []cluster.Port{{Label: "http", Value: 80}}}}
			}
			l.register(job)
		}
		for range rapid.IntRange(1, 8).Draw(r, "rounds") {
			for range rapid.IntRange(0, 3).Draw(r, "submissions") {
				submit()
			}
			planConcurrently(r, l, p, func() {
				switch rapid.IntRange(0, 7).Draw(r, "event") {
				case 0:
					submit()
				case 1:
					l.exitStopping()
				case 2: // drops the placements on the node
					id := rapid.SampledFrom(nodes).Draw(r, "node")
					l.apply(&state.NodeEligibility{ID: id, Eligibility: cluster.NodeIneligible})
					l.apply(&state.NodeEligibility{ID: id, Eligibility: cluster.NodeEligible})
				}
			})
		}
		for round := 0; planConcurrently(r, l, p, func() {}) || l.exitStopping(); round++ {
			if round == 50 {
				r.Fatalf("the evictions do not end: %v", l.desired())
			}
		}
	})
}

// planConcurrently plans each job's first open evaluation on one snapshot, and commits the plans in
// random order, each after calling meanwhile. It reports whether there was any plan.
func planConcurrently(t *rapid.T, l *testState, p *Planner, meanwhile func()) bool {
	snapshot, q := l.Snapshot(), newEvalQueue()
	var plans []*cluster.Plan
	for _, eval := range rapid.Permutation(slices.Concat(slices.Collect(snapshot.PendingEvals()), slices.Collect(snapshot.BlockedEvals()))).Draw(t, "evals") {
		if slices.ContainsFunc(plans, func(other *cluster.Plan) bool { return other.JobID == eval.JobID }) {
			continue
		}
		if plan := p.prepare(t.Context(), snapshot, eval, q); plan != nil {
			plans = append(plans, plan)
		} else if len(q.wakeup) > 0 {
			t.Fatalf("the overlay rejected the plan for %s, although the state is unchanged", eval.JobID)
		}
	}
	for _, plan := range rapid.Permutation(plans).Draw(t, "commits") {
		meanwhile()
		result, err := p.commit(t.Context(), snapshot.Eval(plan.Eval.ID), plan)
		if err != nil {
			t.Fatal(err)
		}
		q.finish(result)
		checkPreemptions(t, l.Snapshot())
	}
	q.collect(&p.overlay)
	return len(plans) > 0
}

// checkPreemptions checks the newest evictions, and that the allocations that may be running fit on
// each node, now and once the stopping ones have exited.
func checkPreemptions(t *rapid.T, sn *state.Snapshot) {
	for node := range sn.Nodes() {
		allocs := slices.Collect(sn.AllocsByNode(node.ID))
		var now, later struct{ cpu, ports int }
		for _, a := range allocs {
			if a.DesiredStatus == cluster.DesiredEvict && a.AllocModifyIndex == sn.Index() {
				by := sn.Alloc(a.Details().PreemptedBy)
				if by == nil || by.NodeID != a.NodeID || by.CreateIndex != sn.Index() || sn.PriorityOf(by) < sn.PriorityOf(a)+10 {
					t.Fatalf("%s was evicted for %+v, want a new allocation on its node with at least 10 more priority", a.Name(), by)
				}
			}
			waits := slices.ContainsFunc(allocs, func(b *cluster.Allocation) bool {
				return b.Occupies() && (a.Details().Preemption.Includes(b.ID) || a.Details().PreviousAllocation == b.ID)
			})
			if a.Occupies() && !waits {
				now.cpu, now.ports = now.cpu+a.Group().Resources().CPU, now.ports+len(a.Ports)
			}
			if !a.Terminal() {
				later.cpu, later.ports = later.cpu+a.Group().Resources().CPU, later.ports+len(a.Ports)
			}
		}
		if max(now.cpu, later.cpu) > 4000 || max(now.ports, later.ports) > 1 {
			t.Fatalf("node %s has %+v now, and %+v later; want at most 4000 MHz and 1 port", node.Name, now, later)
		}
	}
}

// It records who took its place.
func TestGCKeepsEvictedAllocUntilItIsReplaced(t *testing.T) {
	for _, jobType := range []string{cluster.JobTypeService, cluster.JobTypeBatch} {
		t.Run(jobType, func(t *testing.T) { testGCKeepsEvictedAlloc(t, jobType) })
	}
}

func testGCKeepsEvictedAlloc(t *testing.T, jobType string) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.addPreemptingNode(nodeID)
		l.enablePreemption()
		p, _ := l.planner()
		go p.planEvaluations(t.Context())
		job := newJob("web", 1, 4000)
		job.Type = jobType
		l.register(job)
		synctest.Wait()
		victim := slices.Collect(l.Snapshot().Allocs())[0].ID
		isGarbage := func() bool {
			synctest.Wait()
			return slices.Contains(garbageAt(l.Snapshot(), time.Now(), true).Allocs, victim)
		}
		l.submit("high", 80, 1, 4000)
		synctest.Wait()
		if !l.exitStopping() || isGarbage() {
			t.Error("the allocation was not evicted, or is collected before it is replaced")
		}
		l.complete("high")
		if !isGarbage() {
			t.Error("the allocation is kept after it was replaced")
		}
	})
}
