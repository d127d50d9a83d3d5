package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// disconnectNode runs one allocation with the given disconnect block in a cluster of two nodes, and
// has the leader mark its node down. It returns the allocation and the time of that node's last
// heartbeat.
func disconnectNode(t *testing.T, d cluster.DisconnectStrategy) (l *testServer, original cluster.ID, lastHeard time.Time) {
	l = startOffline(t, t.TempDir())
	l.registerNode(nodeID, 1000)
	l.registerNode(otherID, 1000)
	stops := map[cluster.ID]func(){nodeID: l.startClients(nodeID), otherID: l.startClients(otherID)}
	job := newJob("web", 1, 100)
	job.TaskGroups[0].Disconnect = &d
	l.register(job)
	sn := l.eventually("the job to run", func(sn *state.Snapshot) bool {
		all := activeAllocs(sn, "web")
		return len(all) == 1 && all[0].ClientStatus == cluster.ClientRunning && noPendingEvals(sn)
	})
	a := activeAllocs(sn, "web")[0]
	stops[a.NodeID]()
	lastHeard = time.Now() // the lease is renewed after this, on a slow host long before the response arrives
	_, err := l.Heartbeat(t.Context(), a.NodeID)
	l.must(err)
	// The leader may have changed the node since sn, on a slow host even by marking it ready again,
	// so use its current version.
	l.must(l.liveness.markDown(t.Context(), l.Snapshot().Node(a.NodeID), "test"))
	if status := l.Snapshot().Node(a.NodeID).Status; status != cluster.NodeStatusDisconnected {
		t.Errorf("the node that was marked down is %s, want disconnected", status)
	}
	l.eventually("the allocation to be unknown, or lost", func(sn *state.Snapshot) bool { return sn.Alloc(a.ID).ClientStatus != cluster.ClientRunning })
	return l, a.ID, lastHeard
}

// replacementAlloc returns the running allocation other than original, or nil.
func replacementAlloc(sn *state.Snapshot, original cluster.ID) *cluster.Allocation {
	for _, a := range activeAllocs(sn, "web") {
		if a.ID != original && a.ClientStatus == cluster.ClientRunning {
			return a
		}
	}
	return nil
}

func TestNodeReconnectingInTimeKeepsAllocs(t *testing.T) {
	t.Parallel()
	l, original, _ := disconnectNode(t, cluster.DisconnectStrategy{LostAfter: time.Hour, Replace: true, Reconcile: cluster.ReconcileKeepOriginal})
	sn := l.eventually("a replacement", func(sn *state.Snapshot) bool { return replacementAlloc(sn, original) != nil })
	replacement, node := replacementAlloc(sn, original), sn.Alloc(original).NodeID
	updates := []cluster.AllocUpdate{{ID: original, ClientStatus: cluster.ClientRunning}}
	l.must(l.Report(t.Context(), node, updates)) // before the leader marks the node ready
	if status := l.Snapshot().Alloc(original).ClientStatus; status != cluster.ClientUnknown {
		t.Errorf("allocation on a disconnected node = %v, want unknown", status)
	}
	_, err := l.Heartbeat(t.Context(), node)
	l.must(err)
	l.must(l.Report(t.Context(), node, updates))
	l.eventually("one of the two to stop", func(sn *state.Snapshot) bool {
		return sn.Alloc(replacement.ID).ClientStatus == cluster.ClientComplete && noPendingEvals(sn)
	})
	if a := l.Snapshot().Alloc(original); a.Terminal() || a.ClientStatus != cluster.ClientRunning {
		t.Errorf("original = %v, desired %v; want running, run", a.ClientStatus, a.DesiredStatus)
	}
}

// An allocation whose data is on a single node is not replaced, so it keeps running when the node
// reconnects.
func TestReconnectingNodeKeepsAllocWithHostVolume(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	node := nodeWithCapacity(nodeID, 1000)
	node.Attributes["unique.host_volume.data"], node.Attributes["driver.raw_exec."+cluster.AttributeVolumes] = "/srv/data", "1"
	l.must(l.Register(t.Context(), node))
	l.registerNode(otherID, 1000)
	stop := l.startClients(nodeID)
	l.startClients(otherID)
	job := newJob("db", 1, 100)
	group := &job.TaskGroups[0]
	group.Volumes = map[string]*cluster.VolumeRequest{"data": {Name: "data", Type: "host", Source: "data"}}
	group.Tasks[0].VolumeMounts = []cluster.VolumeMount{{Volume: "data", Destination: "/data"}}
	l.register(job)
	sn := l.eventually("the job to run", func(sn *state.Snapshot) bool {
		all := activeAllocs(sn, "db")
		return len(all) == 1 && all[0].ClientStatus == cluster.ClientRunning && noPendingEvals(sn)
	})
	id := activeAllocs(sn, "db")[0].ID
	stop()
	_, err := l.Heartbeat(t.Context(), nodeID)
	l.must(err)
	l.must(l.liveness.markDown(t.Context(), l.Snapshot().Node(nodeID), "test"))
	l.eventually("the allocation to be unknown", func(sn *state.Snapshot) bool { return sn.Alloc(id).ClientStatus == cluster.ClientUnknown })
	_, err = l.Heartbeat(t.Context(), nodeID)
	l.must(err)
	l.must(l.Report(t.Context(), nodeID, []cluster.AllocUpdate{{ID: id, ClientStatus: cluster.ClientRunning}}))
	l.eventually("the allocation to resume", func(sn *state.Snapshot) bool {
		all := activeAllocs(sn, "db")
		return len(all) == 1 && all[0].ID == id && all[0].ClientStatus == cluster.ClientRunning && noPendingEvals(sn)
	})
}

func TestNodeDisconnectedTooLongIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, original, _ := disconnectNode(t, cluster.DisconnectStrategy{LostAfter: 500 * time.Millisecond, Replace: true, Reconcile: cluster.ReconcileBestScore})
		node := l.Snapshot().Alloc(original).NodeID
		l.eventually("the node to be down", func(sn *state.Snapshot) bool {
			return sn.Node(node).Status == cluster.NodeStatusDown && sn.Alloc(original).ClientStatus == cluster.ClientLost
		})
		_, err := l.Heartbeat(t.Context(), node)
		l.must(err)
		l.must(l.Report(t.Context(), node, []cluster.AllocUpdate{{ID: original, ClientStatus: cluster.ClientRunning}}))
		if a := l.Snapshot().Alloc(original); a.ClientStatus != cluster.ClientLost || a.DesiredStatus != cluster.DesiredStop {
			t.Errorf("lost allocation = %v, desired %v; want lost, stop", a.ClientStatus, a.DesiredStatus)
		}
	})
}

func TestFencedAllocIsReplacedAfterDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const after = time.Second
		l, original, lastHeard := disconnectNode(t, cluster.DisconnectStrategy{StopOnClientAfter: after, Replace: true, Reconcile: cluster.ReconcileBestScore})
		if n := len(activeAllocs(l.Snapshot(), "web")); n != 1 {
			t.Errorf("got %d allocations before the deadline, want 1", n)
		}
		sn := l.eventually("a replacement", func(sn *state.Snapshot) bool { return replacementAlloc(sn, original) != nil })
		if took := time.Since(lastHeard); took < after+2*time.Second {
			t.Errorf("replaced %v after the last renewal, want at least %v", took, after+2*time.Second)
		}
		if status := sn.Alloc(original).ClientStatus; status != cluster.ClientLost {
			t.Errorf("the original is %v, want lost", status)
		}
	})
}

// Heartbeats that a new leader received as a follower do not count, because the previous leader may
// have renewed the lease later.
func TestNewLeaderRestartsLeaseClock(t *testing.T) {
	var l leaseTable
	started := time.Now()
	l.renew(nodeID, started.Add(-time.Minute))
	l.startTerm(started)
	if got := l.lastAcknowledged(nodeID); !got.Equal(started) {
		t.Errorf("the lease counts from %v before the term, want 0", started.Sub(got))
	}
	l.renew(nodeID, started.Add(time.Second))
	if got := l.lastAcknowledged(nodeID); !got.Equal(started.Add(time.Second)) {
		t.Errorf("the lease counts from %v, want %v", got, started.Add(time.Second))
	}
}
