package state

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

// storeWithUnknownAlloc returns a store in which a job's first allocation is unknown because its
// node is disconnected.
func storeWithUnknownAlloc(t *testing.T) (*testStore, cluster.ID) {
	s, ids := storeWithAllocs(t)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, Passing: 1, Health: cluster.HealthHealthy, HealthTime: 3})
	s.mustApply(&NodeStatus{ID: s.Snapshot().Alloc(ids[0]).NodeID, Status: cluster.NodeStatusDisconnected})
	s.plan("web", cluster.Plan{Unknown: []cluster.ID{ids[0]}, Waits: []cluster.Wait{{ID: ids[0], FollowupEvalID: id(900)}}})
	a := s.Snapshot().Alloc(ids[0])
	if a.ClientStatus != cluster.ClientUnknown || a.DesiredStatus != cluster.DesiredRun || a.Passing != 0 || a.AllocModifyIndex != s.index ||
		a.Details().FollowupEvalID != id(900) || a.Details().ClientDescription != nodeUnreachableDescription || a.Health != cluster.HealthHealthy {
		t.Fatalf("unknown allocation: %+v, %+v; want it healthy, with a follow-up evaluation", a, a.Details())
	}
	if g := s.Snapshot().JobSummary("default", "web").Summary["web"]; g.Unknown != 1 || g.Running != 0 {
		t.Fatalf("summary: %+v, want 1 unknown and none running", g)
	}
	return s, ids[0]
}

func TestUnknownAllocRecoversWithNode(t *testing.T) {
	s, id := storeWithUnknownAlloc(t)
	node := s.Snapshot().Alloc(id).NodeID
	used := s.Snapshot().Usage(node).Capacity
	report := cluster.AllocUpdate{ID: id, ClientStatus: cluster.ClientRunning, Passing: 1, ClientDescription: "fine"}
	s.report(report)
	if a := s.Snapshot().Alloc(id); a.ClientStatus != cluster.ClientUnknown || a.Passing != 0 || a.Details().ClientDescription != nodeUnreachableDescription {
		t.Fatalf("allocation on a disconnected node = %+v, want unknown and not passing", a)
	}
	s.mustApply(&NodeStatus{ID: node, Status: cluster.NodeStatusReady})
	a := s.Snapshot().Alloc(id)
	if a.ClientStatus != cluster.ClientUnknown || a.AllocModifyIndex != s.index {
		t.Fatalf("allocation = %+v, want unknown with a new AllocModifyIndex", a)
	}
	s.report(report)
	a = s.Snapshot().Alloc(id)
	if a.ClientStatus != cluster.ClientRunning || a.Passing != 1 || !a.Details().FollowupEvalID.IsZero() || a.Details().ClientDescription != "fine" {
		t.Fatalf("after reconnecting: %+v %+v, want running without a follow-up evaluation", a, a.Details())
	}
	if got := s.Snapshot().Usage(node).Capacity; got != used {
		t.Errorf("node usage = %v, want %v", got, used)
	}
}

func TestUnknownAllocCanCompleteOrBeLost(t *testing.T) {
	s, id := storeWithUnknownAlloc(t)
	s.report(cluster.AllocUpdate{ID: id, ClientStatus: cluster.ClientComplete, TaskStates: deadTaskStates(0)})
	if a := s.Snapshot().Alloc(id); a.ClientStatus != cluster.ClientComplete {
		t.Errorf("completed on a disconnected node: %v, want complete", a.ClientStatus)
	}
	s.plan("web", cluster.Plan{Unknown: []cluster.ID{id}})
	if a := s.Snapshot().Alloc(id); a.ClientStatus != cluster.ClientComplete {
		t.Errorf("a complete allocation became %v", a.ClientStatus)
	}

	s, id = storeWithUnknownAlloc(t)
	s.plan("web", cluster.Plan{Stops: []cluster.Stop{{ID: id, Lost: true, Description: "too late"}}})
	s.mustApply(&NodeStatus{ID: s.Snapshot().Alloc(id).NodeID, Status: cluster.NodeStatusReady})
	s.report(cluster.AllocUpdate{ID: id, ClientStatus: cluster.ClientRunning, Passing: 1})
	if a := s.Snapshot().Alloc(id); a.ClientStatus != cluster.ClientLost || a.DesiredStatus != cluster.DesiredStop || a.Passing != 0 {
		t.Errorf("lost allocation = %v, desired %v; want lost, stop", a.ClientStatus, a.DesiredStatus)
	}
}

// A plan is written in the first release's format unless it needs a newer one.
func TestPlanUsesOldestSufficientVersion(t *testing.T) {
	for version, plan := range map[byte]cluster.Plan{1: {Namespace: "default"}, 2: {Namespace: "default", Unknown: []cluster.ID{id(1)}}} {
		entry, err := Encode(&CommitPlan{Plan: plan})
		if err != nil || entry[1] != version {
			t.Errorf("version %d of a plan is written as %d: %v", version, entry[1], err)
		}
	}
}
