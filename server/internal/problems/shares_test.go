package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/internal/storage/volumes"
)

func TestDeadFileServerIsOneProblem(t *testing.T) {
	w := replicastest.New(t)
	w.AddShared("data")
	w.AddShared("media")
	w.Start(w.Submit("db", "a", "data"), nodeA, cluster.ClientRunning)
	w.Start(w.Submit("web", "b", "media"), nodeB, cluster.ClientPending)
	w.Unreachable(nodeA, "data", "media")
	w.Unreachable(nodeB, "media")
	found := Find(Input{Snapshot: w.Snapshot(), Now: w.Now})
	if p := found[0]; p.Code != api.ProblemShareUnavailable || p.Severity != api.SeverityCritical ||
		!strings.Contains(p.Title, "nodes a, b") || !strings.Contains(p.Detail, "volumes data, media") {
		t.Errorf("first problem = %+v", p)
	}
	for _, p := range found[1:] {
		if p.CausedBy != found[0].ID || p.JobID == "" {
			t.Errorf("%+v is a problem of its own", p)
		}
	}
}

func TestClaimOfADownNodeNamesItsRelease(t *testing.T) {
	const release = "cluster volume release -node a data"
	for _, c := range []struct {
		claim cluster.ShareClaim
		want  bool
	}{
		{cluster.ShareClaim{Mode: cluster.ClaimSingleNode}, true},
		{cluster.ShareClaim{Mode: cluster.ClaimSingleNode, Watchdog: time.Minute}, false},
		{cluster.ShareClaim{Mode: cluster.ClaimMultiNode}, true}, // the job is a single writer
	} {
		w := replicastest.New(t)
		c.claim.NodeID, c.claim.NodeName = nodeA, "a"
		w.AddShared("data", c.claim)
		job := w.Submit("db", "ab", "data")
		w.Start(job, nodeA, cluster.ClientRunning)
		w.Down(nodeA)
		got := false
		for _, p := range Find(Input{Snapshot: w.Snapshot(), Now: w.Now}) {
			got = got || p.Code == api.ProblemVolumeClaimed && p.Command == release
		}
		in := diagnosis.Collect(w.Snapshot(), job, []*cluster.Node{w.Snapshot().Node(nodeA)}, w.Now)
		in.ReplicaAdvice = ReplicaAdvice(w.Snapshot(), job)
		if advised := in.Diagnose().Causes[0].Remedies[0].Command == release; got != c.want || advised != c.want {
			t.Errorf("%+v: problem %v, advice in the diagnosis %v; want %v", c.claim, got, advised, c.want)
		}
	}
}

func TestRestoreAdviceForAShareNamesTheDrain(t *testing.T) {
	w := replicastest.New(t)
	w.AddShared("data")
	w.Unreachable(nodeA, "data")
	v := shares.Volumes(w.Snapshot())[0]
	if got := volumes.AdviseRestore(w.Snapshot(), v, w.Now); !strings.Contains(strings.Join(got.Details, "\n"), "drain node a") {
		t.Errorf("advice = %+v, want the remedy for a share that other nodes reach", got)
	}
}
