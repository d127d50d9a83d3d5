package planner

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

func sharedVolume(claims ...cluster.ShareClaim) *cluster.Volume {
	return &cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data", State: cluster.VolumeReady,
		Share: &cluster.Share{Type: cluster.SharePath, Path: "/nas"}, Sharing: &cluster.Sharing{Claims: claims}}
}

func TestConcurrentPlansCannotBothPlaceTheSingleWriter(t *testing.T) {
	l := newTestState(t)
	node := newNode(nodeID, "one")
	node.Attributes = map[string]string{"driver.raw_exec.host_volumes": "1", cluster.AttributeShares: "path"}
	l.apply(&state.RegisterNode{At: 1, Node: node})
	l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
	l.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{sharedVolume()}})
	for _, name := range []string{"first", "second"} {
		job := newJob(name, 1, 100)
		job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Name: "data", Type: "host", Source: "data", AccessMode: "single-node-writer"}}
		l.register(job)
	}
	p, _ := l.planner()
	sn := l.Snapshot()
	schedule := func(job string) *cluster.Plan {
		return new(scheduler.Schedule(p.schedulerInput(sn, slices.Collect(sn.EvalsByJob("default", job))[0])))
	}
	first, second := schedule("first"), schedule("second")
	if len(first.Places) != 1 || len(second.Places) != 1 {
		t.Fatalf("the plans have %d and %d placements, want one each", len(first.Places), len(second.Places))
	}
	if !p.overlay.admit(sn, first) || p.overlay.admit(sn, second) {
		t.Error("want only the first plan accepted")
	}
	if again := schedule("second"); len(again.Places) > 0 {
		t.Error("the second job is placed beside a plan in flight")
	}
}

func TestDrainWaitsForTheReleaseOfAClaim(t *testing.T) {
	l, now := newTestState(t), time.Now()
	v := sharedVolume(cluster.ShareClaim{NodeID: nodeID, Mode: cluster.ClaimSingleNode})
	l.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
	node := newNode(nodeID, "one")
	node.Status, node.DrainStrategy = cluster.NodeStatusReady, &cluster.DrainStrategy{}
	if !awaitsFlush(l.Snapshot(), node, now) {
		t.Error("the drain completes while the node has the claim")
	}
	node.VolumeFailures = []cluster.VolumeFailure{{ID: v.ID, DiskFailure: cluster.DiskFailure{Kind: cluster.DiskShareFailed}}}
	if awaitsFlush(l.Snapshot(), node, now) {
		t.Error("the drain waits for a dead share")
	}
}
