package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// testLimitedToken deploys with the permission "manage projects". It creates the cluster's first token.
func (c *gitCluster) testLimitedToken(t *testing.T) {
	token := strings.TrimSpace(c.cli(t, "access", "add", "ci", "-may", "manage projects", "-t", "{{.Token.SecretID}}"))
	as := func(command string, args ...string) {
		t.Helper()
		c.cli(t, append(append(strings.Fields(command), "-token", token), args...)...)
	}
	p := &gitProject{gitCluster: c, gitRepository: c.host.newRepository(t, "notes"), name: "notes"}
	const service = "volumes: { data: {} }\nservices:\n  app:\n    build: app\n    environment: { KEY: '${KEY:?}' }\n" +
		"    deploy: { update_config: { monitor: 1s } }\n    volumes:\n      - data:/data\n"
	mustSucceed(t, os.Mkdir(filepath.Join(p.dir, "private"), 0o755))
	p.git(t, "update-index", "--add", "--cacheinfo", "160000,"+strings.Repeat("1", 40)+",private")
	first := p.push(t, "first", map[string]string{"compose.yaml": service, "app/Dockerfile": "FROM GITHOST:5000/base:1.0\nCMD [\"sleep\", \"3600\"]\n",
		".gitmodules": "[submodule \"private\"]\npath = private\nurl = ../missing.git\n"})
	dir := t.TempDir()
	manifest := `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {
  selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 1,
  containers: [{name: main, image: "` + c.host.at("5000") + `/base:1.0", command: [sleep, "3600"]}]}}}}`
	writeTree(t, dir, map[string]string{"ca.crt": c.host.caCert, "web.yaml": manifest})
	as("var put", "projects/notes", "KEY=first-key")
	as("project add", "-git-ca", filepath.Join(dir, "ca.crt"), "-password", gitPassword, "-interval", "1s", p.name, "https://deploy@"+c.host.at("443")+"/notes.git")
	p.expectRun(t, first, api.RunSucceeded) // it does not use the submodule

	for name, change := range map[string]string{"mount": service + "      - ./private/rules:/rules:ro\n", "copy": service + "      - ./private:/rules\n",
		"build": strings.Replace(service, "build: app", "build: { context: ., dockerfile: app/Dockerfile }", 1)} {
		run := p.expectRun(t, p.push(t, name, map[string]string{"compose.yaml": change}), api.RunRejected)
		if !strings.Contains(run.Message, "submodule private") {
			t.Errorf("a %s of the submodule: %s", name, run.Message)
		}
	}
	as("project remove", "-yes", "-down", p.name)

	as("kube apply", "-p", "web", "-f", filepath.Join(dir, "web.yaml"))
	writeTree(t, dir, map[string]string{"web.yaml": strings.Replace(manifest, "3600", "7200", 1)})
	as("kube apply", "-p", "web", "-f", filepath.Join(dir, "web.yaml"))
	as("kube rollout undo", "deployment/web")
	as("kube scale", "--replicas", "2", "deployment/web")
	as("kube rollout restart", "deployment/web")
	as("kube rollout status", "deployment/web")

	// Another project's object does not hide the other opt-ins.
	p = &gitProject{gitCluster: c, gitRepository: c.host.newRepository(t, "vpn"), name: "vpn"}
	first = p.push(t, "first", map[string]string{"vpn.yaml": strings.NewReplacer("name: web", "name: vpn", "app: web", "app: vpn",
		"name: main", "name: main, securityContext: {capabilities: {add: [NET_ADMIN]}}").Replace(manifest)})
	as("project add", "-detach", "-format", "kubernetes", "-file", "vpn.yaml",
		"-git-ca", filepath.Join(dir, "ca.crt"), "-password", gitPassword, p.name, "https://deploy@"+c.host.at("443")+"/vpn.git")
	if run := p.expectRun(t, first, api.RunRejected); !strings.HasSuffix(run.Detail.Error, "-allow capabilities,other_projects") {
		t.Errorf("the rejection is %q, want one command for both opt-ins", run.Detail.Error)
	}
	as("project remove", "-yes", p.name)
	as("kube delete", "-yes", "-p", "web")
}
