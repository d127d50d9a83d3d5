package web

import (
	"encoding/json"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestBackupsAreReadWithTheCapabilitiesOfTheirNamespace(t *testing.T) {
	w, id := newTestAPI(t), cluster.ID{7}
	var asOperator atomic.Bool
	w.node = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var req api.ArchiveRequest
		json.NewDecoder(r.Body).Decode(&req)
		asOperator.Store(req.Operator)
	})
	w.mustDo("PUT", "/v1/namespace/bank", `{"Name": "bank"}`)
	w.apply(&state.UpsertVolume{Volume: &cluster.Volume{ID: id, Namespace: "default", Name: "data"}})
	const own = `namespace "default" { policy = "write" }` + "\n"
	const lists, reads = `namespace "bank" { capabilities = ["host-volume-read"] }`, `namespace "bank" { capabilities = ["host-volume-read", "read-fs"] }`
	w = w.requireAuth(map[string]string{"lister": own + lists, "reader": own + reads, "operator": own + reads + "\n" + `operator { policy = "write" }`})
	w.expect("operator", "PUT "+api.DestinationWrite.URL("offsite"), `{"Location": "s3://backups"}`, http.StatusOK, "")

	for _, route := range []api.Route{api.BackupFilesList, api.BackupExtract, api.BackupFileRead} {
		w.expect("lister", "PUT "+route.URL("data")+"?namespace=bank", `{}`, http.StatusForbidden, "read-fs")
		w.expect("reader", "PUT "+route.URL("data")+"?namespace=bank", `{"Path": "../x"}`, http.StatusBadRequest, "expected")
	}
	for _, route := range []api.Route{api.VolumeRecover, api.VolumeRecoverFrom} {
		request := "PUT " + route.URL(id.String())
		w.expect("lister", request, `{"From": {"Namespace": "bank", "Name": "data"}}`, http.StatusForbidden, "read-fs")
		w.expect("lister", request, `{"From": {"Namespace": "*", "Name": "data"}}`, http.StatusBadRequest, "one namespace")
	}
	for _, token := range []string{"operator", "reader"} {
		w.expect(token, "GET "+api.DeletedBackupsList.URL("data")+"?namespace=bank", "", http.StatusOK, "")
		if got := asOperator.Load(); got != (token == "operator") {
			t.Errorf("%s searches as an operator: %v", token, got)
		}
	}
}

func TestCommandInABackupTestNeedsExec(t *testing.T) {
	w, id := newTestAPI(t), cluster.ID{7}
	w.apply(&state.UpsertVolume{Volume: &cluster.Volume{ID: id, Namespace: "default", Name: "data"}})
	w.mustDo("PUT", "/v1/jobs", `{"Job": {"ID": "db", "TaskGroups": [{"Name": "db", "Volumes": {"v": {"Type": "host", "Source": "data"}},
		"Tasks": [{"Name": "db", "Driver": "docker", "Config": {"image": "db"}, "VolumeMounts": [{"Volume": "v", "Destination": "/v"}]}]}]}}`)
	may := func(capabilities string) string {
		return `namespace "default" { capabilities = [` + capabilities + `] }`
	}
	w = w.requireAuth(map[string]string{"reader": may(`"host-volume-read", "alloc-exec"`), "writer": may(`"host-volume-write"`),
		"both": may(`"host-volume-write", "alloc-exec"`)})
	request := "PUT " + api.BackupTestStart.URL(id.String())
	w.expect("reader", request, `{}`, http.StatusForbidden, "host-volume-write")
	w.expect("writer", request, `{"Command": ["env"]}`, http.StatusForbidden, "alloc-exec")
	for token, body := range map[string]string{"writer": `{}`, "both": `{"Command": ["env"]}`} {
		w.expect(token, request, body, cluster.CodeRejected.Status(), "its node is down")
	}
}
