package shares

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

var nodeA, nodeB, nodeC = replicastest.A, replicastest.B, replicastest.C

// world is a cluster with the shared volume "data".
type world struct{ *replicastest.Cluster }

func newWorld(t *testing.T) world {
	w := world{replicastest.New(t)}
	w.AddShared("data")
	return w
}

func (w world) data() *cluster.Volume { return w.Volume("data") }

func (w world) commit(c *Change) {
	w.T.Helper()
	if command := c.Command(w.Now, w.NewID); command != nil {
		w.Commit(command)
	}
}

// edit commits a change, unless it fails.
func (w world) edit(change func(*Change) error) error {
	c := Edit(w.Snapshot(), w.data())
	err := change(c)
	if err == nil {
		w.commit(c)
	}
	return err
}

func (w world) grant(node cluster.ID, mode cluster.ClaimMode, watchdog time.Duration) (refusal Refusal) {
	w.Must(w.edit(func(c *Change) error {
		refusal = c.Grant(node, api.ClaimGrant{Mode: mode, Watchdog: watchdog}, w.Now)
		return nil
	}))
	return refusal
}

func (w world) lower(node cluster.ID, generation uint64) {
	w.Must(w.edit(func(c *Change) error { c.Lower(node, api.ClaimLowering{Generation: generation}); return nil }))
}

// round runs the leader's policy with all nodes silent for that long, and returns the time until the next.
func (w world) round(silent time.Duration) time.Duration {
	r := Round{Snapshot: w.Snapshot(), Silent: func(cluster.ID) time.Duration { return silent }}
	c, _ := r.Decide(w.data())
	w.commit(c)
	return r.Next
}

// writer starts the job's allocation. A running one has the claim.
func (w world) writer(job string, node cluster.ID, status cluster.ClientStatus) cluster.ID {
	id := w.Start(w.Submit(job, "abc", "data"), node, status)
	if status == cluster.ClientRunning {
		w.grant(node, cluster.ClaimSingleNode, 0)
	}
	return id
}

// expect compares the volume's node and claims with a text such as "on a, a single-node".
func (w world) expect(want string) {
	w.T.Helper()
	got := fmt.Sprintf("on %x", w.data().NodeID[0])
	for _, c := range w.data().Sharing.Claims {
		got += fmt.Sprintf(", %s %s", c.NodeName, c.Mode)
	}
	if got != want {
		w.T.Fatalf("volume is %q, want %q", got, want)
	}
}

func (w world) expectStopped(id cluster.ID, want bool) {
	w.T.Helper()
	if a := w.Snapshot().Alloc(id); a.ServerTerminal() != want {
		w.T.Fatalf("the allocation of job %s is stopped: %v, want %v", a.JobID(), !want, want)
	}
}

func expectError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error = %v, want %q", err, want)
	}
}

func TestClaimPassesOnlyWhenItsNodeLowersIt(t *testing.T) {
	w := newWorld(t)
	first := w.writer("first", nodeB, cluster.ClientRunning)
	w.writer("second", nodeC, cluster.ClientPending)
	w.expect("on b, b single-node")
	w.Commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: first, ClientStatus: cluster.ClientComplete}}})
	w.round(time.Hour)
	if got := w.grant(nodeC, cluster.ClaimSingleNode, 0); !got.Wait || !strings.Contains(got.Reason, "node b may still write") {
		t.Errorf("grant after the holder's tasks have exited = %+v, want to wait", got)
	}
	delayed := w.data().Sharing.ClaimOf(nodeB).Generation
	w.grant(nodeB, cluster.ClaimBackup, 0)
	w.lower(nodeB, delayed)
	w.expect("on b, b single-node")
	w.lower(nodeB, w.data().Sharing.ClaimOf(nodeB).Generation)
	w.grant(nodeC, cluster.ClaimSingleNode, 0)
	w.expect("on c, c single-node")
}

func TestNodeWithoutUsersGetsNoClaim(t *testing.T) {
	w := newWorld(t)
	if got := w.grant(nodeC, cluster.ClaimMultiNode, 0); got.Reason == "" || got.Wait || Concerns(w.Snapshot(), w.data(), nodeC) {
		t.Errorf("grant = %+v, want a refusal, and no access to the credentials", got)
	}
}

func TestRestoreNeedsAnUnusedVolume(t *testing.T) {
	w := newWorld(t)
	w.writer("db", nodeB, cluster.ClientPending)
	if got := w.grant(nodeA, cluster.ClaimMaintenance, 0); got.Wait || !strings.Contains(got.Reason, "stop the job") {
		t.Errorf("grant = %+v, want a refusal", got)
	}
	w.grant(nodeA, cluster.ClaimMultiNode, 0)
	expectError(t, w.edit(func(c *Change) error { return c.SetContent(nodeA, api.ShareContent{Incomplete: true}) }), "lost its claim")
	w.Must(w.edit(func(c *Change) error { c.Sharing.Incomplete = true; return nil }))
	w.grant(nodeA, cluster.ClaimMaintenance, 0) // the job only waits for it
	w.expect("on a, a maintenance")
}

func TestWhenTheClaimOfADownNodeExpires(t *testing.T) {
	for name, c := range map[string]struct {
		mode     cluster.ClaimMode
		failover cluster.VolumeFailover
		watchdog time.Duration
		after    time.Duration // 0: never
	}{
		"default":     {cluster.ClaimSingleNode, cluster.FailoverFenced, 0, 0},
		"watchdog":    {cluster.ClaimSingleNode, cluster.FailoverFenced, 50 * time.Second, 52100 * time.Millisecond},
		"lease":       {cluster.ClaimSingleNode, cluster.FailoverLease, 0, 22040 * time.Millisecond},
		"backup":      {cluster.ClaimBackup, cluster.FailoverFenced, 0, 2 * time.Second},
		"multi-node":  {cluster.ClaimMultiNode, cluster.FailoverLease, 0, 0},
		"maintenance": {cluster.ClaimMaintenance, cluster.FailoverLease, time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alloc := w.writer("db", nodeA, cluster.ClientRunning)
			w.Must(w.edit(func(v *Change) error {
				v.Failover, v.Sharing.Claims[0].Mode, v.Sharing.Claims[0].Watchdog = c.failover, c.mode, c.watchdog
				return nil
			}))
			w.round(time.Hour)
			w.expect("on a, a " + string(c.mode)) // it is alive
			w.Down(nodeA)
			if next := w.round(time.Second); next != max(0, c.after-time.Second) {
				t.Errorf("next round in %v, want an expiry after %v", next, c.after)
			}
			w.expect("on b, a " + string(c.mode))
			if c.after == 0 {
				w.round(time.Hour)
				w.expect("on b, a " + string(c.mode))
				return
			}
			w.round(c.after)
			w.expect("on b")
			w.expectStopped(alloc, c.mode.Writes())
		})
	}
}

func TestOperatorReleasesAClaim(t *testing.T) {
	w := newWorld(t)
	alloc := w.writer("db", nodeA, cluster.ClientRunning)
	release := func(node cluster.ID) error { return w.edit(func(c *Change) error { return c.Release(node, false) }) }
	expectError(t, release(nodeA), "is up")
	expectError(t, release(nodeB), "has no claim")
	w.Down(nodeA)
	w.Must(release(nodeA))
	w.round(0)
	w.expect("on b")
	if a := w.Snapshot().Alloc(alloc); a.ClientStatus != cluster.ClientLost {
		t.Errorf("the writer is %s, want lost", a.ClientStatus)
	}
	if got := w.grant(nodeA, cluster.ClaimSingleNode, 0); got.Reason == "" {
		t.Error("the node got its claim back for an allocation that is lost")
	}
}

func TestWritersOnTwoNodesAreBroughtTogether(t *testing.T) {
	for _, draining := range []bool{false, true} {
		w := newWorld(t)
		holder, waiting := w.writer("holder", nodeA, cluster.ClientRunning), w.writer("waiting", nodeB, cluster.ClientPending)
		if draining {
			w.Commit(&state.DrainNode{ID: nodeA, Spec: &cluster.DrainSpec{Deadline: time.Hour}})
		}
		w.round(0)
		w.expectStopped(holder, draining)
		w.expectStopped(waiting, !draining)
	}
}

func TestPendingAllocationLeavesANodeThatCannotReachTheShare(t *testing.T) {
	w := newWorld(t)
	pinned := w.Start(w.Submit("pinned", "a", "data"), nodeA, cluster.ClientPending)
	free := w.writer("free", nodeA, cluster.ClientPending)
	w.Unreachable(nodeA, "data")
	w.round(0)
	w.expectStopped(pinned, false)
	w.expectStopped(free, true)
	w.expect("on b")

	w.Unreachable(nodeB, "data")
	w.Unreachable(nodeC, "data")
	w.Register(cluster.ID{0xd}, func(*cluster.Node) {})
	last := w.Start(w.Submit("last", "abcd", "data"), nodeC, cluster.ClientPending)
	w.round(0)
	w.expectStopped(last, false) // the share itself is down
	if v := w.data(); !v.Lost(w.Snapshot().Node(v.NodeID)) {
		t.Error("the volume is not lost")
	}
}
