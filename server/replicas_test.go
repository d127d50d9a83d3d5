package server

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// replicaTest is a server with its scheduler, and two nodes whose controllers the test plays.
type replicaTest struct {
	*testServer
	manager *volumes.Manager
	volume  cluster.ID
}

func (r *replicaTest) edit(change func(*cluster.Volume) error) {
	r.t.Helper()
	_, err := r.manager.Edit(r.t.Context(), r.volume, "", func(_ *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		return nil, change(v)
	})
	r.must(err)
}

func (r *replicaTest) propose(node cluster.ID, kinds ...arbiter.Kind) {
	r.t.Helper()
	for _, kind := range kinds {
		r.edit(func(v *cluster.Volume) error {
			return replicas.Propose(v, node, arbiter.Propose(kind, v.Replication, v.Replication.On(node).ID, arbiter.Local{}), time.Now())
		})
	}
}

func (r *replicaTest) report(node cluster.ID, connection cluster.ConnectionState, path string) {
	status := cluster.ReplicaStatus{DRBDState: cluster.DRBDState{Disk: cluster.DiskUpToDate, Connection: connection}, MountPath: path}
	r.edit(func(v *cluster.Volume) error { return replicas.Report(v, node, v.Replication.On(node).ID, status) })
}

func (r *replicaTest) awaitRunning(node cluster.ID) *cluster.Allocation {
	r.t.Helper()
	return activeAllocs(r.eventually("the job on "+node.Short(), func(sn *state.Snapshot) bool {
		allocs := activeAllocs(sn, "db")
		return len(allocs) == 1 && allocs[0].NodeID == node && allocs[0].ClientStatus == cluster.ClientRunning
	}), "db")[0]
}

func TestJobFollowsReplicatedVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testJobFollowsReplicatedVolume)
}

func testJobFollowsReplicatedVolume(t *testing.T) {
	r, woken := &replicaTest{testServer: openServerOn(t, t.TempDir(), newIdleListener())}, sync.Map{}
	r.config.CallNode = func(_ context.Context, node cluster.ID, _, _ string, _ []byte, _ any) error {
		woken.Store(node, true)
		return nil
	}
	r.manager = volumes.NewManager(r.Server, volumes.NodeAPI(r.config.CallNode), r.logger)
	r.run()
	a, b := otherID, nodeID
	register := func(id cluster.ID) {
		n := newNode(id, id.Short())
		n.Attributes[cluster.AttributeReplication] = "8.4"
		r.must(r.Register(t.Context(), n))
	}
	apply := func(command state.Command) {
		_, err := r.Apply(t.Context(), command)
		r.must(err)
	}
	register(a)
	register(b)
	stopHeartbeats := r.startHeartbeats(a)
	defer r.startHeartbeats(b)()
	r.startClients(a, b)
	v := &cluster.Volume{Namespace: "default", Name: "data", NodeID: a, RequestedCapacityMinBytes: 1 << 30,
		ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}}
	if _, err := r.manager.Provision(t.Context(), v, nil); !strings.Contains(fmt.Sprint(err), "three voting servers") {
		t.Fatalf("create with one server: %v, want a refusal", err)
	}
	v.ID, r.volume = cluster.ID{1}, cluster.ID{1}
	r.must(replicas.Place(r.Snapshot(), v, time.Now(), func() cluster.ID { return cluster.IDFrom(randomSeed(), 0) }))
	apply(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
	job := newJob("db", 1, 100)
	job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Type: "host", Source: "data", AccessMode: "single-node-writer"}}
	r.register(job)
	for _, node := range []cluster.ID{a, b} {
		r.eventually("a call to the node", func(*state.Snapshot) bool { _, called := woken.Load(node); return called })
	}
	r.report(a, cluster.ConnectionConnected, "/mnt")
	r.report(b, cluster.ConnectionConnected, "")
	r.propose(a, arbiter.MarkFormatted)
	r.propose(b, arbiter.Join, arbiter.MarkInSync)
	r.propose(a, arbiter.Readmit)
	first := r.awaitRunning(a)

	stopHeartbeats()
	apply(&state.NodeStatus{ID: a, Status: cluster.NodeStatusDown, Evals: EvalsForNode(r.Snapshot(), r.Snapshot().Node(a), time.Now())})
	r.eventually("the allocation to wait", func(sn *state.Snapshot) bool { return sn.Alloc(first.ID).WaitsForVolume() })
	r.report(b, cluster.ConnectionConnecting, "")
	r.eventually("a failover request", func(sn *state.Snapshot) bool { return sn.Volume(v.ID).Replication.Failover })
	r.propose(b, arbiter.Claim)
	second := r.awaitRunning(b)
	if got := r.Snapshot().Alloc(first.ID).ClientStatus; got != cluster.ClientLost {
		t.Errorf("the allocation on the deposed primary is %s, want lost", got)
	}

	register(a)
	defer r.startHeartbeats(a)()
	r.report(b, cluster.ConnectionConnected, "/mnt")
	apply(&state.DrainNode{At: time.Now().UnixNano(), ID: b, Spec: &cluster.DrainSpec{}})
	r.propose(a, arbiter.Join, arbiter.MarkInSync)
	later := time.Now().Add(time.Second)
	r.eventually("the drain to try", func(*state.Snapshot) bool { return time.Now().After(later) })
	if r.Snapshot().Alloc(second.ID).Terminal() {
		t.Error("the drain stopped the allocation before a replica was current")
	}
	r.propose(b, arbiter.Readmit)
	r.awaitRunning(a)
	later = time.Now().Add(time.Second)
	if r.eventually("the drain to try", func(*state.Snapshot) bool { return time.Now().After(later) }).Node(b).DrainStrategy == nil {
		t.Error("the drain ended before the handover")
	}
	r.propose(b, arbiter.HandOver)
	r.eventually("the end of the drain", func(sn *state.Snapshot) bool { return sn.Node(b).DrainStrategy == nil })
}

func TestJobReturnsAfterFailedConversion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testJobReturnsAfterFailedConversion)
}

func testJobReturnsAfterFailedConversion(t *testing.T) {
	r := &replicaTest{testServer: openServerOn(t, t.TempDir(), newIdleListener()), volume: cluster.ID{1}}
	r.config.CallNode = func(context.Context, cluster.ID, string, string, []byte, any) error { return nil }
	r.manager = volumes.NewManager(r.Server, volumes.NodeAPI(r.config.CallNode), r.logger)
	r.run()
	for _, id := range []cluster.ID{nodeID, otherID} {
		n := newNode(id, id.Short())
		n.Attributes[cluster.AttributeReplication] = "8.4"
		r.must(r.Register(t.Context(), n))
		defer r.startHeartbeats(id)()
	}
	r.startClients(nodeID, otherID)
	_, err := r.Apply(t.Context(), &state.UpsertVolume{Volume: &cluster.Volume{ID: r.volume, Namespace: "default", Name: "data",
		NodeID: nodeID, State: cluster.VolumeReady, HostPath: "/volumes/" + r.volume.String()}})
	r.must(err)
	job := newJob("db", 1, 100)
	job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Type: "host", Source: "data"}}
	r.register(job)
	r.awaitRunning(nodeID)

	r.edit(func(v *cluster.Volume) error {
		want := &cluster.Volume{RequestedCapacityMinBytes: 1 << 30, ReplicationSpec: &cluster.ReplicationSpec{Replicas: 2}}
		return replicas.Reconfigure(r.Snapshot(), v, want, time.Now(), func() cluster.ID { return cluster.IDFrom(randomSeed(), 0) })
	})
	later := time.Now().Add(time.Second)
	r.eventually("the job to stay stopped", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "db")) == 0 && time.Now().After(later) })
	r.edit(func(v *cluster.Volume) error {
		return replicas.Report(v, nodeID, v.Replication.On(nodeID).ID, cluster.ReplicaStatus{Fault: "the files do not fit", Permanent: true})
	})
	r.awaitRunning(nodeID)
}
