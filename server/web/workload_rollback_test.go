package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/server/api"
)

// kubeProject applies manifests as the project "shop". It waits for no pod.
type kubeProject struct {
	*testAPI
	deployer *kubedeploy.Deployer
}

func newKubeProject(t *testing.T) kubeProject {
	t.Parallel()
	w := newProjectAPI(t)
	node := newNode(otherID, "two")
	node.Drivers["docker"], node.Attributes[cluster.AttributeJobFeatures] = node.Drivers["raw_exec"], fmt.Sprint(cluster.NewestFeatureLevel())
	for _, name := range []string{cluster.AttributeTemplates, cluster.AttributeNetworks, cluster.AttributeNftables, cluster.AttributeChecks, cluster.AttributeLifecycle} {
		node.Attributes[name] = "1"
	}
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	caller := Caller{Visitor: hostOperator}
	client, err := api.New(api.Config{Address: "http://localhost", HTTP: &http.Client{Transport: callerTransport{w.handler, caller}}})
	if err != nil {
		t.Fatal(err)
	}
	return kubeProject{w, &kubedeploy.Deployer{Client: client, OnEvent: func(string, deploy.Event) {}}}
}

func (p kubeProject) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p kubeProject) run(plan *kubedeploy.Plan, err error) {
	p.t.Helper()
	p.must(err)
	p.must(p.deployer.Apply(p.t.Context(), plan, kubedeploy.ApplyOptions{Detach: true}))
	p.expect("", "PUT /v1/project/shop/revisions", "", 204, "")
}

func (p kubeProject) plan(prune bool, manifests ...string) (*kubedeploy.Plan, error) {
	var reader manifest.Reader
	p.must(reader.Add("f", []byte(strings.Join(manifests, "\n---\n"))))
	r := kubedeploy.Request{MergeOptions: kube.MergeOptions{Project: "shop", Prune: prune}}
	r.Objects, r.Problems = kube.Load(reader.Documents, "default", false)
	return p.deployer.Plan(p.t.Context(), r)
}

func (p kubeProject) deploy(manifests ...string) {
	p.t.Helper()
	p.run(p.plan(false, manifests...))
}

func (p kubeProject) web() []*kubedeploy.Workload {
	return []*kubedeploy.Workload{{Ref: kube.Ref{Kind: kube.Deployment, Name: "web"}, Project: "shop", Job: p.Snapshot().Job("default", "web")}}
}

func (p kubeProject) undo() {
	p.t.Helper()
	version, err := p.deployer.PreviousVersion(p.t.Context(), p.web()[0])
	p.must(err)
	plan, err := p.deployer.PlanRollback(p.t.Context(), kubedeploy.RollbackRequest{Namespace: "default", Project: "shop", TemplateOnly: true,
		RollbackRequest: deploy.RollbackRequest{Jobs: map[string]api.ProjectJobVersion{"web": version}, Only: []string{"web"}}})
	p.must(err)
	p.must(p.deployer.RollBack(p.t.Context(), plan, kubedeploy.ApplyOptions{Detach: true}))
}

// expectWeb checks texts in the JSON of the job "web", with the values of its secrets. "!" negates one.
func (p kubeProject) expectWeb(want ...string) {
	p.t.Helper()
	encoded, _ := json.Marshal(p.Snapshot().Job("default", "web"))
	text := string(encoded)
	if v, _, err := p.deployer.Client.Variable(p.t.Context(), "nomad/jobs/web", api.Query{}); err == nil {
		for key, value := range v.Items {
			text = strings.ReplaceAll(text, "${secret.kube."+key+"}", value)
		}
	}
	for _, pattern := range want {
		if wanted, negated := strings.CutPrefix(pattern, "!"); strings.Contains(text, wanted) == negated {
			p.t.Errorf("want %s in\n%s", pattern, text)
		}
	}
}

// expectLasting also checks after another object has updated the job.
func (p kubeProject) expectLasting(want ...string) {
	p.t.Helper()
	p.expectWeb(want...)
	name := fmt.Sprint("later", p.Snapshot().Index())
	p.deploy(kubeObject("v1", "Service", name, "spec: {selector: {app: web}, ports: [{port: 80}]}"))
	p.expectWeb(append(want, name)...)
}

func (p kubeProject) revisionPaths() (paths []string) {
	list, _, err := p.deployer.Client.Variables(p.t.Context(), api.Query{Prefix: "kube/revision/"})
	p.must(err)
	for _, v := range list {
		paths = append(paths, v.Path)
	}
	return paths
}

func kubeObject(version, kind, name, fields string) string {
	return fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: %s}, %s}", version, kind, name, fields)
}

// kubeDeployment has the argument "release-N". container has further fields.
func kubeDeployment(name string, release, replicas int, container string) string {
	return kubeObject("apps/v1", "Deployment", name, fmt.Sprintf(`spec: {replicas: %d, selector: {matchLabels: {app: %s}}, template: {metadata: {labels: {app: %[2]s}},
 spec: {volumes: [{name: files, configMap: {name: files, optional: true}}], containers: [{name: main, image: app, imagePullPolicy: Never, args: [release-%d], %s}]}}}`,
		replicas, name, release, container))
}

// shopRelease has a Secret with the value "token-N", and a route and a policy that only admit 10.N.0.0/16.
func shopRelease(n int) []string {
	return []string{kubeDeployment("web", n, n, "envFrom: [{secretRef: {name: web}}]"),
		kubeObject("v1", "Secret", "web", fmt.Sprintf("stringData: {TOKEN: token-%d}", n)),
		kubeObject("v1", "Service", "web", "spec: {selector: {app: web}, ports: [{port: 80}]}"),
		kubeObject("networking.k8s.io/v1", "NetworkPolicy", "web", fmt.Sprintf("spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.%d.0.0/16}}]}]}", n)),
		kubeObject("networking.k8s.io/v1", "Ingress", fmt.Sprintf("web, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: 10.%d.0.0/16}", n),
			"spec: {rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}")}
}

func TestRollbackRestoresOnlyTheWorkload(t *testing.T) {
	for name, c := range map[string]struct {
		rollBack func(kubeProject)
		count    string
	}{
		"project": {func(p kubeProject) { p.expect("", "PUT /v1/project/shop/rollback", "", 200, `"Jobs":["web"]`) }, `"Count":1`},
		"job":     {func(p kubeProject) { p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, `"Warnings":""`) }, `"Count":1`},
		"undo":    {kubeProject.undo, `"Count":2`},
	} {
		t.Run(name, func(t *testing.T) {
			p := newKubeProject(t)
			p.deploy(shopRelease(1)...)
			p.deploy(shopRelease(2)...)
			c.rollBack(p)
			p.expectLasting("release-1", c.count, "token-2", "=10.2.0.0/16", `"10.2.0.0/16"`, "!10.1.0.0/16")
			p.undo()
			p.expectLasting("release-2")
		})
	}
}

func TestRollbackWithoutManifestKeepsProtectionAndWarns(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(shopRelease(1)...)
	p.deploy(shopRelease(2)...)
	p.expect("deployer", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 400, "current values of its Secrets")
	for _, path := range p.revisionPaths() { // version 0.4.0 keeps none
		p.expect("", "DELETE /v1/var/"+path, "", 204, "")
	}
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, "undoes the rollback")
	p.expectWeb("release-1", "token-2", "=10.2.0.0/16", `"10.2.0.0/16"`, "!10.1.0.0/16")
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 1}`, 200, `"Warnings":""`)
	p.expect("deployer", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, "undoes the rollback")
	p.expectWeb("release-1", "token-2", "!10.1.0.0/16")
}

func TestRollbackNeverRestoresARouteOrADeletedSecret(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(shopRelease(1)...)
	p.deploy(shopRelease(2)[2:]...)
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, "the job is unchanged")
	p.expect("", "PUT /v1/project/shop/rollback", "", 200, `"Jobs":[],"Revision":1,"Warnings":["Secrets`)
	p.expectWeb("!10.1.0.0/16")
	p.run(p.plan(true, kubeDeployment("web", 2, 1, "")))
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 400, "secret/web does not exist")
}

func TestRollbackRestoresConfigMapsThatArePartOfTheJob(t *testing.T) {
	const uses = "envFrom: [{configMapRef: {name: env}}], volumeMounts: [{name: files, mountPath: /files}]"
	configMaps := func(n int) string {
		return kubeObject("v1", "ConfigMap", "env", fmt.Sprintf("data: {A: env-%d}", n)) + "\n---\n" + kubeObject("v1", "ConfigMap", "files", fmt.Sprintf("data: {a: file-%d}", n))
	}
	p := newKubeProject(t)
	p.deploy(kubeDeployment("web", 1, 1, uses), kubeDeployment("worker", 1, 1, uses), configMaps(1))
	p.deploy(configMaps(2))
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, `configmap/env keeps its current content, because job \"worker\"`)
	p.expect("", "PUT /v1/project/shop/rollback", "", 200, `"Values":{"web":["A"],"worker":["A"]}`)
	p.expectLasting("env-1")
	p.expect("", "GET /v1/var/kube/configmap/files", "", 200, "file-2")

	p.deploy(kubeDeployment("web", 2, 1, uses), configMaps(3))
	p.undo()
	p.expectLasting("release-1", "env-3")

	p.run(p.plan(true, kubeDeployment("web", 3, 1, "")))
	p.undo()
	p.expectLasting("release-1", "env-3")
}

func TestRevertFindsAConfigMapUntilThatIsDeleted(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(kubeDeployment("web", 1, 1, "envFrom: [{configMapRef: {name: env}}]"), kubeObject("v1", "ConfigMap", "env", "data: {A: env-1}"))
	p.expectLasting("env-1") // this adds a job version
	p.deploy(kubeObject("v1", "ConfigMap", "env", "data: {A: env-2}"))
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, `"Warnings":""`)
	p.expectLasting("env-1")
	p.run(p.deployer.PlanDelete(t.Context(), []kubedeploy.Selection{{Namespace: "default", Matches: func(o *kube.Object) bool { return o.Kind == kube.ConfigMap }}}, false))
	if got := p.revisionPaths(); len(got) > 0 {
		t.Errorf("the revisions %q are left of a deleted ConfigMap", got)
	}
}

func TestUndoRestoresAnImageDigest(t *testing.T) {
	p := newKubeProject(t)
	for _, digit := range []string{"1", "2"} { // as the tag's lookup would
		p.putItems("compose/"+cluster.VariablePath("kube.shop"), "record", `{"Images": {"app": {"Reference": "app@sha256:`+strings.Repeat(digit, 64)+`"}}}`)
		p.deploy(kubeDeployment("web", 1, 1, ""))
	}
	p.undo()
	p.expectLasting("app@sha256:111")
}

func TestWorkloadOfVersion040IsRolledBack(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(kubeDeployment("web", 1, 1, ""))
	v, _, err := p.deployer.Client.Variable(t.Context(), "kube/deployment/web", api.Query{})
	p.must(err)
	p.putItems(v.Path, "format", "1", "object", v.Items["object"], "state", `{"Project": "shop", "JobID": "web", "Origin": "/moved"}`) // it has no index of its content
	p.deploy(kubeDeployment("web", 2, 1, ""))
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 0}`, 200, `"Warnings":""`)
	p.expectLasting("release-1")
}

func TestTokenThatMayOnlyReadObjectsRollsBackTheJob(t *testing.T) {
	p := newKubeProject(t)
	p.requireAuth(map[string]string{"limited": `namespace "default" {
policy = "write"
variables {
path "kube/*" { capabilities = ["read"] }
path "compose/*" { capabilities = ["read", "write", "destroy"] }
path "nomad/jobs/*" { capabilities = ["read", "write"] }
}
}`})
	p.deploy(shopRelease(1)...)
	p.deploy(shopRelease(2)...)
	p.expect("limited", "PUT /v1/project/shop/rollback", "", 200, "undoes the rollback")
	p.expectWeb("release-1", "token-2", "!10.1.0.0/16")
}

func TestStoppedWorkloadStaysStoppedInAProjectRollback(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(shopRelease(1)...)
	p.deploy(shopRelease(2)...)
	p.expect("", "DELETE /v1/job/web", "", 200, "")
	p.expect("", "PUT /v1/project/shop/rollback", "", 200, "stays stopped")
	p.expectWeb("release-1", `"Stop":true`)
	p.expect("", "GET /v1/project/shop/revisions", "", 200, `"RollbackTo":1,"Jobs":{"web"`)
	p.expect("", "PUT /v1/job/web/revert", `{"JobVersion": 1}`, 200, "")
	p.expectLasting("release-2", `"Stop":false`)
}

func TestScalingAndRestartingLast(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(shopRelease(1)...)
	p.run(p.deployer.PlanScale(t.Context(), p.web(), 3))
	p.expectLasting(`"Count":3`, "!compose_revision")
	p.expect("", "GET /v1/var/kube/deployment/web", "", 200, `\"replicas\":3`)
	p.expect("", "PUT /v1/job/web/scale", `{"Target": {"Group": "web"}, "Count": 2}`, 200, "")
	p.run(p.deployer.PlanRestart(t.Context(), p.web()))
	p.expectLasting(`"Count":2`, `"compose_revision":"1"`)
	if _, err := p.deployer.PreviousVersion(t.Context(), p.web()[0]); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("got the error %v, want no earlier template", err)
	}
	p.deploy(shopRelease(1)...)
	p.expectWeb(`"Count":1`, `"compose_revision":"1"`)
}

func TestUndoPassesAChangedSecretButNoRestart(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(shopRelease(1)...)
	p.deploy(shopRelease(2)...)
	p.deploy(shopRelease(3)[1])
	if version, err := p.deployer.PreviousVersion(t.Context(), p.web()[0]); err != nil || version.Version != 0 {
		t.Errorf("after a change of the Secret: got version %d and the error %v, want version 0", version.Version, err)
	}
	p.run(p.deployer.PlanRestart(t.Context(), p.web()))
	p.run(p.deployer.PlanScale(t.Context(), p.web(), 3))
	if _, err := p.deployer.PreviousVersion(t.Context(), p.web()[0]); err == nil || !strings.Contains(err.Error(), "only restarted") {
		t.Errorf("after a restart: got the error %v, want a refusal", err)
	}
}

func TestRevisionsGoWithTheirJobVersions(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(kubeDeployment("idle", 1, 1, ""))
	for n := range 4 {
		p.deploy(kubeDeployment("web", n, 1, ""))
	}
	if got := p.revisionPaths(); len(got) != 3 {
		t.Errorf("got the revisions %q, want 3", got)
	}
	p.expect("", "DELETE /v1/job/web?purge=true", "", 200, "")
	p.deploy(kubeDeployment("web", 4, 1, ""))
	p.deploy(kubeDeployment("web", 5, 1, ""))
	if got := p.revisionPaths(); len(got) != 1 {
		t.Errorf("got the revisions %q after a purge, want 1", got)
	}
	p.expect("", "PUT /v1/project/shop/down", "", 200, "")
	if got := p.revisionPaths(); len(got) > 0 {
		t.Errorf("the revisions %q are left of a deleted project", got)
	}
}

func TestRevisionOfAPrunedConfigMapGoesWithTheLastJob(t *testing.T) {
	p := newKubeProject(t)
	job := kubeObject("batch/v1", "Job", "once", "spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: app, imagePullPolicy: Never}]}}}")
	p.deploy(job, kubeObject("v1", "ConfigMap", "env", ""))
	p.run(p.plan(true, job))
	before := p.revisionPaths()
	p.expect("", "PUT /v1/project/shop/down", "", 200, "")
	if after := p.revisionPaths(); len(before) != 1 || len(after) > 0 {
		t.Errorf("got the revisions %q, and %q after the deletion, want one and none", before, after)
	}
}

func TestPartlyRolledBackSyncRestoresItsOtherWorkloads(t *testing.T) {
	p := newKubeProject(t)
	p.deploy(kubeDeployment("web", 1, 1, ""), kubeDeployment("db", 1, 1, ""))
	plan, err := p.plan(false, kubeDeployment("web", 2, 1, ""), kubeDeployment("db", 2, 1, ""))
	p.run(plan, err)
	p.must(p.deployer.Restore(t.Context(), plan, []string{"db"}))
	p.expect("", "GET /v1/var/kube/deployment/web", "", 200, "release-1")
	p.expect("", "GET /v1/var/kube/deployment/db", "", 200, "release-2")
}

func TestRollbackKeepsTheHeadersOfAnAuthentication(t *testing.T) {
	const annotations = "web, annotations: {nginx.ingress.kubernetes.io/auth-url: 'https://auth.example.org/', nginx.ingress.kubernetes.io/auth-proxy-set-headers: headers}"
	release := func(n int) []string {
		return []string{kubeDeployment("web", n, 1, ""), shopRelease(n)[2], kubeObject("v1", "ConfigMap", "headers", fmt.Sprintf("data: {X-Required-Group: group-%d}", n)),
			kubeObject("networking.k8s.io/v1", "Ingress", annotations, "spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}")}
	}
	p := newKubeProject(t)
	p.deploy(release(1)...)
	p.deploy(release(2)...)
	p.expect("", "PUT /v1/project/shop/rollback", "", 200, `"Jobs":["web"]`)
	p.expectLasting("release-1", "group-2", "!group-1")
}
