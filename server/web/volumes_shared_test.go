package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// fakeShareNode records the operations on shares.
type fakeShareNode struct {
	operations []api.ShareOperation
	err        error
}

func (n *fakeShareNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var op api.ShareOperation
	if err := json.NewDecoder(r.Body).Decode(&op); err != nil || n.err != nil {
		WriteError(w, fmt.Errorf("%w", n.err))
		return
	}
	n.operations = append(n.operations, op)
	json.NewEncoder(w).Encode(cluster.ShareIdentity{Inode: 7})
}

// shareTest has a node that can mount shares, and the tokens "user", "operator" and "admin".
type shareTest struct {
	*testAPI
	t    *testing.T
	node *fakeShareNode
}

func newShareTest(t *testing.T) shareTest {
	const user, operator = `namespace "default" { policy = "write" }` + "\n", `operator { policy = "write" }` + "\n"
	w := shareTest{newTestAPI(t), t, &fakeShareNode{}}
	w.testAPI.node = w.node
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeShares] = "nfs,smb,path"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	w.testAPI = w.requireAuth(map[string]string{"user": user, "operator": user + operator, "admin": user + operator + `node { policy = "write" }`})
	return w
}

func (w shareTest) expect(token, method, path, body, want string) string {
	w.t.Helper()
	got := w.doAs(HostIdentity{}, token, method, path, body).Body.String()
	if !strings.Contains(got, want) || strings.Contains(got, "s3cret") {
		w.t.Errorf("%s %s as %s: %s; want %q, and no password", method, path, token, got, want)
	}
	return got
}

func (w shareTest) volume(name string) *cluster.Volume {
	for v := range w.Snapshot().Volumes("default") {
		if v.Name == name {
			return v
		}
	}
	return nil
}

const (
	smbShare       = `"Share": {"Type": "smb", "Server": "nas", "Path": "/data"}`
	smbCredentials = `"Credentials": {"Username": "ann", "Password": "s3cret"}`
)

func TestOnlyOperatorsNameShares(t *testing.T) {
	w := newShareTest(t)
	const hostPath, denied = `"Share": {"Type": "path", "Path": "/etc"}`, "Permission denied"
	w.expect("user", "PUT", api.StorageClassWrite.URL("nas"), "{"+smbShare+"}", denied)
	w.expect("user", "PUT", api.StorageClassDefault.URL("local"), "", denied)
	w.expect("user", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "a", `+smbShare+`}}`, denied)
	w.expect("operator", "PUT", api.StorageClassWrite.URL("host"), "{"+hostPath+"}", denied)
	w.expect("operator", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "a", `+hostPath+`}}`, denied)
	for _, route := range []api.Route{api.VolumeCreate, api.ClassVolumeCreate, api.VolumeRegister} {
		w.expect("user", "PUT", route.Path, `{"Volume": {"Name": "a", `+smbShare+`}}`, api.ShareRegister.Path)
	}
	if len(w.node.operations) > 0 {
		t.Fatalf("the node was sent %+v", w.node.operations)
	}
	w.expect("admin", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "a", `+hostPath+`}}`, `"ready"`)
	w.expect("user", "PUT", api.ClassVolumeCreate.Path, `{"Volume": {"Name": "a", "Failover": "lease"}}`, "an operator changes it")
	w.expect("operator", "PUT", api.StorageClassWrite.URL("nas"), "{"+smbShare+"}", `"one"`)
	forged := `{"Volume": {"Name": "b", "Class": "nas", ` + hostPath + `, "Sharing": {"Directory": "theirs"}}}`
	w.expect("user", "PUT", api.ClassVolumeCreate.Path, forged, `"Directory":"default-b-`)
	if share := w.volume("b").Share; share.Server != "nas" {
		t.Errorf("a user has chosen the share %s", share)
	}
}

func TestVolumeListHasWidestAccessMode(t *testing.T) {
	w := newShareTest(t)
	const modes = `"RequestedCapabilities": [{"AccessMode": "multi-node-reader-only"}, {"AccessMode": "multi-node-multi-writer"}, {"AccessMode": "single-node-writer"}]`
	w.expect("operator", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "media", `+smbShare+`, `+modes+`}}`, `"ready"`)
	w.expect("user", "GET", api.VolumesList.Path+"?type=host", "", `"AccessMode":"multi-node-multi-writer"`)
}

func TestShareCredentialsReachOnlyNodes(t *testing.T) {
	w := newShareTest(t)
	w.expect("operator", "PUT", api.StorageClassWrite.URL("nas"), "{"+smbShare+","+smbCredentials+"}", `"one"`)
	w.expect("operator", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "media", `+smbShare+`}, `+smbCredentials+`}`, `"ready"`)
	w.expect("operator", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "media", "Failover": "lease", `+smbShare+`}}`, "can overwrite")
	w.expect("user", "PUT", api.ClassVolumeCreate.Path, `{"Volume": {"Name": "data", "Class": "nas"}}`, `"ready"`)
	w.expect("admin", "GET", api.StorageClassesList.Path, "", `"HasCredentials":true`)
	w.expect("admin", "GET", api.VolumesList.Path+"?type=host", "", `"Server":"nas"`)
	for _, op := range w.node.operations {
		if op.Credentials.Password != "s3cret" {
			t.Errorf("%s without the password", op.Action)
		}
	}
	for _, prefix := range []string{metakey.ClassPrefix, metakey.ShareCredentialsPrefix} {
		for key, value := range w.Snapshot().Metas(prefix) {
			if strings.Contains(string(value), "s3cret") {
				t.Errorf("%s has the password in plain text", key)
			}
		}
	}
	request := api.SelfShareRequest{VolumeID: w.volume("media").ID, WantsCredentials: true}
	if got, err := w.asNode(nodeID).SelfShare(t.Context(), nodeID, request); err != nil || got.Credentials.Password != "s3cret" {
		t.Errorf("the volume's node got %+v, %v", got, err)
	}
	elsewhere := *w.volume("media")
	elsewhere.NodeID = cluster.ID{9}
	w.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{&elsewhere}})
	if got, err := w.asNode(nodeID).SelfShare(t.Context(), nodeID, request); err != nil || got.Credentials.Password != "" || got.Refusal == "" {
		t.Errorf("a node without a use for it got %+v, %v", got, err)
	}
}

func TestDeletionRemovesOnlyCreatedDirectories(t *testing.T) {
	w := newShareTest(t)
	w.expect("operator", "PUT", api.StorageClassWrite.URL("nas"), "{"+smbShare+"}", `"one"`)
	w.expect("operator", "PUT", api.ShareRegister.Path, `{"Volume": {"Name": "media", `+smbShare+`}}`, "include those of storage class nas")
	w.expect("user", "PUT", api.ClassVolumeCreate.Path, `{"Volume": {"Name": "data", "Class": "nas"}}`, `"ready"`)
	data := w.volume("data")
	if marked, created := w.node.operations[1], w.node.operations[3]; marked.Action != api.ShareMark || created.Marker != marked.Marker || marked.Marker == "" {
		t.Errorf("operations = %+v, want the class's marker created, and then required", w.node.operations)
	}
	w.expect("user", "PUT", api.VolumeReplace.URL(data.ID.String()), "", "node one reaches its data")
	w.node.operations, w.node.err = nil, cluster.Errorf(cluster.CodeRejected, "the server does not respond")
	w.expect("user", "PUT", api.ClassVolumeCreate.Path, `{"Volume": {"Name": "new", "Class": "nas"}}`, "node one: the server does not respond")
	w.expect("user", "DELETE", api.VolumeDelete.URL(data.ID.String()), "", "leaves the directory "+data.Sharing.Directory)
	if w.volume("new") != nil || w.volume("data").State != cluster.VolumeReady {
		t.Errorf("after failures, the volumes are:\n%s", w.volumeStates())
	}
	w.node.err = nil
	w.expect("user", "DELETE", api.VolumeDelete.URL(w.volume("media").ID.String()), "", "{}")
	w.expect("user", "DELETE", api.VolumeDelete.URL(data.ID.String()), "", "{}")
	if ops := w.node.operations; len(ops) != 1 || ops[0].Action != api.ShareDelete || ops[0].Directory != data.Sharing.Directory || !ops[0].MustExist {
		t.Errorf("operations = %+v, want only the removal of the created directory", ops)
	}
}
