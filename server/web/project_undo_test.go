package web

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// deployShop registers a version of a project's job that reads an item, and adds a revision.
func (a *testAPI) deployShop(meta, image, key string) {
	a.expect("", "PUT /v1/jobs", fmt.Sprintf(`{"Job": {"ID": "shop-web", "Meta": {%s}, "TaskGroups": [{"Name": "app", "Tasks": [{"Name": "main",
		"Driver": "docker", "Config": {"image": %q}, "Env": {"A": "${secret.own.%s}"},
		"Secrets": [{"Name": "own", "Provider": "nomad", "Path": "nomad/jobs/shop-web"}]}]}]}}`, meta, image, key), 200, "")
	a.expect("", "PUT /v1/project/shop/revisions", "", 204, "")
}

// putItems stores pairs of keys and values in a variable.
func (a *testAPI) putItems(path string, pairs ...string) {
	items := map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		items[pairs[i]] = pairs[i+1]
	}
	body, _ := json.Marshal(map[string]any{"Items": items})
	a.expect("", "PUT /v1/var/"+path, string(body), 200, "")
}

func TestImpossibleUndoIsRefusedAndReported(t *testing.T) {
	const compose = `"compose_project": "shop"`
	for want, image := range map[string]string{
		"the earlier value of TZ is no longer stored":            "web",
		"the earlier image shop-web:build-1 is no longer stored": "shop-web:build-1",
	} {
		w := newProjectAPI(t)
		w.putItems("compose/shop", "record", "{}")
		w.putItems("nomad/jobs/shop-web", "TZ", "Berlin", "TZ.v1", "Paris", "compose/items", "TZ TZ.v1")
		w.deployShop(compose, image, "TZ")
		w.deployShop(compose, "web", "TZ.v1")
		if strings.Contains(want, "value") {
			w.expect("", "PUT /v1/project/shop/rollback", `{"DryRun": true}`, 200, `"Values":{"shop-web":["TZ"]}`)
			w.putItems("nomad/jobs/shop-web", "TZ.v1", "Paris", "compose/items", "TZ.v1")
		}
		w.expect("", "PUT /v1/project/shop/rollback", "", 400, want)
		w.expect("", "PUT /v1/job/shop-web/revert", `{"JobVersion": 0}`, 400, want)
		w.expect("reader", "GET /v1/job/shop-web/versions?diffs=true", "", 200, `"Obstacles":{"0":"`+want)
		w.expect("reader", "GET /v1/project/shop/revisions", "", 200, `"Obstacle":"job \"shop-web\": `+want+`"}]`)
	}
}

func TestRollbackGivesAWorkloadTheCurrentSecret(t *testing.T) {
	const workload = `"compose_project": "kube.shop", "kube_object": "Deployment/web"`
	w := newProjectAPI(t)
	w.putItems("compose/"+cluster.VariablePath("kube.shop"), "record", "{}")
	w.putItems("kube/secret/db", "format", "1", "state", `{"Project": "shop"}`, "object", `{"metadata": {"name": "db"}, "data": {"password": "bmV3"}}`)
	w.putItems("nomad/jobs/shop-web", "db.password", "old", "other.key", "x", "compose/items", "db.password other.key")
	w.deployShop(workload, "web", "db.password")
	w.deployShop(workload, "web", "other.key")
	w.expect("deployer", "PUT /v1/job/shop-web/revert", `{"JobVersion": 0}`, 400, "current values of its Secrets")
	w.expect("", "PUT /v1/project/shop/rollback", "", 200, `"Jobs":["shop-web"],"Revision":1,"Warnings":["Secrets`)
	w.expect("", "GET /v1/var/nomad/jobs/shop-web", "", 200, `"db.password":"new"`)
}
