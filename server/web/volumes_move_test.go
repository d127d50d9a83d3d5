package web

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// The volume switches nodes when the destination has nearly all data. The move can be canceled
// until it has all.
func TestVolumeMoveSteps(t *testing.T) {
	w, _ := newVolumeTest(t)
	ctx := t.Context()
	target := cluster.ID{0x77}
	n := newNode(target, "home")
	n.Attributes[cluster.AttributeDynamicVolumes] = "1"
	if err := w.Register(ctx, n); err != nil {
		t.Fatal(err)
	}
	v := &cluster.Volume{ID: cluster.ID{5}, Namespace: "default", Name: "data", NodeID: target, State: cluster.VolumeReady, HostPath: "/old"}
	if _, err := w.Apply(ctx, &state.UpsertVolume{Volume: v}); err != nil {
		t.Fatal(err)
	}
	at := func(want string) {
		t.Helper()
		now := w.Snapshot().Volume(v.ID)
		have := "at " + now.NodeID.Short()
		if now.Move != nil {
			have += ", from " + now.Move.From.Short() + " to " + now.Move.To.Short()
		}
		if have != want {
			t.Errorf("it is %s, want %s", have, want)
		}
	}
	from, to := target.Short(), nodeID.Short()
	move := func(to cluster.ID) {
		t.Helper()
		if _, err := w.client.MoveVolume(ctx, v.ID, to); err != nil {
			t.Fatal(err)
		}
	}
	req := func(node cluster.ID, step cluster.VolumeStep) {
		t.Helper()
		if _, err := w.asNode(node).SelfVolume(ctx, node, api.SelfVolumeRequest{ID: v.ID, Step: step, HostPath: "/new"}); err != nil {
			t.Fatal(err)
		}
	}
	move(nodeID)
	at("at " + from + ", from " + from + " to " + to)
	req(nodeID, cluster.VolumeHave) // too early
	req(target, cluster.VolumeTake) // from the wrong node
	at("at " + from + ", from " + from + " to " + to)
	if err := w.client.DeleteVolume(ctx, v.ID, false); err == nil || !strings.Contains(err.Error(), "it is being moved to node one") {
		t.Errorf("delete during a move: %v, want \"it is being moved\"", err)
	}
	move(target)
	at("at " + from)
	move(nodeID)
	req(nodeID, cluster.VolumeTake)
	at("at " + to + ", from " + from + " to " + to)
	move(target)
	at("at " + from)
	req(nodeID, cluster.VolumeHave) // too late
	at("at " + from)
	move(nodeID)
	req(nodeID, cluster.VolumeTake)
	req(nodeID, cluster.VolumeHave)
	at("at " + to)
	if now := w.Snapshot().Volume(v.ID); now.HostPath != "/new" {
		t.Errorf("host path = %s, want /new", now.HostPath)
	}
}
