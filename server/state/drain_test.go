package state

import (
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// storeWithNode returns a store with one node, and a function that reads the node.
func storeWithNode(t *testing.T) (s *testStore, node func() *cluster.Node) {
	s = newTestStore(t)
	s.mustApply(&RegisterNode{At: s.now, Node: testNode(1)})
	return s, func() *cluster.Node { return s.Snapshot().Node(id(1)) }
}

func TestDrainedNodeStaysIneligible(t *testing.T) {
	s, node := storeWithNode(t)
	start := time.Unix(1_700_000_100, 0).UTC()
	event := &cluster.NodeEvent{Message: "Node drain strategy set", Subsystem: "Drain"}
	s.mustApply(&DrainNode{At: start.UnixNano(), ID: id(1), Spec: &cluster.DrainSpec{Deadline: time.Hour}, Meta: map[string]string{"why": "disk"}, Event: event})
	n := node()
	want := &cluster.DrainStrategy{DrainSpec: cluster.DrainSpec{Deadline: time.Hour}, ForceDeadline: start.Add(time.Hour), StartedAt: start}
	if !reflect.DeepEqual(n.DrainStrategy, want) || n.Ready() || n.LastDrain.Status != cluster.DrainStatusDraining || n.LastDrain.Meta["why"] != "disk" {
		t.Fatalf("after the start: %+v, %+v; want draining with %+v", n, n.LastDrain, want)
	}
	if e := n.Events[len(n.Events)-1]; e.Message != event.Message || e.CreateIndex != s.index {
		t.Errorf("the node events end with %+v, want %q", e, event.Message)
	}

	// A node that registers again without drain information keeps draining.
	again := testNode(1)
	again.NodeClass, again.SchedulingEligibility = "big", cluster.NodeEligible
	s.mustApply(&RegisterNode{At: s.now, Node: again})
	if n = node(); n.NodeClass != "big" || n.Ready() || !reflect.DeepEqual(n.DrainStrategy, want) {
		t.Errorf("after registering again: %+v, want class big and the same drain", n)
	}
	if r := s.tryApply(&NodeEligibility{At: s.now, ID: id(1), Eligibility: cluster.NodeEligible}); cluster.CodeOf(r[0].Err) != cluster.CodeRejected {
		t.Errorf("marking a draining node eligible: %v, want CodeRejected", r[0].Err)
	}
	s.mustApply(&NodeEligibility{At: s.now, ID: id(1), Eligibility: cluster.NodeIneligible})

	// A changed drain continues with a new deadline.
	s.mustApply(&DrainNode{At: start.Add(time.Minute).UnixNano(), ID: id(1), Spec: &cluster.DrainSpec{Deadline: -1, IgnoreSystemJobs: true}, Meta: map[string]string{"who": "me"}})
	n = node()
	if d := n.DrainStrategy; !d.StartedAt.Equal(start) || !d.ForceDeadline.Equal(start.Add(time.Minute)) || !d.IgnoreSystemJobs ||
		!d.Forced(time.Time{}) || !reflect.DeepEqual(n.LastDrain.Meta, map[string]string{"why": "disk", "who": "me"}) {
		t.Errorf("after the change: %+v, %+v; want a forced drain with merged meta", d, n.LastDrain)
	}

	// An EndDrain based on the state before the change is ignored.
	s.mustApply(&EndDrain{At: s.now, ID: id(1), ModifyIndex: n.ModifyIndex - 1})
	if node().DrainStrategy == nil {
		t.Fatal("a stale EndDrain ended the drain")
	}
	s.mustApply(&EndDrain{At: start.Add(2 * time.Minute).UnixNano(), ID: id(1), ModifyIndex: n.ModifyIndex, Event: &cluster.NodeEvent{Message: "Node drain complete"}})
	n = node()
	if last := n.LastDrain; n.DrainStrategy != nil || n.SchedulingEligibility != cluster.NodeIneligible || last.Status != cluster.DrainStatusComplete ||
		!last.UpdatedAt.Equal(start.Add(2*time.Minute)) || !last.StartedAt.Equal(start) || len(last.Meta) != 2 {
		t.Errorf("after the end: %+v, %+v; want ineligible and complete", n, last)
	}
	s.mustApply(&DrainNode{At: s.now, ID: id(1), MarkEligible: true})
	if n = node(); !n.Ready() || n.LastDrain.Status != cluster.DrainStatusComplete {
		t.Errorf("marked eligible: %+v, %+v; want ready and complete", n, n.LastDrain)
	}
	if index := node().ModifyIndex; s.mustApply(&DrainNode{At: s.now, ID: id(1), MarkEligible: true}) == nil || node().ModifyIndex != index {
		t.Error("canceling a nonexistent drain changed the node")
	}
}

func TestDrainCanBeCanceled(t *testing.T) {
	for _, open := range []bool{true, false} {
		s, node := storeWithNode(t)
		s.mustApply(&DrainNode{At: s.now, ID: id(1), Spec: &cluster.DrainSpec{}})
		if d := node().DrainStrategy; !d.ForceDeadline.IsZero() || d.Forced(time.Unix(1<<40, 0)) {
			t.Errorf("a drain without a deadline is forced: %+v", d)
		}
		s.mustApply(&DrainNode{At: s.now, ID: id(1), MarkEligible: open})
		if n := node(); n.DrainStrategy != nil || n.Ready() != open || n.LastDrain.Status != cluster.DrainStatusCanceled {
			t.Errorf("canceled, eligible %v: %+v, %+v; want no drain and that eligibility", open, n, n.LastDrain)
		}
	}
	s, _ := storeWithNode(t)
	if r := s.tryApply(&DrainNode{ID: id(9), Spec: &cluster.DrainSpec{}}); cluster.CodeOf(r[0].Err) != cluster.CodeNotFound {
		t.Errorf("draining a missing node: %v, want CodeNotFound", r[0].Err)
	}
	if r := s.tryApply(&EndDrain{ID: id(9)}); r[0].Err != nil {
		t.Errorf("EndDrain of a missing node: %v, want nil", r[0].Err)
	}
}

// Later releases must read what any release has written.
func TestDrainCommandsStayReadable(t *testing.T) {
	node := cluster.ID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}
	for text, want := range map[string]Command{
		"1001270201720102030405060708090a0b0c0d0e0f10010e0100010006726561736f6e046469736b0000": &DrainNode{At: 1, RequestID: "r", ID: node,
			Spec: &cluster.DrainSpec{Deadline: 7, IgnoreSystemJobs: true}, Meta: map[string]string{"reason": "disk"}},
		"110113020102030405060708090a0b0c0d0e0f100700": &EndDrain{At: 1, ID: node, ModifyIndex: 7},
	} {
		entry, err := hex.DecodeString(text)
		if err != nil {
			t.Fatal(err)
		}
		commands, err := decodeEntry(entry, nil)
		if err != nil || len(commands) != 1 || !reflect.DeepEqual(commands[0], want) {
			t.Errorf("%s is read as %+v, %v, want %+v", text, commands, err, want)
		}
	}
}

// The queued count of a canceled evaluation is ignored once another has superseded it, even in the
// same plan.
func TestCanceledEvaluationsQueueNothing(t *testing.T) {
	s := newTestStore(t)
	job := testJob("web")
	s.mustApply(&RegisterJob{At: s.now, Job: job, Eval: testEval(1, job)})
	for _, waiting := range []uint32{2, 0xffff} { // a lower and a higher ID
		done, canceled := *testEval(1, job), *testEval(waiting, job)
		done.ID, canceled.ID = id(1000+waiting), id(2000-waiting%1000)
		canceled.Status, canceled.QueuedAllocations = cluster.EvalBlocked, map[string]int{"web": 1}
		s.mustApply(&UpsertEvals{At: s.now, Evals: []cluster.Evaluation{done, canceled}})
		if got := s.Snapshot().JobSummary("default", "web").Summary["web"].Queued; got != 1 {
			t.Errorf("queued with a blocked evaluation = %d, want 1", got)
		}
		done.Status, done.QueuedAllocations, canceled.Status = cluster.EvalComplete, map[string]int{"web": 0}, cluster.EvalCanceled
		s.mustApply(&UpsertEvals{At: s.now, Evals: []cluster.Evaluation{done, canceled}})
		if got := s.Snapshot().JobSummary("default", "web").Summary["web"].Queued; got != 0 {
			t.Errorf("%d are queued after the plan, want 0", got)
		}
	}
}
