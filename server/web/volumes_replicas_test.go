package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

func TestNodesChangeOnlyTheirOwnReplicas(t *testing.T) {
	w, _ := newVolumeTest(t)
	fixture := replicastest.New(t)
	fixture.Add("data", nodeID, replicastest.B)
	v, ctx, node := fixture.Volume("data"), t.Context(), w.asNode(nodeID)
	v.ModifyIndex = 0
	w.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
	own, peer := v.Replication.Pair(v.Replication.Replicas[0].ID)

	forged, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "forged", Replication: v.Replication})
	if err != nil || forged.Volume.Replication != nil {
		t.Fatalf("create with a record: %+v, %v; want a local volume", forged.Volume, err)
	}
	for extra, named := range [][]cluster.ID{nil, {forged.Volume.ID, {9}}} {
		if list, _, err := node.SelfReplicas(ctx, nodeID, named, api.Query{}); err != nil || len(list) != 1+extra {
			t.Errorf("list with %v: %d volumes, %v; want %d", named, len(list), err, 1+extra)
		}
	}
	if _, _, err := node.SelfReplicas(ctx, nodeID, nil, api.Query{Stale: true}); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("stale list: %v, want a refusal", err)
	}
	if err := node.ReportReplicaStatus(ctx, nodeID, v.ID, peer.ID, own.Status); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("report for the peer: %v, want a refusal", err)
	}
	if _, err := node.ProposeReplicaChange(ctx, nodeID, v.ID, arbiter.Change{Kind: arbiter.Join, Replica: peer.ID}); err == nil {
		t.Error("a change for the peer succeeded")
	}
	own.Status.UsedBytes = 7
	fixture.Must(node.ReportReplicaStatus(ctx, nodeID, v.ID, own.ID, own.Status))
	claim := arbiter.Change{Kind: arbiter.Claim, Replica: own.ID}
	got, err := node.ProposeReplicaChange(ctx, nodeID, v.ID, claim)
	if err != nil || !got.Replication.Has(cluster.ReplicaExcluded) || got.Replication.On(nodeID).Status != own.Status {
		t.Fatalf("claim: %+v, %v; want the report, and the peer excluded", got, err)
	}
	if _, err := node.ProposeReplicaChange(ctx, nodeID, v.ID, claim); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("repeated claim: %v, want a conflict", err)
	}
	for route, want := range map[api.Route]string{api.VolumePromote: "serves it with all writes",
		api.VolumeRebuild: "only one replica", api.VolumeCompare: "two current replicas"} {
		if got := w.do("PUT", route.URL(v.ID.String())+"?node_id="+nodeID.String(), ""); !strings.Contains(got.body, want) {
			t.Errorf("%s: %+v, want %q", route.Path, got, want)
		}
	}
}

func TestReplicaDevicesNeedNodePermission(t *testing.T) {
	const volumes = `namespace "default" { capabilities = ["host-volume-create"] }`
	w := newTestAPI(t).requireAuth(map[string]string{"user": volumes, "operator": volumes + "\n" + `node { policy = "write" }`})
	const body = `{"Volume": {"Name": "data", "ReplicationSpec": {"Replicas": 2, "Devices": {"a": "/dev/x", "b": "/dev/x"}}}}`
	for token, want := range map[string]string{"user": "Permission denied", "operator": "specify a capacity"} {
		for _, route := range []api.Route{api.VolumeCreate, api.VolumePut, api.ReplicatedVolumeCreate} {
			if got := w.doAs(HostIdentity{}, token, "PUT", route.Path, body).Body.String(); !strings.Contains(got, want) {
				t.Errorf("%s as %s: %s, want %q", route.Path, token, got, want)
			}
		}
	}
}

func TestColocationChoosesPairThatRunsTheJob(t *testing.T) {
	w, fixture := newTestAPI(t), replicastest.New(t)
	for listed := range fixture.Snapshot().Nodes() {
		n := newNode(listed.ID, listed.Name)
		n.Attributes[cluster.AttributeReplication] = "8.4"
		fixture.Must(w.Register(t.Context(), n))
	}
	c := api.Colocation{Groups: map[string][]string{"db": {"app"}}, Volume: "data", Prefer: replicastest.C,
		Replication: &cluster.ReplicationSpec{Replicas: 2}}
	for nodes, want := range map[string]cluster.ID{"bc": replicastest.B, "c": replicastest.A} {
		primary, secondary, err := w.client.ColocateJobsOnPair(t.Context(), []*cluster.Job{fixture.Submit("db", nodes)}, c)
		if err != nil || primary != replicastest.C || secondary != want {
			t.Errorf("job for %s: %s and %s, %v; want c and %s", nodes, primary, secondary, err, want)
		}
	}
}

// addReplicated stores the volume "data", with its primary on nodeID and its secondary on replicastest.B.
func addReplicated(t *testing.T, w *testAPI) *cluster.Volume {
	fixture := replicastest.New(t)
	fixture.Add("data", nodeID, replicastest.B)
	v := fixture.Volume("data")
	v.ModifyIndex = 0
	w.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{v}})
	return v
}

// memberRemover is a backend that records the members that are removed.
type memberRemover struct {
	backend
	membership
	noRaftOperator
	removed []cluster.ID
}

func (m *memberRemover) RemovePeer(context.Context, cluster.ID) error { return nil }

func (m *memberRemover) RemoveMember(_ context.Context, _ string, node cluster.ID) error {
	m.removed = append(m.removed, node)
	return nil
}

func TestRemovingOnlyCurrentReplicaNeedsForce(t *testing.T) {
	w, _ := newVolumeTest(t)
	v, core := addReplicated(t, w), &memberRemover{backend: w}
	endpoint := newAPIHandler(Config{Core: core}).joinEndpoints()[api.TrustedRemove]
	remove := func(node cluster.ID, query url.Values) error {
		_, err := endpoint.write(&request{Request: httptest.NewRequest("DELETE", "/", nil), arg: node.String(), query: query})
		return err
	}
	if err := remove(nodeID, nil); !strings.Contains(fmt.Sprint(err), `only current replica of volume "data"`) || len(core.removed) > 0 {
		t.Errorf("while the secondary's node is missing: %v, removed %v; want a refusal", err, core.removed)
	}
	if err := errors.Join(remove(nodeID, url.Values{"force": {"true"}}), w.Register(t.Context(), newNode(replicastest.B, "b")),
		remove(nodeID, nil)); err != nil || len(core.removed) != 2 {
		t.Errorf("with force, and with a current secondary: %v, removed %v; want both to succeed", err, core.removed)
	}
	w.apply(&state.NodeStatus{ID: nodeID, Status: cluster.NodeStatusDown})
	if _, err := w.client.PurgeNode(t.Context(), nodeID); err != nil || w.Snapshot().Volume(v.ID).Replication.On(nodeID) == nil {
		t.Errorf("purge: %v, want the volume to keep the replica for the node's return", err)
	}
}

func TestPruningOnlyCurrentReplicaIsRefused(t *testing.T) {
	w, _ := newVolumeTest(t)
	addReplicated(t, w)
	core := &memberRemover{backend: w}
	h := newAPIHandler(Config{Core: core, Members: func() api.Members {
		return api.Members{Members: []api.Member{{Name: "a", Status: "failed", Tags: map[string]string{"id": nodeID.String()}}}}
	}})
	forceLeave := func(prune string) error {
		return h.forceLeave(core, &request{Request: httptest.NewRequest("PUT", "/", nil), query: url.Values{"node": {"a"}, "prune": {prune}}})
	}
	if err := forceLeave("true"); !strings.Contains(fmt.Sprint(err), "only current replica") || len(core.removed) > 0 {
		t.Errorf("with prune: %v, removed %v; want a refusal", err, core.removed)
	}
	if err := forceLeave("false"); err != nil {
		t.Errorf("without prune, the node can return, but: %v", err)
	}
}

func TestReplicaRoutesNeedTheVolumesNamespace(t *testing.T) {
	w, _ := newVolumeTest(t)
	v := addReplicated(t, w)
	const all = `{ capabilities = ["host-volume-write", "host-volume-create", "host-volume-delete"] }`
	w.mustDo("PUT", "/v1/namespace/other", `{}`)
	w.requireAuth(map[string]string{"owner": `namespace "default" ` + all, "stranger": `namespace "other" ` + all,
		"creator": `namespace "default" { capabilities = ["host-volume-create"] }`})
	refused := func(token, path, body string) bool {
		return w.doAs(HostIdentity{}, token, "PUT", path, body).Code == http.StatusForbidden
	}
	for _, route := range []api.Route{api.VolumePromote, api.VolumeRebuild, api.VolumeCompare} {
		path := route.URL(v.ID.String())
		if refused("owner", path, "") || !refused("creator", path, "") || !refused("stranger", path+"?namespace=other", "") {
			t.Errorf("%s: want it allowed only with host-volume-write in the volume's namespace", route.Path)
		}
	}
	const create = `{"Volume": {"Namespace": "default", "Name": "new", "ReplicationSpec": {"Replicas": 2}}}`
	if path := api.ReplicatedVolumeCreate.Path; refused("creator", path, create) || !refused("stranger", path, create) {
		t.Errorf("%s: want it allowed only in the body's namespace", path)
	}
	for _, route := range []api.Route{api.SelfReplicas, api.SelfReplicaChange, api.SelfReplicaStatus} {
		if got := w.doAs(root, "", route.Method, route.URL(nodeID.String()), "{}"); got.Code != http.StatusForbidden {
			t.Errorf("%s as an operator: status %d, want 403", route.Path, got.Code)
		}
	}
}
