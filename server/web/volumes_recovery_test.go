package web

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// volumeFleet is a cluster whose nodes keep volumes in memory and report them as agents do.
type volumeFleet struct {
	*testAPI
	disks    map[cluster.ID]map[cluster.ID]cluster.Volume // by node, then by volume
	names    map[cluster.ID]string
	moved    bool // the copies are leftovers of moves, which block nothing
	oldAgent bool // the nodes ignore ?update
}

func newVolumeFleet(t *testing.T) *volumeFleet {
	f := &volumeFleet{testAPI: newTestAPI(t), disks: map[cluster.ID]map[cluster.ID]cluster.Volume{nodeID: {}, otherID: {}}, names: map[cluster.ID]string{nodeID: "one", otherID: "two"}}
	f.node = f
	f.report(nodeID)
	f.report(otherID)
	return f
}

// report registers the node as ready, with its volumes.
func (f *volumeFleet) report(id cluster.ID) {
	n := newNode(id, f.names[id])
	n.Attributes[cluster.AttributeDynamicVolumes] = "1"
	if err := f.Register(f.t.Context(), n.WithVolumeCopies(slices.Collect(maps.Values(f.disks[id])))); err != nil {
		f.t.Error(err)
	}
}

func (f *volumeFleet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	node, _ := cluster.ParseID(r.URL.Query().Get("node_id"))
	defer f.report(node)
	var v cluster.Volume
	if err := json.NewDecoder(r.Body).Decode(&v); err != nil {
		f.t.Error(err)
	}
	if r.Method == http.MethodDelete {
		delete(f.disks[node], v.ID)
		return
	}
	for id, other := range f.disks[node] {
		if id != v.ID && other.Name == v.Name && !f.moved {
			WriteError(w, cluster.Errorf(cluster.CodeConflict, "this node has one of that name"))
			return
		}
	}
	if old, available := f.disks[node][v.ID]; available && (f.oldAgent || !r.URL.Query().Has("update")) {
		v = old
	}
	v.HostPath = "/volumes/" + v.ID.String()
	f.disks[node][v.ID] = v
	json.NewEncoder(w).Encode(v)
}

// database creates the volume "data" on node one, and runs the job "db" on it.
func (f *volumeFleet) database(group string) (*cluster.Volume, *cluster.Allocation) {
	f.t.Helper()
	made, err := f.client.CreateVolume(f.t.Context(), &cluster.Volume{Name: "data", NodeID: nodeID, Parameters: map[string]string{"uid": "999"},
		RequestedCapabilities: []cluster.VolumeCapability{{AccessMode: "single-node-writer"}}})
	if err != nil {
		f.t.Fatal(err)
	}
	text := strings.Replace(jobText("db"), `"Count": 2,`, `"Count": 1, `+group+` "Volumes": {"data": {"Type": "host", "Source": "data"}},`, 1)
	var response api.JobRegisterResponse
	if _, err := f.client.Put(f.t.Context(), "/v1/jobs", api.Query{}, json.RawMessage(`{"Job": `+text+`}`), &response); err != nil {
		f.t.Fatal(err)
	}
	return made.Volume, f.placeAlloc("db", response.EvalID)
}

func (f *volumeFleet) setDown(id cluster.ID) {
	f.apply(&state.NodeStatus{At: 8, ID: id, Status: cluster.NodeStatusDown})
}

// replaced returns a volume that was lost with node one and its replacement. The node is back.
func (f *volumeFleet) replaced() (old cluster.VolumeCopy, replacement *cluster.Volume) {
	f.t.Helper()
	v, _ := f.database("")
	f.setDown(nodeID)
	response, err := f.client.ReplaceVolume(f.t.Context(), v.ID, cluster.ID{})
	if err != nil || len(f.copies()) > 0 {
		f.t.Fatalf("%v; old copies while the node is down: %v, want none", err, f.copies())
	}
	f.report(nodeID)
	if copies := f.copies(); len(copies) != 1 || copies[0].ID != v.ID || copies[0].NodeID != nodeID || copies[0].HostPath != v.HostPath {
		f.t.Fatalf("old copies: %+v, want only the replaced volume", copies)
	}
	return f.copies()[0], response.Volume
}

func (f *volumeFleet) copies() []cluster.VolumeCopy {
	f.t.Helper()
	copies, _, err := f.client.OldVolumeCopies(f.t.Context(), api.Query{})
	if err != nil {
		f.t.Fatal(err)
	}
	return copies
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestOnlyNewestBackupHostIsKept(t *testing.T) {
	f := newVolumeFleet(t)
	f.plainState.Store(true)
	v, _ := f.database("")
	for i, host := range []string{"old", "new"} {
		if err := f.client.NoteVolumeBackupOn(t.Context(), v.ID, cluster.VolumeBackup{At: int64(i + 1), Place: "/backup/data.tar"}, host); err != nil {
			t.Fatal(err)
		}
	}
	var records []string
	for _, value := range f.Snapshot().Metas("volume-backup-hosts/") {
		records = append(records, string(value))
	}
	if len(records) != 1 || !strings.Contains(records[0], `"new"`) {
		t.Errorf("records: %q, want only \"new\"", records)
	}
}

func TestBackupHostMovesIntoVolume(t *testing.T) {
	f := newVolumeFleet(t)
	v, _ := f.database("")
	for i, step := range []struct {
		plain      bool
		at         int64
		host, want string
		keys       int
	}{
		{plain: true, at: 1, host: "old", want: "old", keys: 1},
		{at: 1, want: "old", keys: 1},
		{at: 2, host: "new", want: "new"},
		{at: 2, want: "new"},
		{at: 3},
	} {
		f.plainState.Store(step.plain)
		backup := cluster.VolumeBackup{At: step.at, Place: "/backup/data.tar", Host: &cluster.BackupHost{Hostname: "ignored"}}
		if err := f.client.NoteVolumeBackupOn(t.Context(), v.ID, backup, step.host); err != nil {
			t.Fatal(err)
		}
		sn := f.Snapshot()
		if got := volumes.BackupHosts(sn, []*cluster.Volume{sn.Volume(v.ID)})[v.ID].Hostname; got != step.want {
			t.Errorf("step %d: host = %q, want %q", i, got, step.want)
		}
		if got := len(maps.Collect(sn.Metas(metakey.BackupHostPrefix))); got != step.keys {
			t.Errorf("step %d: %d metadata keys, want %d", i, got, step.keys)
		}
	}
}

func TestVolumeIsUnavailableWhileNodeIsLost(t *testing.T) {
	f := newVolumeFleet(t)
	v, _ := f.database("")
	if err := f.client.NoteVolumeBackupOn(t.Context(), v.ID, cluster.VolumeBackup{At: 5, Place: "/backup/data.tar"}, "nas"); err != nil {
		t.Fatal(err)
	}
	check := func(want cluster.VolumeState) {
		t.Helper()
		lost := want == cluster.VolumeUnavailable
		list, _, err := f.client.Volumes(t.Context(), api.Query{})
		if err != nil || list[0].State != want || list[0].NodeLost != lost {
			t.Errorf("list: %+v, %v, want %s", list, err, want)
		}
		if view, _, err := f.client.Volume(t.Context(), v.ID, api.Query{}); err != nil || view.State != want || view.NodeLost != lost {
			t.Errorf("read: %+v, %v, want %s", view, err, want)
		}
		if why := f.do("GET", "/v1/job/db/why", "").body; strings.Contains(why, "/backup/data.tar on host nas") != lost {
			t.Errorf("the backup's host in job why: %s, want present = %v", why, lost)
		}
		if why := f.do("GET", "/v1/job/db/why", "").body; strings.Contains(why, "cluster volume restore -lost data /backup/data.tar") != lost {
			t.Errorf("volume %s: %s, want a restore hint = %v", want, why, lost)
		}
	}
	f.setDown(nodeID)
	check(cluster.VolumeUnavailable)
	f.report(nodeID)
	check(cluster.VolumeReady)
	f.apply(&state.DeleteNode{At: 9, ID: nodeID})
	check(cluster.VolumeUnavailable)
}

func TestReplaceLostVolume(t *testing.T) {
	f := newVolumeFleet(t)
	v, alloc := f.database(`"Disconnect": {"Replace": false},`)
	replace := func() (*api.VolumeResponse, error) { return f.client.ReplaceVolume(t.Context(), v.ID, cluster.ID{}) }
	_, err := replace()
	wantRefusal(t, err, "its node is not down")
	f.setDown(nodeID)
	f.setDown(otherID)
	_, err = replace()
	wantRefusal(t, err, "no other node suits")
	if f.volumeStates() != "default/data ready\n" || !f.Snapshot().Alloc(alloc.ID).Occupies() {
		t.Fatalf("a refused replacement changed something: %s", f.volumeStates())
	}
	f.report(otherID)
	response, err := replace()
	if err != nil {
		t.Fatal(err)
	}
	if now := response.Volume; now.ID == v.ID || now.NodeID != otherID || !slices.Equal(now.RequestedCapabilities, v.RequestedCapabilities) || now.Parameters["uid"] != "999" || now.Parameters["content"] != "backup" || f.volumeStates() != "default/data ready\n" {
		t.Errorf("replacement = %+v, want it ready with the old settings; volumes:\n%s", now, f.volumeStates())
	}
	if status := f.Snapshot().Alloc(alloc.ID).ClientStatus; status != cluster.ClientLost || !strings.Contains(response.Warnings, "replace = false") {
		t.Errorf("the allocation is %v, and the warnings are %q; want lost and \"replace = false\"", status, response.Warnings)
	}
}

func TestReplaceWaitsForFencing(t *testing.T) {
	f := newVolumeFleet(t)
	v, _ := f.database(`"Disconnect": {"StopOnClientAfter": 60000000000},`)
	f.setDown(nodeID)
	_, err := f.client.ReplaceVolume(t.Context(), v.ID, cluster.ID{})
	wantRefusal(t, err, "stop_on_client_after")
}

func TestOldCopyBlocksNodeUntilDeleted(t *testing.T) {
	f := newVolumeFleet(t)
	old, replacement := f.replaced()
	_, err := f.client.MoveVolume(t.Context(), replacement.ID, nodeID)
	wantRefusal(t, err, "cluster volume delete "+old.ID.Short())
	_, err = f.client.CreateVolume(t.Context(), &cluster.Volume{Name: "data", NodeID: nodeID})
	wantRefusal(t, err, "cluster volume adopt "+old.ID.Short())
	wantRefusal(t, f.client.DeleteVolume(t.Context(), old.ID, true), "volume not found")
	wantRefusal(t, f.client.DeleteVolumeCopy(t.Context(), cluster.VolumeCopy{ID: replacement.ID}), "old copy not found")
	f.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: "shop"}})
	wantRefusal(t, f.client.DeleteVolumeCopy(t.Context(), cluster.VolumeCopy{ID: old.ID, Namespace: "shop"}), "old copy not found")
	if err := f.client.DeleteVolumeCopy(t.Context(), old); err != nil || len(f.copies()) > 0 || len(f.disks[nodeID]) > 0 {
		t.Fatalf("%v; left: %v, want no copies", err, f.disks[nodeID])
	}
	if _, err := f.client.MoveVolume(t.Context(), replacement.ID, nodeID); err != nil {
		t.Error(err)
	}
}

func TestMoveLeftoverBlocksNothing(t *testing.T) {
	f := newVolumeFleet(t)
	f.replaced()
	f.moved = true
	if _, err := f.client.CreateVolume(t.Context(), &cluster.Volume{Name: "data", NodeID: nodeID}); err != nil {
		t.Error(err)
	}
}

func TestAdoptOldCopy(t *testing.T) {
	f := newVolumeFleet(t)
	old, _ := f.replaced()
	_, err := f.client.AdoptVolumeCopy(t.Context(), old, "")
	wantRefusal(t, err, "choose another name")
	_, err = f.client.AdoptVolumeCopy(t.Context(), old, "a b")
	wantRefusal(t, err, "a volume name must be")
	response, err := f.client.AdoptVolumeCopy(t.Context(), old, "salvage")
	if err != nil {
		t.Fatal(err)
	}
	if v := response.Volume; v.ID != old.ID || v.State != cluster.VolumeReady || v.HostPath != old.HostPath || !v.Exclusive() || f.disks[nodeID][old.ID].Name != "salvage" || len(f.copies()) > 0 {
		t.Errorf("adopted %+v; the node has %+v, want the old copy ready as salvage", v, f.disks[nodeID])
	}
}

func TestVolumesCannotShareBackupNames(t *testing.T) {
	f := newVolumeFleet(t)
	old, _ := f.replaced()
	f.apply(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "other"}})
	create := func(namespace, name string, lastByte byte) error {
		id := old.ID
		id[len(id)-1] += lastByte
		_, err := f.client.CreateVolume(t.Context(), &cluster.Volume{ID: id, Namespace: namespace, Name: name})
		return err
	}
	for range 2 { // the second request is an update
		if err := create("other", "files", 1); err != nil {
			t.Fatal(err)
		}
	}
	wantRefusal(t, create("default", "files", 2), "backups would replace each other")
	if err := create("default", "logs", 2); err != nil {
		t.Error(err)
	}
	_, err := f.client.AdoptVolumeCopy(t.Context(), old, "files")
	wantRefusal(t, err, "backups would replace each other")
}

func TestSnapshotRestoreDoesNotReviveReplacedVolume(t *testing.T) {
	f := newVolumeFleet(t)
	old, replacement := f.replaced()
	before := f.Snapshot()
	for id, name := range map[cluster.ID]string{old.ID: "data", {9}: "other"} { // as the snapshot has them
		f.apply(&state.UpsertVolume{At: 1, Volume: &cluster.Volume{ID: id, Namespace: "default", Name: name, NodeID: nodeID, State: cluster.VolumeReady}})
	}
	f.handler.(*apiHandler).storage.volumes.DropSuperseded(t.Context(), before)
	if sn := f.Snapshot(); sn.Volume(old.ID) != nil || sn.Volume(replacement.ID) == nil || sn.Volume(cluster.ID{9}) == nil {
		t.Errorf("volumes:\n%s\nwant the replacement and volume 9, but not the old one", f.volumeStates())
	}
}

func TestVolumeUpdateIsAppliedOrRejected(t *testing.T) {
	f := newVolumeFleet(t)
	v, alloc := f.database("")
	update := func(fields string) testResponse {
		return f.do("PUT", "/v1/volume/host/create", `{"Volume": {"ID": "`+v.ID.String()+`", "Name": "data", `+fields+`}}`)
	}
	refused := func(fields, want string) {
		t.Helper()
		if got := update(fields); got.status != http.StatusBadRequest || !strings.Contains(got.body, want) || f.Snapshot().Volume(v.ID).ModifyIndex != v.ModifyIndex {
			t.Errorf("%s: %d %s, want 400 and %q", fields, got.status, got.body, want)
		}
	}
	const shared = `"RequestedCapabilities": [{"AccessMode": "single-node-multi-writer"}], "RequestedCapacityMaxBytes": 2048`
	refused(shared, "stop the job first")
	f.apply(reportComplete(alloc))
	refused(`"Name": "other"`, "cannot be renamed")
	refused(`"NodeID": "`+otherID.String()+`"`, "cluster volume move")
	refused(`"NodePool": "gpu"`, `not in node pool "gpu"`)
	refused(`"Constraints": [{"LTarget": "${attr.os.name}", "RTarget": "plan9"}]`, "does not meet the constraint")
	f.oldAgent = true
	refused(shared, "upgrade it first")
	f.oldAgent = false
	f.setDown(nodeID)
	refused(shared, "is down: try again")
	f.report(nodeID)
	got := update(shared)
	now, onNode := f.Snapshot().Volume(v.ID), f.disks[nodeID][v.ID]
	if got.status != http.StatusOK || now.Exclusive() || onNode.Exclusive() || now.RequestedCapacityMaxBytes != 2048 || len(now.Parameters) > 0 {
		t.Errorf("by ID: %d %s, want 200 and the update applied", got.status, got.body)
	}
	byName, err := f.client.CreateVolume(t.Context(), &cluster.Volume{Name: "data", RequestedCapacityMinBytes: 1024})
	if err != nil || byName.Volume.RequestedCapacityMinBytes != 1024 || byName.Volume.RequestedCapacityMaxBytes != 2048 || !slices.Equal(byName.Volume.RequestedCapabilities, now.RequestedCapabilities) {
		t.Errorf("by name: %+v, %v; want capacity 1024 to 2048 and the same capabilities", byName.Volume, err)
	}
	if node := f.do("GET", "/v1/node/"+nodeID.String(), "").body; !strings.Contains(node, `"HostVolumes":{"data":{"Name":"data"`) {
		t.Errorf("the node does not list the volume: %s", node)
	}
}

func TestRecipientsOfNewestBackupAreRecorded(t *testing.T) {
	f := newVolumeFleet(t)
	v, _ := f.database("")
	key := "age1" + strings.Repeat("q", 58)
	wantRefusal(t, f.client.NoteVolumeBackupOn(t.Context(), v.ID, cluster.VolumeBackup{At: 1, Place: "x.age"}, "", "\x1b[2J"), "each an age public key")
	for i, place := range []string{"s3://backups/data.tar.age", "/backup/data.tar"} {
		if err := f.client.NoteVolumeBackupOn(t.Context(), v.ID, cluster.VolumeBackup{At: int64(i + 1), Place: place}, "nas", key); err != nil {
			t.Fatal(err)
		}
		view, _, err := f.client.Volume(t.Context(), v.ID, api.Query{})
		if err != nil || (strings.Join(view.BackupRecipients, " ") == key) != (i == 0) {
			t.Errorf("%s: %+v, %v; want the recipient listed = %v", place, view, err, i == 0)
		}
	}
}
