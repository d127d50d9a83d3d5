package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// checkStoredReason commits an evaluation with a status reason, and checks the reason in the state.
func checkStoredReason(t *testing.T, s *Server, want cluster.StatusReason) {
	t.Helper()
	eval := newJob("web", 1, 100).NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerDeploymentWatcher, time.Now())
	eval.Status, eval.StatusReason = cluster.EvalCanceled, cluster.StatusManualStep
	if _, err := s.Apply(t.Context(), &state.UpsertEvals{At: eval.CreateTime, Evals: []cluster.Evaluation{eval}}); err != nil {
		t.Fatal(err)
	}
	if got := s.Snapshot().Eval(eval.ID).StatusReason; got != want {
		t.Errorf("stored reason = %q, want %q", got, want)
	}
}

func TestNewClusterStoresTypedFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checkStoredReason(t, startOffline(t, t.TempDir()).Server, cluster.StatusManualStep)
	})
}

func TestUpgradedClusterStoresTypedFieldsAfterDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := startOffline(t, dir)
		_, err := s.Apply(t.Context(), &state.SetMeta{At: 1, Key: metakey.TypedFields}) // 0.3.0 does not set it
		s.must(err)
		s.must(s.stop())
		s = startOffline(t, dir)
		time.Sleep(typedFieldsDelay - time.Minute)
		checkStoredReason(t, s.Server, "")
		time.Sleep(2 * time.Minute)
		checkStoredReason(t, s.Server, cluster.StatusManualStep)
	})
}

func TestOlderServerPreventsTypedFields(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	r.commands = map[byte]int{1: state.NewestKind, 2: state.NewestKind, 3: int(state.KindCommitPreemptions)}
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	r.waitForVoters(3, a, r.start(2), r.start(3))
	checkStoredReason(t, a.Server, "")
}

func TestOlderServerIsNotAdmittedToTypedState(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	r.version = map[byte]string{2: "0.3.0"}
	r.commands = map[byte]int{1: state.NewestKind, 2: int(state.KindCommitPreemptions), 3: state.NewestKind}
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	checkStoredReason(t, a.Server, cluster.StatusManualStep)
	old, c := r.start(2), r.start(3)
	r.eventually("Raft membership of the new server", func() bool { return a.hasPeer(c) })
	if a.hasPeer(old) {
		t.Fatal("the server on 0.3.0 is a Raft peer, want it refused")
	}
	r.eventually("a warning", func() bool { return strings.Contains(a.log.String(), "not admitted: it runs version 0.3.0") })
	r.setVersion(2, "0.4.0", state.NewestKind)
	r.waitForVoters(3, a, old, c)
}
