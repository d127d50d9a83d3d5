package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// newApplicationsAPI runs the job lone, and the project shop with web and db. Of their volumes, only a second
// one named db has a backup.
func newApplicationsAPI(t *testing.T) (w *testAPI, allocs map[string]cluster.ID) {
	w = newTestAPI(t)
	allocs = map[string]cluster.ID{"lone": w.populate("lone")[0].ID}
	for _, name := range []string{"web", "db"} {
		w.addVolume(name, "")
		var response api.JobRegisterResponse
		job := strings.Replace(shopJob("shop-"+name, "default", ""), `"Tasks":`, fmt.Sprintf(`"Volumes": {"v": {"Type": "host", "Source": %q}}, "Tasks":`, name), 1)
		if err := json.Unmarshal([]byte(w.expect("", "PUT /v1/jobs", job, 200, "")), &response); err != nil {
			t.Fatal(err)
		}
		allocs[name] = w.placeAlloc("shop-"+name, response.EvalID).ID
	}
	w.apply(&state.RegisterNode{At: 1, Node: newNode(cluster.ID{8}, "two")})
	for v := range w.Snapshot().Volumes("default") {
		if v.Name == "db" {
			saved := *v
			saved.ID, saved.NodeID, saved.Backup = cluster.ID{9}, cluster.ID{8}, &cluster.VolumeBackup{At: 86400e9}
			w.apply(&state.UpsertVolume{At: 2, Volume: &saved})
		}
	}
	return w, allocs
}

var applicationReaders = map[string]string{
	"all":   `namespace "*" { policy = "read" }`,
	"jobs":  `namespace "default" { capabilities = ["read-job"] }`,
	"files": `namespace "default" { capabilities = ["read-fs"] }`,
	"other": `namespace "other" { capabilities = ["read-job", "read-fs"] }`,
	"web":   "namespace \"default\" {\njob \"shop-web\" { capabilities = [\"read-job\"] }\n}",
}

func TestApplicationsAreWhatTheCallerMayRead(t *testing.T) {
	w, _ := newApplicationsAPI(t)
	w = w.requireAuth(applicationReaders)
	for _, c := range []struct{ token, query, want string }{
		{"all", "", "2 of 2: lone (0 volumes, 0 missing, 0001) shop (3 volumes, 2 missing, 1970)"},
		{"jobs", "", "2 of 2: lone shop"},
		{"jobs", "&find=SH", "1 of 2: shop"},
		{"jobs", "&offset=1&limit=5", "2 of 2: shop"},
		{"jobs", "&offset=7", "2 of 2:"},
		{"jobs", "&limit=1", "2 of 2: lone"},
		{"web", "", "1 of 1: shop/web"},
		{"other", "", "0 of 0:"},
	} {
		var list api.ApplicationList
		if err := json.Unmarshal([]byte(w.expect(c.token, "GET /v1/applications?namespace=*"+c.query, "", 200, "")), &list); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprintf("%d of %d:", list.Matches, list.Total)
		for _, a := range list.Applications {
			if got += " " + a.Name; a.Backups != nil {
				got += fmt.Sprintf(" (%d volumes, %d missing, %s)", a.Backups.Volumes, a.Backups.Missing, a.Backups.Oldest.Format("2006"))
			}
		}
		if got != c.want {
			t.Errorf("%q with the token %s: got %s, want %s", c.query, c.token, got, c.want)
		}
	}
	w.expect("all", "GET /v1/applications?offset=-1", "", 400, "expected a number")
}

func TestUsageIsUnknownUnlessANodeReportsIt(t *testing.T) {
	w, allocs := newApplicationsAPI(t)
	oldNode := false
	w.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if oldNode {
			http.NotFound(w, r)
			return
		}
		json.NewEncoder(w).Encode([]api.TaskUsage{{AllocID: allocs["db"], Task: "main", CPU: 3, Memory: 9}, {AllocID: allocs["lone"], Task: "main", CPU: 5}})
	})
	w = w.requireAuth(applicationReaders)
	check := func(token, query string, want map[string]float64, missing string) {
		t.Helper()
		var usage api.Usage
		if err := json.Unmarshal([]byte(w.expect(token, "GET /v1/applications/usage?namespace=*&"+query, "", 200, missing)), &usage); err != nil {
			t.Fatal(err)
		}
		got := map[string]float64{}
		for _, task := range usage.Tasks {
			got[task.JobID] = task.CPU
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s with the token %s: got %v, want %v", query, token, got, want)
		}
	}
	check("all", "project=shop", map[string]float64{"shop-db": 3, "shop-web": cluster.NotMeasured}, "")
	check("all", "job=lone", map[string]float64{"lone": 5}, "")
	check("web", "project=shop&job=lone", map[string]float64{"shop-web": cluster.NotMeasured}, "")
	oldNode = true
	check("all", "job=lone", map[string]float64{"lone": cluster.NotMeasured}, "cluster upgrade")
	w.expect("all", "GET /v1/applications/usage", "", 400, "specify ?project or ?job")
}

func TestBrowsingAVolumeNeedsThePermissionOfItsData(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	id := w.addVolume("data", "")
	w.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "from the node") })
	w = w.requireAuth(applicationReaders)
	for _, route := range []api.Route{api.VolumeDataRead, api.VolumeDirRead, api.VolumeFileRead} {
		w.expect("files", "GET "+route.URL(id), "", 200, "from the node")
		w.expect("jobs", "GET "+route.URL(id), "", 403, "read-fs")
		w.expect("other", "GET "+route.URL(id)+"?namespace=other", "", 403, "")
	}
}

func TestSearchFindsContainersByTheirNames(t *testing.T) {
	w, _ := newApplicationsAPI(t)
	w.expect("", "PUT /v1/search/fuzzy", `{"Text": "shop/web"}`, 200, `"DisplayName":"shop/web"`)
	w.expect("", "PUT /v1/search/fuzzy", `{"Text": "shop/web-1"}`, 200, `"DisplayName":"shop/web-1"`)
	w.expect("", "GET "+api.JobsConditions.Path, "", 200, `"DisplayName":"shop/db"`)
}
