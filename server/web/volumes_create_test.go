package web

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// fakeVolumeNode is a node that keeps volumes in memory.
type fakeVolumeNode struct {
	t        *testing.T
	volumes  map[cluster.ID]cluster.Volume
	err      error // returned for every request
	requests int
}

func (n *fakeVolumeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.requests++
	id, err := cluster.ParseID(strings.TrimPrefix(r.URL.Path, "/v1/client/volume/"))
	if caller := callerOf(r); err != nil || !caller.Server || r.URL.Query().Get("node_id") != nodeID.String() {
		n.t.Errorf("unexpected request %s %s by %+v: %v", r.Method, r.URL, caller, err)
	}
	if n.err != nil {
		WriteError(w, n.err)
		return
	}
	if r.Method == http.MethodDelete {
		delete(n.volumes, id)
		return
	}
	var v cluster.Volume
	if err := json.NewDecoder(r.Body).Decode(&v); err != nil || v.ID != id {
		n.t.Errorf("%+v: %v, want volume %s", v, err, id)
	}
	if old, available := n.volumes[id]; available {
		v = old
	}
	if v.HostPath == "" {
		v.HostPath = "/volumes/" + id.String()
	}
	if v.RequestedCapacityMaxBytes != 0 {
		n.t.Errorf("the node was sent a size limit for a directory: %+v", v)
	}
	v.CapacityBytes = 7
	n.volumes[id] = v
	json.NewEncoder(w).Encode(v)
}

func newVolumeTest(t *testing.T) (*testAPI, *fakeVolumeNode) {
	w := newTestAPI(t)
	return w, addVolumeNode(t, w)
}

func addVolumeNode(t *testing.T, w *testAPI) *fakeVolumeNode {
	s := &fakeVolumeNode{t: t, volumes: map[cluster.ID]cluster.Volume{}}
	w.node = s
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeDynamicVolumes] = "1"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	return s
}

func (a *testAPI) volumeStates() string {
	var all strings.Builder
	for v := range a.Snapshot().Volumes(cluster.AllNamespaces) {
		all.WriteString(v.Namespace + "/" + v.Name + " " + string(v.State) + "\n")
	}
	return all.String()
}

func TestVolumeCreateIsIdempotentAndDeletable(t *testing.T) {
	w, node := newVolumeTest(t)
	ctx := context.Background()
	first, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "data", Parameters: map[string]string{"mode": "0700"}})
	if err != nil || first.Volume.State != cluster.VolumeReady || first.Volume.NodeID != nodeID || first.Volume.CapacityBytes != 7 || first.Volume.HostPath != "/volumes/"+first.Volume.ID.String() {
		t.Fatalf("%+v: %v, want a ready volume with the node's capacity and path", first.Volume, err)
	}
	again, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "data", NodeID: nodeID})
	if err != nil || again.Volume.ID != first.Volume.ID || node.requests != 1 {
		t.Fatalf("repeated create: %+v, %v, %d node requests; want the same volume and 1", again, err, node.requests)
	}
	list, _, err := w.client.Volumes(ctx, api.Query{})
	if err != nil || len(list) != 1 || list[0].ID != first.Volume.ID {
		t.Errorf("%+v: %v, want only the created volume", list, err)
	}
	if got := w.do("GET", "/v1/volumes", ""); got.body != "[]" {
		t.Errorf("list without a type = %s, want [] (CSI volumes only)", got.body)
	}
	if got := w.do("GET", "/v1/volumes?type=tape", ""); got.status != http.StatusNotFound {
		t.Errorf("got %+v, want 404", got)
	}
	if found, err := w.client.Search(ctx, api.SearchRequest{Prefix: first.Volume.ID.Short()}, api.Query{}); err != nil || len(found.Matches["host_volumes"]) != 1 {
		t.Errorf("%+v: %v, want 1 host volume", found, err)
	}
	view, _, err := w.client.Volume(ctx, first.Volume.ID, api.Query{})
	if err != nil || view.Name != "data" || view.Allocations == nil {
		t.Errorf("%+v: %v, want data with an allocation list", view, err)
	}
	if err := w.client.DeleteVolume(ctx, first.Volume.ID, false); err != nil || w.volumeStates() != "" || len(node.volumes) != 0 {
		t.Errorf("delete = %v, leaving %s and %v; want no volumes", err, w.volumeStates(), node.volumes)
	}
	if err := w.client.DeleteVolume(ctx, first.Volume.ID, false); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("second delete: %v, want CodeNotFound", err)
	}
}

func TestForceDeleteOnLostNodeReleasesAllocs(t *testing.T) {
	w, _ := newVolumeTest(t)
	ctx := t.Context()
	made, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "data"})
	if err != nil {
		t.Fatal(err)
	}
	run := func(id string) *cluster.Allocation {
		text := strings.Replace(jobText(id), `"Count": 2,`, `"Count": 2, "Volumes": {"data": {"Type": "host", "Source": "data"}},`, 1)
		var response api.JobRegisterResponse
		if _, err := w.client.Put(ctx, "/v1/jobs", api.Query{}, json.RawMessage(`{"Job": `+text+`}`), &response); err != nil {
			t.Fatal(err)
		}
		return w.placeAlloc(id, response.EvalID)
	}
	alloc, other := run("db"), run("other")
	forget := func() error { return w.client.DeleteVolume(ctx, made.Volume.ID, true) }
	if err := forget(); err == nil || !strings.Contains(err.Error(), "stop the job first") {
		t.Errorf("delete while in use: %v, want \"stop the job first\"", err)
	}
	w.apply(&state.NodeStatus{At: 8, ID: nodeID, Status: cluster.NodeStatusDown})
	doubt := func(a *cluster.Allocation) {
		job := w.Snapshot().Job("default", a.JobID())
		w.apply(&state.CommitPlan{At: 9, Plan: cluster.Plan{Namespace: "default", JobID: job.ID, CreateIndex: job.CreateIndex, Version: job.Version,
			SnapshotIndex: w.Snapshot().Index(), Unknown: []cluster.ID{a.ID}}})
		if now := w.Snapshot().Alloc(a.ID); !now.WaitsForVolume() {
			t.Fatalf("allocation is %v, want it waiting for the volume", now.ClientStatus)
		}
	}
	doubt(alloc)
	if err := forget(); err == nil || !strings.Contains(err.Error(), "stop the job first") || !w.Snapshot().Alloc(alloc.ID).WaitsForVolume() {
		t.Errorf("delete with another job's claim: %v, allocation %v; want an error and no change", err, w.Snapshot().Alloc(alloc.ID).ClientStatus)
	}
	doubt(other)
	if err := forget(); err != nil {
		t.Error(err)
	}
	if now := w.Snapshot().Alloc(alloc.ID); now.ClientStatus != cluster.ClientLost || now.DesiredStatus != cluster.DesiredStop || w.volumeStates() != "" {
		t.Errorf("allocation %v, volumes %q; want lost and none", now.ClientStatus, w.volumeStates())
	}
}

// Repeating the request recovers from an interruption at any step.
func TestInterruptedVolumeCreateResumes(t *testing.T) {
	t.Parallel()
	w, node := newVolumeTest(t)
	ctx := context.Background()
	create := func() error {
		_, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "data"})
		return err
	}
	w.node = nil
	if err := create(); cluster.CodeOf(err) != cluster.CodeUnavailable || !strings.Contains(err.Error(), "waiting for its node one: retry to continue") || w.volumeStates() != "default/data pending\n" {
		t.Fatalf("got %v\n%s\nwant CodeUnavailable and a pending volume", err, w.volumeStates())
	}
	w.node = node
	if err := create(); err != nil || w.volumeStates() != "default/data ready\n" {
		t.Fatalf("got %v\n%s\nwant a ready volume", err, w.volumeStates())
	}
	var id cluster.ID
	for v := range w.Snapshot().Volumes("default") {
		id = v.ID
	}
	w.node = nil
	if err := w.client.DeleteVolume(ctx, id, false); cluster.CodeOf(err) != cluster.CodeUnavailable || w.volumeStates() != "default/data unavailable\n" {
		t.Fatalf("got %v\n%s\nwant CodeUnavailable and an unavailable volume", err, w.volumeStates())
	}
	if err := create(); err == nil || !strings.Contains(err.Error(), "is pending deletion") {
		t.Fatal(err)
	}
	if err := w.client.DeleteVolume(ctx, id, true); err != nil || w.volumeStates() != "" {
		t.Fatalf("got %v\n%s\nwant no volumes", err, w.volumeStates())
	}
	w.node, node.err = node, cluster.Errorf(cluster.CodeRejected, "the disk is full")
	if err := create(); err == nil || !strings.Contains(err.Error(), "the disk is full") || w.volumeStates() != "" {
		t.Fatalf("got %v\n%s\nwant \"the disk is full\" and no volumes", err, w.volumeStates())
	}
	node.err = nil
	if _, err := w.client.CreateVolume(ctx, &cluster.Volume{Name: "data", ID: id}); err != nil || w.Snapshot().Volume(id) == nil {
		t.Fatalf("the volume that the node kept was not adopted: %v", err)
	}
	node.err = cluster.Errorf(cluster.CodeRejected, "a task has it")
	if err := w.client.DeleteVolume(ctx, id, false); err == nil || w.volumeStates() != "default/data ready\n" {
		t.Fatalf("got %v\n%s\nwant an error and a ready volume", err, w.volumeStates())
	}
}

func TestInvalidVolumesAreRejected(t *testing.T) {
	w, _ := newVolumeTest(t)
	for _, c := range []struct{ path, body, want string }{
		{"create", `{}`, "Volume must be specified"},
		{"create", `{"Volume": {"Name": "a b"}}`, `create volume "a b": name: `},
		{"create", `{"Volume": {"Name": "data[x]"}}`, `create volume "data[x]": name: `},
		{"create", `{"Volume": {"Name": "data", "HostPath": "/etc"}}`, "or register an existing directory"},
		{"create", `{"Volume": {"Name": "data", "PluginID": "ceph"}}`, `unknown plugin "ceph"`},
		{"create", `{"Volume": {"Name": "data", "NodePool": "gpu"}}`, `create volume "data": no eligible node (1 node: 1 outside node pool "gpu")`},
		{"create", `{"Volume": {"Name": "data", "NodeID": "` + otherID.String() + `"}}`, "node " + otherID.String() + " not found"},
		{"create", `{"Volume": {"Name": "data", "Constraints": [{"LTarget": "${attr.os.name}", "RTarget": "plan9"}]}}`, "1 constraint ${attr.os.name} = plan9"},
		{"create", `{"Volume": {"Name": "data", "RequestedCapacityMinBytes": 1000000000000000}}`, "909.5 TiB free"},
		{"create?namespace=none", `{"Volume": {"Name": "data"}}`, `nonexistent namespace "none"`},
		{"register", `{"Volume": {"Name": "data", "HostPath": "/srv"}}`, "node_id and host_path are required"},
	} {
		if got := w.do("PUT", "/v1/volume/host/"+c.path, c.body); got.status < 400 || !strings.Contains(got.body, c.want) {
			t.Errorf("%s %s: %d %s, want %s", c.path, c.body, got.status, got.body, c.want)
		}
	}
	if w.volumeStates() != "" {
		t.Errorf("remaining volumes = %s, want none", w.volumeStates())
	}
	if got := w.do("PUT", "/v1/volume/host", `{"Volume": {"Name": "data[3]"}}`); got.status != http.StatusOK {
		t.Errorf("got %d %s, want 200", got.status, got.body)
	}
	if got := w.do("PUT", "/v1/volume/host", `{"Volume": {"Name": "bound", "RequestedCapacityMaxBytes": 7}}`); got.status != http.StatusOK || !strings.Contains(got.body, "capacity_max is not enforced on a directory") {
		t.Errorf("got %d %s, want 200 with a capacity_max warning", got.status, got.body)
	}
	if got := w.do("PUT", "/v1/volume/host/register", `{"Volume": {"Name": "srv", "NodeID": "`+nodeID.String()+`", "HostPath": "/srv"}}`); got.status != http.StatusOK || !strings.Contains(got.body, `"HostPath":"/srv"`) {
		t.Errorf("got %d %s, want 200 with the path /srv", got.status, got.body)
	}
}

func TestDuplicateVolumeNameWarns(t *testing.T) {
	w, _ := newVolumeTest(t)
	other := newNode(otherID, "two")
	other.Attributes["unique.host_volume.data"] = "/srv/data"
	if err := w.Register(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	made, err := w.client.CreateVolume(t.Context(), &cluster.Volume{Name: "data"})
	if err != nil || !strings.Contains(made.Warnings, "another volume with that name and different data exists on two") {
		t.Errorf("got %+v, %v; want a warning about the volume on node two", made, err)
	}
}

func TestVolumesRequireNamespaceCapabilities(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"looks": `namespace "shop" { policy = "read" }`, "makes": `namespace "shop" { capabilities = ["host-volume-create", "host-volume-delete", "host-volume-read"] }`})
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeDynamicVolumes] = "1"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	w.node = &fakeVolumeNode{t: t, volumes: map[cluster.ID]cluster.Volume{}}
	w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: "shop"}})
	create := func(token, namespace string) int {
		return w.doAs(HostIdentity{Standing: Remote}, token, "PUT", "/v1/volume/host/create", `{"Volume": {"Name": "data", "Namespace": "`+namespace+`"}}`).Code
	}
	if looks, makes, elsewhere := create("looks", "shop"), create("makes", "shop"), create("makes", "default"); looks != 403 || makes != 200 || elsewhere != 403 {
		t.Errorf("got %d %d %d, want 403 200 403", looks, makes, elsewhere)
	}
	list := w.doAs(HostIdentity{Standing: Remote}, "looks", "GET", "/v1/volumes?type=host&namespace=*", "").Body.String()
	var stubs []api.VolumeStub
	if err := json.Unmarshal([]byte(list), &stubs); err != nil || len(stubs) != 1 {
		t.Fatal(list, err)
	}
	for _, row := range []struct {
		token string
		want  int
	}{{"looks", 403}, {"makes", 200}} {
		if got := w.doAs(HostIdentity{Standing: Remote}, row.token, "DELETE", "/v1/volume/host/"+stubs[0].ID.String(), ""); got.Code != row.want {
			t.Errorf("%s: %d %s, want %d", row.token, got.Code, got.Body, row.want)
		}
	}
	if w.volumeStates() != "" {
		t.Errorf("remaining volumes = %s, want none", w.volumeStates())
	}
}

// A namespace's policy must not give access to arbitrary directories of a node.
func TestRegisterVolumeRequiresNodeWrite(t *testing.T) {
	runs := `namespace "default" { policy = "write" }`
	w := newACLTestAPI(t, map[string]string{"runs": runs, "keeps": runs + "\n" + `node { policy = "write" }`, "nodes": `node { policy = "write" }`})
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeDynamicVolumes] = "1"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	w.node = &fakeVolumeNode{t: t, volumes: map[cluster.ID]cluster.Volume{}}
	for _, row := range []struct {
		token   string
		want    int
		message string
	}{{"runs", 403, "node:write"}, {"nodes", 403, "host-volume-register"}, {"keeps", 200, `"HostPath":"/etc"`}} {
		got := w.doAs(HostIdentity{Standing: Remote}, row.token, "PUT", "/v1/volume/host/register", `{"Volume": {"Name": "all", "NodeID": "`+nodeID.String()+`", "HostPath": "/etc"}}`)
		if got.Code != row.want || !strings.Contains(got.Body.String(), row.message) || (w.volumeStates() != "") != (row.want == 200) {
			t.Errorf("%s: %d %s, volumes %q; want %d %q", row.token, got.Code, got.Body, w.volumeStates(), row.want, row.message)
		}
	}
}

// Job submitters may use their namespace's dynamic volumes, but no configured host volume.
func TestDynamicVolumesNeedNoVolumePolicy(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"runs": `namespace "default" { policy = "write" }`})
	if err := w.Register(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	run := func() int {
		return w.doAs(HostIdentity{Standing: Remote}, "runs", "PUT", "/v1/jobs", `{"Job": {"ID": "db", "TaskGroups": [{"Name": "db",
			"Volumes": {"v": {"Name": "v", "Type": "host", "Source": "data"}},
			"Tasks": [{"Name": "db", "Driver": "raw_exec", "Config": {"command": "true"}, "VolumeMounts": [{"Volume": "v", "Destination": "/data"}]}]}]}}`).Code
	}
	before := run()
	w.apply(&state.UpsertVolume{At: 1, Volume: &cluster.Volume{ID: cluster.ID{1}, Namespace: "default", Name: "data", NodeID: nodeID, State: cluster.VolumeReady}})
	made := run()
	node := newNode(otherID, "two")
	node.Attributes["unique.host_volume.data"] = "/srv/data"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	if configured := run(); before != 403 || made != 200 || configured != 403 {
		t.Errorf("got %d %d %d, want 403 200 403", before, made, configured)
	}
}
