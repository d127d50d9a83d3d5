package web

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

const builtImage = "docker.io/library/shop:1"

// newBuildAPI returns a testAPI with a node that can build for amd64.
func newBuildAPI(t *testing.T) *testAPI {
	t.Helper()
	w, node := newTestAPI(t), newNode(nodeID, "one")
	node.Attributes[cluster.AttributeImages], node.Attributes["cpu.arch"] = "1", "amd64"
	node.Drivers[buildjob.Driver] = cluster.DriverState{Detected: true, Healthy: true}
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	return w
}

// placeBuild creates and places a build of builtImage, and returns the query that names it.
func (a *testAPI) placeBuild() (build *api.ImageBuild, query string) {
	a.t.Helper()
	build, err := a.client.CreateImageBuild(a.t.Context(), "default", builtImage, api.ImageBuildRequest{})
	if err != nil {
		a.t.Fatal(err)
	}
	sn := a.Snapshot()
	job := sn.Job("default", build.JobID)
	eval := *slices.Collect(sn.EvalsByJob("default", job.ID))[0]
	eval.Status = cluster.EvalComplete
	a.apply(&state.CommitPlan{At: 5, Seed: eval.ID, Plan: cluster.Plan{Eval: eval, Namespace: "default", JobID: job.ID, CreateIndex: job.CreateIndex,
		SnapshotIndex: sn.Index(), Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: buildjob.TaskName}}}})
	if build, _, err = a.client.ImageBuild(a.t.Context(), builtImage, job.ID, api.Query{}); err != nil || build.NodeName != "one" || build.Ended != "" {
		a.t.Fatalf("the placed build is %+v: %v, want it active on node one", build, err)
	}
	return build, "?job=" + job.ID + "&alloc=" + build.AllocID.String()
}

func TestImageBuildAdmission(t *testing.T) {
	for _, tc := range []struct {
		name, namespace, limit string
		request                api.ImageBuildRequest
		want                   string
		cannotBuild            bool
	}{
		{name: "invalid request", request: api.ImageBuildRequest{MemoryMB: -1}, want: "invalid memory limit"},
		{name: "driver ban", namespace: `"Capabilities": {"DisabledTaskDrivers": ["docker"]}`, want: "does not allow builds"},
		{name: "network ban", namespace: `"Capabilities": {"DisabledNetworkModes": ["host"]}`, request: api.ImageBuildRequest{NetworkMode: "host"}, want: `network mode "host"`},
		{name: "pool ban", namespace: `"NodePoolConfiguration": {"Denied": ["gpu"]}`, request: api.ImageBuildRequest{NodePool: "gpu"}, want: `does not allow node pool "gpu"`},
		{name: "fits the quota", namespace: `"Quota": "q"`, limit: `"MemoryMB": 300`},
		{name: "exceeds the memory quota", namespace: `"Quota": "q"`, limit: `"MemoryMB": 300`, request: api.ImageBuildRequest{MemoryMB: 301}, want: `exceeds quota "q"`},
		{name: "exceeds the CPU quota", namespace: `"Quota": "q"`, limit: `"CPU": 100`, want: `exceeds quota "q"`},
		{name: "no node in the pool", request: api.ImageBuildRequest{NodePool: "gpu"}, want: "has no nodes", cannotBuild: true},
		{name: "no node of the platform", request: api.ImageBuildRequest{Architecture: "arm64"}, want: "choose linux/amd64", cannotBuild: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newBuildAPI(t)
			if tc.limit != "" {
				w.mustDo("PUT", "/v1/quota/q", `{"Limits": [{"RegionLimit": {`+tc.limit+`}}]}`)
			}
			w.mustDo("PUT", "/v1/namespace/team", "{"+tc.namespace+"}")
			_, err := w.client.CreateImageBuild(t.Context(), "team", builtImage, tc.request)
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) || api.CannotBuild(err) != tc.cannotBuild {
				t.Errorf("got the error %v (CannotBuild %v), want %q", err, api.CannotBuild(err), tc.want)
			}
			if jobs := w.mustDo("GET", "/v1/jobs?namespace=team", ""); (jobs == "[]") != (err != nil) {
				t.Errorf("the jobs are %s, want a job only if the build was admitted", jobs)
			}
		})
	}
}

func TestImageBuildNeedsTheRightToPush(t *testing.T) {
	w := newBuildAPI(t)
	_, query := w.placeBuild()
	submitOnly := func(job string) string {
		return `namespace "default" {` + "\n" + `job "` + job + `" { capabilities = ["submit-job"] }` + "\n}"
	}
	w.requireAuth(map[string]string{
		"reader":    `namespace "default" { policy = "read" }`,
		"neighbour": `namespace "team" { policy = "write" }`,
		"other-job": submitOnly("web"),
		"own-job":   submitOnly("shop"),
	})
	for _, route := range []api.Route{api.ImageBuildCreate, api.ImageBuildRead, api.ImageBuildAttach, api.ImageBuildDelete} {
		path, body := route.URL(builtImage)+query, ""
		if route == api.ImageBuildCreate {
			path, body = route.URL(builtImage), "{}"
		}
		for token, want := range map[string]int{"": 403, "reader": 403, "neighbour": 403, "other-job": 403, "own-job": 200} {
			if got := w.doAs(bob, token, route.Method, path, body); got.Code != want {
				t.Errorf("%s %s with token %q: %d %s, want %d", route.Method, path, token, got.Code, got.Body, want)
			}
		}
	}
}

// The caller is authorized only for the image in the path, so the job must be a build of that image.
func TestImageBuildRoutesIgnoreOtherJobs(t *testing.T) {
	w := newBuildAPI(t)
	build, query := w.placeBuild()
	other, _ := w.placeBuild()
	w.register("shop/build-00000000")
	for _, tc := range []struct {
		name, image, query string
		attach             int
	}{
		{"other image", "docker.io/library/web:1", query, 400},
		{"other repository with the same base name", "registry.example/shop:1", query, 404},
		{"other namespace", builtImage, query + "&namespace=team", 404},
		{"ordinary job with the ID of a build", builtImage, "?job=shop/build-00000000&alloc=" + build.AllocID.String(), 404},
	} {
		if got := w.do("GET", api.ImageBuildAttach.URL(tc.image)+tc.query, ""); got.status != tc.attach {
			t.Errorf("%s: attach: %d %s, want %d", tc.name, got.status, got.body, tc.attach)
		}
		if got := w.do("GET", api.ImageBuildRead.URL(tc.image)+tc.query, ""); got.status != 400 && !strings.Contains(got.body, buildJobGone) {
			t.Errorf("%s: read: %d %s, want 400 or %q", tc.name, got.status, got.body, buildJobGone)
		}
		w.do("DELETE", api.ImageBuildDelete.URL(tc.image)+tc.query, "")
		if sn := w.Snapshot(); sn.Job("default", build.JobID) == nil || sn.Job("default", "shop/build-00000000") == nil {
			t.Fatalf("%s: the job was deleted", tc.name)
		}
	}
	w.expectError("GET", api.ImageBuildAttach.URL(builtImage)+"?job="+build.JobID+"&alloc="+other.AllocID.String(), "", 404, "has no allocation")
}

func TestImageBuildAttachChecksCurrentRules(t *testing.T) {
	w := newBuildAPI(t)
	_, query := w.placeBuild()
	attach := api.ImageBuildAttach.URL(builtImage) + query
	w.mustDo("GET", attach, "")
	w.mustDo("PUT", "/v1/namespace/default", `{"Capabilities": {"DisabledTaskDrivers": ["docker"]}}`)
	if got := w.do("GET", attach, ""); got.status == 200 || !strings.Contains(got.body, "does not allow builds") {
		t.Errorf("attach after a driver ban: %d %s, want \"does not allow builds\"", got.status, got.body)
	}
}

func TestImageBuildRequestsCanBeRetried(t *testing.T) {
	w := newBuildAPI(t)
	var builds [2]api.ImageBuild
	for i := range builds {
		got := w.do("PUT", api.ImageBuildCreate.URL(builtImage), "{}", func(r *http.Request) { r.Header.Set(api.HeaderRequestID, nodeID.String()) })
		if err := json.Unmarshal([]byte(got.body), &builds[i]); err != nil || builds[i].JobID != builds[0].JobID || builds[i].Architecture != "amd64" {
			t.Fatalf("attempt %d: %d %s, want the same amd64 build", i+1, got.status, got.body)
		}
	}
	for range 2 {
		if err := w.client.DeleteImageBuild(t.Context(), "default", builtImage, builds[0].JobID); err != nil {
			t.Error(err)
		}
	}
	if jobs := w.mustDo("GET", "/v1/jobs", ""); jobs != "[]" {
		t.Errorf("the jobs are %s, want none", jobs)
	}
}
