package web

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

const (
	notCovered = `"manage projects" does not cover`
	someItems  = `{"Items": {"a": "b"}}`
	withDisk   = `, "devices": [{"host_path": "/dev/sda"}]`
)

// newManagedAPI has the tokens of newProjectAPI, "manager" with the permission "manage projects", and
// "trusted", which also has rules for the volume media and the variable projects/shop.
func newManagedAPI(t *testing.T) *testAPI {
	rules, _, err := acl.Rules("manage projects", "default")
	if err != nil {
		t.Fatal(err)
	}
	w := newProjectAPI(t)
	for name, text := range map[string]string{"manager": rules, "trusted": rules + `host_volume "media" { policy = "write" }
		namespace "default" {
			variables {
				path "projects/shop" { capabilities = ["write"] }
			}
		}`} {
		w.expect("", "PUT /v1/acl/policy/"+name, fmt.Sprintf(`{"Rules": %q}`, text), 200, "")
		swaps, err := acl.PutToken(w.Snapshot(), acl.TokenRecord{ACLToken: cluster.ACLToken{AccessorID: "of-" + name, Type: cluster.ACLTokenClient, Policies: []string{name}}}, name)
		if err != nil {
			t.Fatal(err)
		}
		w.apply(&state.SwapMeta{At: 1, Swaps: swaps})
	}
	return w
}

// addVolume stores a volume. Without a path, it is one that the node has created.
func (a *testAPI) addVolume(name, path string) string {
	id := cluster.IDFrom(randomSeed(), 0)
	if path == "" {
		path = "/var/lib/cluster/volumes/" + id.String() + "/data"
	}
	a.apply(&state.UpsertVolume{At: 1, Volume: &cluster.Volume{ID: id, Namespace: "default", Name: name, NodeID: nodeID, HostPath: path, State: cluster.VolumeReady}})
	return id.String()
}

func mounting(job, volume string, readOnly bool) string {
	return strings.Replace(job, `"Tasks":`, fmt.Sprintf(`"Volumes": {"v": {"Type": "host", "Source": %q, "ReadOnly": %t}}, "Tasks":`, volume, readOnly), 1)
}

func TestManageProjectsCannotChangeTheValuesOfAProjectWithOptIns(t *testing.T) {
	w := newManagedAPI(t)
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}}`, 200, "")
	w.expect("manager", "PUT /v1/var/projects/shop", someItems, 200, "")
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`, "Allow": ["host_paths"]}}`, 200, "")
	for _, request := range []string{"PUT /v1/var/projects/shop", "DELETE /v1/var/projects/shop", "PUT /v1/var/projects/shop/", "PUT /v1/var/compose/shop", "PUT /v1/var/compose/shop/files"} {
		w.expect("manager", request, someItems, 403, `project "shop", which has the opt-in host_paths`)
	}
	w.expect("manager", "GET /v1/var/projects/shop", "", 200, "")
	w.expect("manager", "PUT /v1/var/projects/shop2", someItems, 200, "")
	w.expect("trusted", "PUT /v1/var/projects/shop", someItems, 200, "")
	w.expect("dev", "PUT /v1/var/projects/shop", someItems, 200, "") // an existing policy keeps its rights

	w.expect("manager", "PUT /v1/var/kube/secret/db", someItems, 200, "")
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`, "Format": "kubernetes", "Allow": ["devices"]}}`, 200, "")
	w.expect("manager", "PUT /v1/var/kube/secret/db", someItems, 403, notCovered)
}

func TestManageProjectsCannotPrepareWhatASyncWithOptInsDeploysAgain(t *testing.T) {
	w := newManagedAPI(t)
	data, external := "PUT /v1/backup/volume/"+w.addVolume("shop_data", "")+"/policy", "PUT /v1/backup/volume/"+w.addVolume("external", "")+"/policy"
	const noPolicy = `{"Policy": null}`
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`, "Allow": ["devices"]}}`, 200, "")
	w.expect("", "PUT /v1/jobs", mounting(shopJob("shop-web", "default", withDisk), "shop_data", false), 200, "")
	w.expect("", "PUT /v1/var/compose/shop", `{"Items": {"record": "{\"Format\": 1, \"Volumes\": [\"shop_data\"]}"}}`, 200, "")
	w.expect("", "PUT /v1/project/shop/revisions", "{}", 204, "")
	for _, change := range [][2]string{{"PUT /v1/jobs", shopJob("shop-web", "default", "")}, {"DELETE /v1/job/shop-web?purge=true", ""}} {
		w.expect("manager", change[0], change[1], 200, "")
		w.expect("manager", "PUT /v1/project/shop/revisions", "{}", 204, "")
		w.expect("manager", data, noPolicy, 403, "the opt-in devices")
		w.expect("manager", "PUT /v1/var/nomad/jobs/shop-web/app", someItems, 403, "the opt-in devices")
		w.expect("manager", "PUT /v1/var/nomad/jobs/shop-website", someItems, 200, "")
		w.expect("manager", external, noPolicy, 200, "")
	}
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`, "Allow": ["devices", "other_projects"]}}`, 200, "")
	w.expect("manager", external, noPolicy, 403, notCovered) // the removed job may have mounted it
}

func TestManageProjectsCannotUseARegisteredDirectory(t *testing.T) {
	w := newManagedAPI(t)
	media, data := w.addVolume("media", "/srv/media"), w.addVolume("data", "")
	job := shopJob("shop-web", "default", "")
	for _, readOnly := range []bool{true, false} {
		w.expect("manager", "PUT /v1/jobs", mounting(job, "media", readOnly), 403, `host_volume "media"`)
		w.expect("manager", "PUT /v1/jobs", mounting(job, "data", readOnly), 200, "")
	}
	for _, request := range []string{"PUT /v1/client/volume/ID/files", "PUT /v1/client/volume-files/ID/listing", "PUT /v1/backup/volume/ID/restore", "DELETE /v1/volume/host/ID"} {
		w.expect("manager", strings.Replace(request, "ID", media, 1), "{}", 403, notCovered)
	}
	w.expect("manager", "PUT /v1/volume/host/create", `{"Volume": {"Name": "media", "Parameters": {"mode": "0777"}}}`, 403, notCovered)
	w.expect("manager", "GET /v1/volume/host/"+media, "", 200, "")
	w.expect("manager", "PUT /v1/backup/volume/"+data+"/policy", `{"Policy": null}`, 200, "")

	// The job now has the directory, so its secrets would lead there.
	w.expect("trusted", "PUT /v1/jobs", mounting(job, "media", false), 200, "")
	w.expect("trusted", "PUT /v1/var/nomad/jobs/shop-web", someItems, 200, "")
	w.expect("manager", "PUT /v1/var/nomad/jobs/shop-web", someItems, 403, `mounts the host directory or share "media"`)
	w.expect("dev", "PUT /v1/jobs", mounting(job, "media", false), 200, "")
}

func TestManageProjectsCannotAdoptARegisteredDirectory(t *testing.T) {
	w := newManagedAPI(t)
	id := cluster.IDFrom(randomSeed(), 0)
	if err := w.Register(t.Context(), newNode(nodeID, "one").WithVolumeCopies([]cluster.Volume{{ID: id, Namespace: "default", Name: "etc", HostPath: "/etc"}})); err != nil {
		t.Fatal(err)
	}
	w.expect("manager", "PUT /v1/volumes/copy/"+id.String()+"?name=data", "", 403, notCovered)
	w.expect("manager", "PUT /v1/volume/host/create", `{"Volume": {"Name": "data", "ID": "`+id.String()+`"}}`, 403, notCovered)
}

func TestManageProjectsCannotChangeWhatAnApprovedJobReads(t *testing.T) {
	w := newManagedAPI(t)
	scripts := w.addVolume("scripts", "")
	w.expect("", "PUT /v1/jobs", mounting(shopJob("shop-web", "default", withDisk), "scripts", true), 200, "")
	w.expect("", "PUT /v1/acl/policy/bound", `{"Rules": "namespace \"default\" {\nvariables {\npath \"shared/*\" { capabilities = [\"read\"] }\n}\n}",
		"JobACL": {"Namespace": "default", "JobID": "shop-web"}}`, 200, "")
	for _, path := range []string{"nomad/jobs", "nomad/jobs/shop-web", "nomad/jobs/shop-web/app/main", "shared/script", "compose/shop", "projects/shop"} {
		w.expect("manager", "PUT /v1/var/"+path, someItems, 403, `job "shop-web", whose host access an operator has approved`)
	}
	w.expect("manager", "PUT /v1/var/nomad/jobs/blog-web", someItems, 200, "")
	w.expect("manager", "PUT /v1/client/volume/"+scripts+"/files", "", 403, notCovered)
	w.expect("manager", "PUT /v1/jobs", mounting(shopJob("other", "default", ""), "scripts", false), 403, notCovered)
	w.expect("manager", "PUT /v1/jobs", mounting(shopJob("other", "default", ""), "scripts", true), 200, "")
	w.expect("manager", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}}`, 403, notCovered) // it could not sync
	w.expect("manager", "PUT /v1/project/blog", `{"Settings": {`+shopGit+`}}`, 200, "")

	// A failed deployment would revert to the approved version.
	w.expect("", "PUT /v1/job/shop-web/stable", `{"JobID": "shop-web", "JobVersion": 0, "Stable": true}`, 200, "")
	w.expect("manager", "PUT /v1/jobs", shopJob("shop-web", "default", ""), 200, "")
	w.expect("manager", "PUT /v1/var/nomad/jobs/shop-web", someItems, 403, notCovered)
	w.expect("", "PUT /v1/job/shop-web/stable", `{"JobID": "shop-web", "JobVersion": 1, "Stable": true}`, 200, "")
	w.expect("manager", "PUT /v1/var/nomad/jobs/shop-web", someItems, 200, "")
}

func TestManageProjectsCannotChangeWhatAnEarlierVersionStillReads(t *testing.T) {
	w := newManagedAPI(t)
	w.expect("", "PUT /v1/jobs", shopJob("shop-web", "default", withDisk), 200, "")
	for eval := range w.Snapshot().EvalsByJob("default", "shop-web") {
		w.placeAlloc("shop-web", eval.ID)
	}
	w.expect("manager", "PUT /v1/jobs", shopJob("shop-web", "default", ""), 200, "")
	w.expect("manager", "PUT /v1/var/nomad/jobs/shop-web", someItems, 403, notCovered)
}

func TestManageProjectsWaitsForAllServers(t *testing.T) {
	w := newTestAPI(t)
	w.handler.(*apiHandler).Core = serversOf040{w}
	got := w.doAs(root, "", "PUT", "/v1/acl/policy/p", `{"Rules": "namespace \"default\" { capabilities = [\"manage-projects\"] }"}`)
	if !strings.Contains(got.Body.String(), `all servers must know the capability "manage-projects"`) {
		t.Errorf("got %d %s, want an upgrade error", got.Code, got.Body)
	}
}
