package web

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/projects"
)

func TestChangeIsRefusedIfTheNewOwnerCouldNotSync(t *testing.T) {
	w := newProjectAPI(t)
	settings := `{"Settings": {` + shopGit + `}}`
	w.expect("", "PUT /v1/project/shop", settings, 200, "")
	before := projects.Read(w.Snapshot(), shopKey)
	w.expect("reader", "PUT /v1/project/shop", settings, 403, `"manage projects"`)
	w.expect("deployer", "PUT /v1/project/shop", settings, 403, `could not sync, so nothing was changed: an administrator can add the permission "manage projects"`)
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}, "OwnerToken": "of-deployer"}`, 403, "could not sync")
	w.expect("deployer", "PUT /v1/project/blog/run", `{"Kind": "sync", "Upload": {"Files": {"a": "x"}}}`, 403, "could not sync")
	if p := projects.Read(w.Snapshot(), shopKey); p.Owner != before.Owner || p.Version != before.Version {
		t.Errorf("a refused change has left %+v in version %d", p.Owner, p.Version)
	}
}

func TestOwnerNeedsWhatTheProjectsJobsUse(t *testing.T) {
	w := newProjectAPI(t)
	rules, _ := json.Marshal(`namespace "default" {
		capabilities = ["list-jobs", "read-job", "submit-job", "host-volume-read"]
		variables {
			path "projects/*" { capabilities = ["read"] }
			path "compose/shop*" { capabilities = ["read", "write"] }
		}
	}`)
	w.expect("", "PUT /v1/acl/policy/deployer", `{"Name": "deployer", "Rules": `+string(rules)+`}`, 200, "")
	settings := `{"Settings": {` + shopGit + `}}`
	w.expect("deployer", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`, "Format": "kubernetes"}}`, 403, `variable "compose/kube`)
	w.expect("", "PUT /v1/jobs", shopJob("shop-web", "default", ""), 200, "")
	w.expect("deployer", "PUT /v1/project/shop", settings, 200, "")
	w.expect("", "PUT /v1/var/nomad/jobs/shop-web", `{"Items": {"a": "b"}}`, 200, "")
	w.expect("deployer", "PUT /v1/project/shop", settings, 403, `variable "nomad/jobs/shop-web"`)
}

func TestExpiringTokenDoesNotReplaceALastingOwner(t *testing.T) {
	w := newProjectAPI(t)
	newToken := func(ttl string) string {
		var token cluster.ACLToken
		body := w.expect("", "PUT /v1/acl/token", `{"Type": "client", "Policies": ["dev"], "ExpirationTTL": "`+ttl+`"}`, 200, "")
		if err := json.Unmarshal([]byte(body), &token); err != nil {
			t.Fatal(err)
		}
		return token.SecretID
	}
	pipeline := newToken("1h")
	release := `{"Settings": {"Git": {"URL": "https://git.example.org/shop.git", "Ref": "v2"}}}`
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}}`, 200, "")
	w.expect(pipeline, "PUT /v1/project/shop", release, 400, "would stop all syncs") // it must not use the operator's permissions

	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}, "OwnerToken": "of-dev"}`, 200, "")
	w.expect(pipeline, "PUT /v1/project/shop", strings.Replace(release, "shop.git", "other.git", 1), 400, "would stop all syncs")
	body := w.expect(pipeline, "PUT /v1/project/shop", release, 200, "")
	if p := projects.Read(w.Snapshot(), shopKey); p.Owner.Token != "of-dev" || p.Settings.Git.Ref != "v2" || strings.Contains(body, "expires") {
		t.Errorf("after a pipeline's change: %+v, %+v, %s", p.Owner, p.Settings.Git, body)
	}
	w.expect(newToken("2160h"), "PUT /v1/project/shop", release, 200, "stops syncing when its owner's token expires")
}
