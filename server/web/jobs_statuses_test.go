package web

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// statusIDs returns the job IDs in a response of the statuses route.
func statusIDs(t *testing.T, body string) string {
	t.Helper()
	var statuses []api.JobStatus
	if err := json.Unmarshal([]byte(body), &statuses); err != nil {
		t.Fatalf("%v: %s", err, body)
	}
	var ids []string
	for _, s := range statuses {
		ids = append(ids, s.ID)
	}
	return strings.Join(ids, " ")
}

func TestJobStatusesAreSelectedAndPaged(t *testing.T) {
	w := newTestAPI(t)
	allocs := w.populate("a", "b", "c")
	indexOfB := fmt.Sprint(w.Snapshot().Job("default", "b").ModifyIndex)
	for _, c := range [][3]string{
		{"", "", "c b a"},
		{"?reverse=true", "", "a b c"},
		{"?filter=Meta.team!=%22team-b%22", "", "c a"},
		{"?next_token=" + indexOfB, "", "b a"},
		{"?reverse=true&next_token=" + indexOfB, "", "b c"},
		{"?namespace=gone", "", ""},
		{"?stale&per_page=1", `{"Jobs": [{"ID": "a"}, {"ID": "a"}, {"ID": "c", "Namespace": "default"}, {"ID": "b", "Namespace": "x"}]}`, "c a"},
	} {
		for _, method := range []string{"GET", "POST"} {
			if got := statusIDs(t, w.do(method, api.JobStatusesList.Path+c[0], c[1]).body); got != c[2] {
				t.Errorf("%s %s %s: %q, want %q", method, c[0], c[1], got, c[2])
			}
		}
	}
	if got := w.do("POST", api.JobStatusesList.Path, `{}`); got.status != 400 {
		t.Errorf("no jobs: %d %s, want 400", got.status, got.body)
	}
	first, meta, err := w.client.JobStatuses(t.Context(), api.Query{PerPage: 2})
	if err != nil || len(first) != 2 {
		t.Fatal(first, err)
	}
	last, meta, err := w.client.JobStatuses(t.Context(), api.Query{PerPage: 2, NextToken: meta.NextToken})
	if err != nil || len(last) != 1 || meta.NextToken != "" {
		t.Fatal(last, meta, err)
	}
	if s := last[0]; s.ID != "a" || s.GroupCountSum != 2 || s.ChildStatuses != nil || len(s.Allocs) != 1 || s.Allocs[0].ID != allocs[0].ID ||
		s.Allocs[0].ClientStatus != cluster.ClientRunning || s.LatestDeployment.ID != allocs[0].DeploymentID || !s.LatestDeployment.IsActive {
		t.Errorf("got %+v, want the running allocation and its active deployment", s)
	}
}

func TestJobStatusesIncludeChildrenOnRequest(t *testing.T) {
	w := newTestAPI(t)
	w.mustDo("PUT", "/v1/jobs", `{"Job": {"ID": "p", "Type": "batch", "ParameterizedJob": {}, "TaskGroups": [{"Name": "g",
		"Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}}`)
	w.mustDo("PUT", "/v1/job/p/dispatch", `{}`)
	if got := w.do("GET", api.JobStatusesList.Path, "").body; statusIDs(t, got) != "p" || !strings.Contains(got, `"ChildStatuses":["pending"]`) {
		t.Error(got)
	}
	if got := statusIDs(t, w.do("GET", api.JobStatusesList.Path+"?include_children=true", "").body); !strings.Contains(got, "p/dispatch-") {
		t.Error(got)
	}
}

func TestJobStatusesBlockUntilThePageChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUnlistenedAPI(t)
		w.populate()
		allocs := map[string]*cluster.Allocation{}
		for _, id := range []string{"shown", "other"} {
			response := decodeOK[api.JobRegisterResponse](t, w.doAs(root, "", "PUT", "/v1/jobs", `{"Job": `+jobText(id)+`}`))
			allocs[id] = w.placeAlloc(id, response.EvalID)
		}
		const body = `{"Jobs": [{"ID": "shown"}]}`
		watch := func() chan string {
			index, done := w.doAs(root, "", "POST", api.JobStatusesList.Path, body).Header().Get(api.HeaderIndex), make(chan string, 1)
			go func() { done <- w.doAs(root, "", "POST", api.JobStatusesList.Path+"?index="+index, body).Body.String() }()
			synctest.Wait()
			return done
		}
		done := watch()
		w.reportRunning(allocs["other"], 0)
		if synctest.Wait(); len(done) > 0 {
			t.Fatalf("woke for an allocation of another job: %s", <-done)
		}
		w.reportRunning(allocs["shown"], 0)
		if synctest.Wait(); len(done) == 0 || statusIDs(t, <-done) != "shown" {
			t.Fatal("did not wake for the job's allocation")
		}
		done = watch()
		w.doAs(root, "", "DELETE", "/v1/job/shown?purge=true", "")
		if synctest.Wait(); len(done) == 0 || <-done != "[]" {
			t.Error("did not wake for the purge")
		}
	})
}

func TestJobStatusesShowOnlyReadableJobs(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	w.mustDo("PUT", "/v1/namespace/prod", `{}`)
	w.mustDo("PUT", "/v1/jobs?namespace=prod", `{"Job": `+jobText("db")+`}`)
	w.requireAuth(map[string]string{"prod": `{"namespace": {"prod": {"policy": "read"}}}`})
	remote := HostIdentity{Standing: Remote}
	for query, body := range map[string]string{"?namespace=*": "", "": `{"Jobs": [{"ID": "web"}, {"ID": "db", "Namespace": "prod"}]}`} {
		if got := statusIDs(t, w.doAs(remote, "prod", "POST", api.JobStatusesList.Path+query, body).Body.String()); got != "db" {
			t.Errorf("%s %s: %q, want \"db\"", query, body, got)
		}
	}
	for _, body := range []string{"", `{"Jobs": [{"ID": "web"}]}`} {
		if got := w.doAs(remote, "prod", "POST", api.JobStatusesList.Path, body); got.Code != 403 {
			t.Errorf("%q: %d %s, want 403", body, got.Code, got.Body)
		}
	}
}
