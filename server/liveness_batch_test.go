package server

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// The first node has changed since it was read, so it stays ready. The job's one evaluation is stored
// nevertheless, because the other nodes need it.
func TestNodesMarkedDownTogetherShareEvaluations(t *testing.T) {
	t.Parallel()
	l := startOffline(t, t.TempDir())
	ids := []cluster.ID{{1}, {2}, {3}}
	for _, id := range ids {
		l.registerNode(id, 1000)
	}
	l.register(newJob("web", 3, 600))
	sn := l.eventually("the job to be placed", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 3 && noPendingEvals(sn) })
	var lost []lostNode
	for _, id := range ids {
		lost = append(lost, lostNode{sn.Node(id), "test"})
	}
	_, err := l.Apply(t.Context(), &state.NodeEligibility{At: 1, ID: ids[0], Eligibility: cluster.NodeIneligible})
	l.must(err)
	l.must(l.liveness.markAllDown(t.Context(), lost))
	sn = l.eventually("two allocations to be lost", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "web")) == 1 })
	for i, want := range []string{cluster.NodeStatusReady, cluster.NodeStatusDown, cluster.NodeStatusDown} {
		if got := sn.Node(ids[i]).Status; got != want {
			t.Errorf("node %d is %s, want %s", i, got, want)
		}
	}
	evals := 0
	for eval := range sn.Evals() {
		if eval.TriggeredBy == cluster.TriggerNodeUpdate {
			evals++
		}
	}
	if evals != 1 {
		t.Errorf("the job got %d evaluations, want 1", evals)
	}
}
