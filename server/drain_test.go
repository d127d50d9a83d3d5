package server

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// drain starts, changes or cancels the drain of a node.
func (s *testServer) drain(id cluster.ID, spec *cluster.DrainSpec) {
	s.t.Helper()
	now := time.Now()
	command := &state.DrainNode{At: now.UnixNano(), ID: id, Spec: spec, MarkEligible: true}
	if spec == nil {
		command.Evals = EvalsForNode(s.Snapshot(), s.Snapshot().Node(id), now)
	}
	_, err := s.Apply(context.Background(), command)
	s.must(err)
}

// allocsOnNode returns the job's allocations on the node whose tasks may be running.
func allocsOnNode(sn *state.Snapshot, job string, id cluster.ID) (allocs []*cluster.Allocation) {
	for a := range sn.AllocsByNode(id) {
		if a.JobID() == job && a.Occupies() {
			allocs = append(allocs, a)
		}
	}
	return allocs
}

// drainEndedWith reports whether the node's drain has ended with the given status.
func drainEndedWith(sn *state.Snapshot, id cluster.ID, status string) bool {
	n := sn.Node(id)
	return n.DrainStrategy == nil && n.LastDrain != nil && n.LastDrain.Status == status
}

// setEligible sets a node's scheduling eligibility.
func (s *testServer) setEligible(id cluster.ID, eligibility string) {
	s.t.Helper()
	_, err := s.Apply(context.Background(), &state.NodeEligibility{At: 1, ID: id, Eligibility: eligibility})
	s.must(err)
}

// withJobType returns a copy of the job with another type.
func withJobType(job *cluster.Job, kind string) *cluster.Job {
	next := cluster.DefaultJob(kind)
	next.ID, next.Name = job.ID, job.Name
	group := cluster.DefaultGroup(&next)
	group.Name, group.Count, group.Tasks = "app", job.TaskGroups[0].Count, job.TaskGroups[0].Tasks
	next.TaskGroups = []cluster.TaskGroup{group}
	return &next
}

// Service allocations migrate one by one, system allocations stop last, and the node events record
// it.
func TestDrainMigratesServicesBeforeSystemJobs(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 2000)
	l.startClients(nodeID)
	l.register(newJob("web", 3, 100))
	l.register(withJobType(newJob("agent", 1, 10), cluster.JobTypeSystem))
	l.eventually("all healthy", func(sn *state.Snapshot) bool {
		return len(healthyAllocs(sn, "web")) == 3 && len(healthyAllocs(sn, "agent")) == 1 && noPendingEvals(sn)
	})
	l.registerNode(otherID, 2000)
	l.startClients(otherID)
	l.eventually("allocations on the second node", func(sn *state.Snapshot) bool { return len(healthyAllocs(sn, "agent")) == 2 && noPendingEvals(sn) })
	from := l.Snapshot().Index()
	l.drain(nodeID, &cluster.DrainSpec{Deadline: time.Hour})
	sn := l.eventually("the end of the drain", func(sn *state.Snapshot) bool {
		if n := 3 - len(healthyAllocs(sn, "web")); n > 1 {
			t.Fatalf("%d allocations are down at a time, want at most 1", n)
		}
		if len(allocsOnNode(sn, "web", nodeID)) > 0 && len(allocsOnNode(sn, "agent", nodeID)) == 0 {
			t.Fatal("the system job was drained before the service")
		}
		return drainEndedWith(sn, nodeID, cluster.DrainStatusComplete)
	})
	node := sn.Node(nodeID)
	if node.SchedulingEligibility != cluster.NodeIneligible || len(healthyAllocs(sn, "web")) != 3 || len(allocsOnNode(sn, "agent", otherID)) != 1 {
		t.Errorf("after the drain: %+v, want it ineligible and all allocations running elsewhere", node)
	}
	last := node.Events[len(node.Events)-1]
	if last.Message != "Node drain complete" || last.Subsystem != "Drain" || last.Details != nil || last.CreateIndex <= from {
		t.Errorf("the node events end with %+v, want \"Node drain complete\"", last)
	}
	var moved []cluster.Evaluation
	for eval := range sn.Evals() {
		if eval.TriggeredBy == cluster.TriggerNodeDrain {
			moved = append(moved, *eval)
		}
	}
	if len(moved) < 4 || moved[0].NodeID != nodeID || moved[0].CreateTime == 0 {
		t.Errorf("drain evaluations = %+v, want at least 4, starting with this node", moved)
	}
	l.drain(nodeID, nil)
	l.eventually("allocations on the node", func(sn *state.Snapshot) bool { return sn.Node(nodeID).Ready() && len(healthyAllocs(sn, "agent")) == 2 })
}

func healthyAllocs(sn *state.Snapshot, job string) []*cluster.Allocation {
	return slices.DeleteFunc(activeAllocs(sn, job), func(a *cluster.Allocation) bool { return a.Health != cluster.HealthHealthy })
}

// The leader keeps no drain state in memory, so a new leader continues a drain in progress.
func TestDrainSurvivesLeaderRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := startServer(t, dir)
	l.registerNode(nodeID, 2000)
	stop := l.startClients(nodeID)
	l.register(newJob("web", 2, 100))
	l.eventually("all healthy", func(sn *state.Snapshot) bool { return len(healthyAllocs(sn, "web")) == 2 && noPendingEvals(sn) })
	stop()
	l.registerNode(otherID, 2000)
	l.drain(nodeID, &cluster.DrainSpec{Deadline: time.Hour})
	l.eventually("the first allocation to migrate", func(sn *state.Snapshot) bool {
		return len(activeAllocs(sn, "web")) == 2 && len(allocsOnNode(sn, "web", otherID)) == 1 && noPendingEvals(sn)
	})
	l.must(l.stop())
	l = startServer(t, dir)
	if l.Snapshot().Node(nodeID).DrainStrategy == nil {
		t.Fatal("the drain was lost in the restart")
	}
	l.startClients(nodeID, otherID)
	sn := l.eventually("the end of the drain", func(sn *state.Snapshot) bool { return drainEndedWith(sn, nodeID, cluster.DrainStatusComplete) })
	if len(allocsOnNode(sn, "web", otherID)) != 2 {
		t.Error("the other node does not have both allocations")
	}
}

// Until the deadline, services stay if there is no capacity elsewhere, and batch jobs always stay.
func TestDrainEndsAtDeadline(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.startClients(nodeID)
	l.register(newJob("web", 2, 300))
	batch := withJobType(newJob("work", 1, 100), cluster.JobTypeBatch)
	l.register(batch)
	l.eventually("all running", func(sn *state.Snapshot) bool {
		return len(healthyAllocs(sn, "web")) == 2 && len(activeAllocs(sn, "work")) == 1 && noPendingEvals(sn)
	})
	l.registerNode(otherID, 200)
	l.startClients(otherID)
	l.drain(nodeID, &cluster.DrainSpec{})
	sn := l.eventually("a blocked evaluation", func(sn *state.Snapshot) bool {
		for range sn.BlockedEvals() {
			return noPendingEvals(sn)
		}
		return false
	})
	if len(allocsOnNode(sn, "web", nodeID)) != 2 || len(allocsOnNode(sn, "work", nodeID)) != 1 {
		t.Error("an allocation was stopped without capacity for its replacement")
	}
	for eval := range sn.BlockedEvals() {
		if eval.JobID != "web" || eval.QueuedAllocations["app"] != 1 || eval.FailedTGAllocs["app"].NodesExhausted != 1 {
			t.Errorf("blocked evaluation = %+v, want web with 1 queued and 1 node exhausted", eval)
		}
	}
	l.drain(nodeID, &cluster.DrainSpec{Deadline: 500 * time.Millisecond})
	sn = l.eventually("the end of the drain", func(sn *state.Snapshot) bool {
		return drainEndedWith(sn, nodeID, cluster.DrainStatusComplete) && len(allocsOnNode(sn, "work", otherID)) == 1
	})
	if events := sn.Node(nodeID).Events; events[len(events)-1].Details["deadline_reached"] != "true" {
		t.Errorf("the node events end with %+v, want deadline_reached", events[len(events)-1])
	}
	if len(activeAllocs(sn, "web")) != 0 {
		t.Errorf("%d allocations were placed, want 0", len(activeAllocs(sn, "web")))
	}
	l.drain(nodeID, nil)
	l.eventually("all to run again", func(sn *state.Snapshot) bool { return len(healthyAllocs(sn, "web")) == 2 })
}

// A forced drain stops all allocations at once, except those that it is asked to ignore.
func TestForcedDrainCanIgnoreSystemJobs(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.registerNode(otherID, 1000)
	l.setEligible(otherID, cluster.NodeIneligible)
	l.startClients(nodeID, otherID)
	l.register(newJob("web", 3, 100))
	l.register(withJobType(newJob("agent", 1, 10), cluster.JobTypeSystem))
	l.eventually("all running", func(sn *state.Snapshot) bool {
		return len(healthyAllocs(sn, "web")) == 3 && len(healthyAllocs(sn, "agent")) == 1 && noPendingEvals(sn)
	})
	l.setEligible(otherID, cluster.NodeEligible)
	l.drain(nodeID, &cluster.DrainSpec{Deadline: -1, IgnoreSystemJobs: true})
	sn := l.eventually("the end of the drain", func(sn *state.Snapshot) bool {
		return drainEndedWith(sn, nodeID, cluster.DrainStatusComplete) && noPendingEvals(sn)
	})
	if len(allocsOnNode(sn, "web", nodeID)) != 0 || len(allocsOnNode(sn, "agent", nodeID)) != 1 || len(activeAllocs(sn, "web")) != 3 {
		t.Errorf("drained node has %d web and %d agent allocations, %d web in total; want 0, 1, 3", len(allocsOnNode(sn, "web", nodeID)), len(allocsOnNode(sn, "agent", nodeID)), len(activeAllocs(sn, "web")))
	}
	plans := 0
	for eval := range sn.EvalsByJob("default", "web") {
		if eval.TriggeredBy == cluster.TriggerNodeDrain {
			plans++
		}
	}
	if plans != 1 {
		t.Errorf("the forced drain took %d plans, want 1", plans)
	}
}

func TestCanceledDrainLeavesNoExtraAllocation(t *testing.T) {
	t.Parallel()
	for health, wantNode := range map[cluster.HealthStatus]cluster.ID{cluster.HealthHealthy: otherID, cluster.HealthUnhealthy: nodeID} {
		l := startServer(t, t.TempDir())
		addNode := func(id cluster.ID) {
			node := nodeWithCapacity(id, 1000)
			node.Drivers["docker"] = cluster.DriverState{Detected: true, Healthy: true}
			l.must(l.Register(t.Context(), node))
		}
		addNode(nodeID)
		l.startClients(nodeID)
		job := newJob("web", 1, 100)
		job.TaskGroups[0].Services, job.TaskGroups[0].Tasks[0].Driver = []cluster.Service{{Name: "web"}}, "docker"
		l.register(job)
		l.eventually("the deployment", func(sn *state.Snapshot) bool {
			d := sn.LatestDeployment(job.Namespace, job.ID)
			return d != nil && !d.Active()
		})
		addNode(otherID)
		l.drain(nodeID, &cluster.DrainSpec{Deadline: time.Hour})
		sn := l.eventually("a surge allocation", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 2 })
		l.drain(nodeID, nil)
		l.eventually("the evaluation of the cancellation", noPendingEvals)
		l.must(l.Report(t.Context(), otherID, []cluster.AllocUpdate{{ID: allocsOnNode(sn, "web", otherID)[0].ID, ClientStatus: cluster.ClientRunning, Health: health}}))
		if left := activeAllocs(l.eventually("the evaluation of the report", noPendingEvals), "web"); len(left) != 1 || left[0].NodeID != wantNode {
			t.Errorf("health %v: %d allocations run, want one on node %s", health, len(left), wantNode)
		}
	}
}
