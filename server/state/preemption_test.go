package state

import (
	"reflect"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// storeWithPreemptor is storeWithAllocs with the job "db", whose priority is 10 higher.
func storeWithPreemptor(t *testing.T) (*testStore, []cluster.ID) {
	s, victims := storeWithAllocs(t)
	db := testJob("db")
	db.Priority = 60
	s.register(db)
	return s, victims
}

func preempting(node uint32, victims ...cluster.ID) cluster.Placement {
	return cluster.Placement{NodeID: id(node), TaskGroup: "web", Preemption: &cluster.Preemption{Victims: victims}}
}

func (s *testStore) preemptionEvals() (n int) {
	for eval := range s.Snapshot().PendingEvals() {
		if eval.TriggeredBy == cluster.TriggerPreemption && eval.JobID == "web" {
			n++
		}
	}
	return n
}

func TestPreemptionEvictsAndLinksBothSides(t *testing.T) {
	s, victims := storeWithPreemptor(t)
	if format := s.Snapshot().format(); format >= preemptionFormat {
		t.Errorf("format %d before any preemption, want less than %d", format, preemptionFormat)
	}
	plan := cluster.Plan{Places: []cluster.Placement{preempting(1, victims[0]), preempting(2, victims[1])}}
	if needs := Needs(&CommitPlan{Plan: plan}); needs != KindCommitPreemptions {
		t.Errorf("the plan needs %s, want %s", needs, KindCommitPreemptions)
	}
	if r := s.plan("db", plan); !r.IsComplete() {
		t.Fatalf("plan: %+v, want it complete", r)
	}
	sn, loaded := s.Snapshot(), restored(t, s.Store).Snapshot()
	for _, victim := range victims {
		a := sn.Alloc(victim)
		by := sn.Alloc(a.Details().PreemptedBy)
		if a.DesiredStatus != cluster.DesiredEvict || a.AllocModifyIndex != s.index || by == nil || !slices.Equal(by.PreemptedAllocations(), []cluster.ID{victim}) {
			t.Fatalf("%+v was preempted by %+v, want an eviction linked both ways", a, by)
		}
		for _, one := range []*cluster.Allocation{a, by} {
			if got := loaded.Alloc(one.ID); got.DesiredStatus != one.DesiredStatus || !reflect.DeepEqual(got.Rare, one.Rare) {
				t.Errorf("%+v was restored as %+v", one.Rare, got.Rare)
			}
		}
	}
	if n := s.preemptionEvals(); n != 1 {
		t.Errorf("the victims' job has %d evaluations, want 1", n)
	}
	if sn.format() != preemptionFormat || sn.RestoreNeeds() != KindCommitPreemptions {
		t.Errorf("format %d needs %s, want %d and %s", sn.format(), sn.RestoreNeeds(), preemptionFormat, KindCommitPreemptions)
	}
}

func TestDroppedPlacementEvictsNothing(t *testing.T) {
	closeNode := func(s *testStore, _ []cluster.ID, _ *cluster.Plan) {
		s.mustApply(&NodeEligibility{ID: id(1), Eligibility: cluster.NodeIneligible})
	}
	for _, c := range []struct {
		name    string
		change  func(s *testStore, victims []cluster.ID, plan *cluster.Plan)
		dropped []int
		evicted []bool
	}{
		{"one node has changed", closeNode, []int{0}, []bool{false, true}},
		{"the victims' priority was raised", func(s *testStore, _ []cluster.ID, _ *cluster.Plan) {
			web := testJob("web")
			web.Priority = 51
			s.register(web)
		}, []int{0, 1}, []bool{false, false}},
		{"an awaited allocation is not stopping", func(_ *testStore, victims []cluster.ID, plan *cluster.Plan) {
			plan.Places[0].Preemption = &cluster.Preemption{Awaited: victims[:1]}
		}, []int{0}, []bool{false, true}},
		{"an earlier placement evicts the awaited allocation", func(_ *testStore, victims []cluster.ID, plan *cluster.Plan) {
			plan.Places[1] = cluster.Placement{NodeID: id(1), TaskGroup: "web", Preemption: &cluster.Preemption{Awaited: victims[:1]}}
		}, nil, []bool{true, false}},
		{"an allocation that was to leave the node stays", func(s *testStore, victims []cluster.ID, plan *cluster.Plan) {
			plan.Places[0].Previous = s.place("db", 2)[0]
			plan.Stops = []cluster.Stop{{ID: plan.Places[0].Previous}}
			closeNode(s, victims, plan)
		}, []int{0, 1}, []bool{false, false}},
		{"the victims have stopped by themselves", func(s *testStore, victims []cluster.ID, _ *cluster.Plan) {
			s.report(cluster.AllocUpdate{ID: victims[0], ClientStatus: cluster.ClientComplete})
			s.mustApply(&StopAllocs{Stops: []cluster.Stop{{ID: victims[1]}}})
		}, nil, []bool{false, false}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, victims := storeWithPreemptor(t)
			plan := cluster.Plan{SnapshotIndex: s.index, Places: []cluster.Placement{preempting(1, victims[0]), preempting(2, victims[1])}}
			c.change(s, victims, &plan)
			if r := s.plan("db", plan); !slices.Equal(r.Dropped, c.dropped) {
				t.Errorf("dropped %v, want %v", r.Dropped, c.dropped)
			}
			for i, victim := range victims {
				if a := s.Snapshot().Alloc(victim); a.DesiredStatus == cluster.DesiredEvict != c.evicted[i] {
					t.Errorf("victim %d has the desired status %s, want evicted = %v", i, a.DesiredStatus, c.evicted[i])
				}
			}
			if n := s.preemptionEvals(); n > 0 != slices.Contains(c.evicted, true) {
				t.Errorf("the victims' job has %d evaluations, want some only after an eviction", n)
			}
		})
	}
}
