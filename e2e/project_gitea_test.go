// This file tests the usual workflow with a real Gitea: its repository, its registry and its webhook.

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

const giteaPort = "3000"

// giteaConfig takes the directory and the address. All content is private.
const giteaConfig = `WORK_PATH = %[1]s
[server]
HTTP_PORT = ` + giteaPort + `
ROOT_URL = http://%[2]s/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[service]
REQUIRE_SIGNIN_VIEW = true
[webhook]
ALLOWED_HOST_LIST = private
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
`

// gitea is a Gitea on a gitHost, with the user dev.
type gitea struct {
	*gitHost
	url string // with dev's credentials
}

// startGitea starts one that trusts the CA in a file.
func startGitea(t *testing.T, h *gitHost, caFile string) gitea {
	dir := filepath.Join(h.Dir, "gitea")
	writeTree(t, dir, map[string]string{"app.ini": fmt.Sprintf(giteaConfig, dir, h.at(giteaPort))})
	command := func(args ...string) []string {
		return append([]string{"GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT=true", "USER=root", "HOME=" + dir, "SSL_CERT_FILE=" + caFile,
			"gitea", "--config", filepath.Join(dir, "app.ini")}, args...)
	}
	h.mustRun(t, "env", command("migrate")...)
	h.mustRun(t, "env", command("admin", "user", "create", "--username=dev", "--password="+gitPassword, "--email=dev@example.org", "--must-change-password=false")...)
	h.startServer(t, giteaPort, "env", command("web")...)
	return gitea{h, "http://dev:" + gitPassword + "@" + h.at(giteaPort)}
}

func (h *gitHost) mustRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	stdout, stderr, err := h.Run(t.Context(), h.Any(t.Context(), program, args...))
	if err != nil {
		t.Fatalf("%s %q: %v: %s%s", program, args, err, stdout, stderr)
	}
	return strings.TrimSpace(stdout)
}

func (g gitea) post(t *testing.T, path, body string) {
	t.Helper()
	response, err := g.HTTP().Post(g.url+"/api/v1"+path, "application/json", strings.NewReader(body))
	mustSucceed(t, err)
	defer response.Body.Close()
	if text, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusCreated {
		t.Fatalf("POST %s: %s: %s", path, response.Status, text)
	}
}

// TestProjectFromGitea makes all changes to the project from the Git host, with a limited token.
func TestProjectFromGitea(t *testing.T) {
	testhost.Slow(t)
	if _, err := exec.LookPath("gitea"); err != nil {
		t.Skip("needs Gitea, which .ci/setup installs from conda-forge")
	}
	c := startGitCluster(t, map[string]fleet.Role{"a": fleet.Client, "b": fleet.Client, "c": fleet.Server})
	caFile := filepath.Join(c.Named("a").Data(), "identity", "ca.crt")
	g := startGitea(t, c.host, caFile)
	token := strings.TrimSpace(c.cli(t, "access", "add", "ci", "-may", "manage projects", "-t", "{{.Token.SecretID}}"))
	asUser := func(input string, args ...string) string {
		t.Helper()
		cmd := g.Program(t.Context(), args...)
		cmd.Env, cmd.Stdin = append(cmd.Env, "CLUSTER_ADDR="+c.remoteURL(""), "CLUSTER_CACERT="+caFile, "CLUSTER_TOKEN="+token), strings.NewReader(input)
		stdout, stderr, err := g.Run(t.Context(), cmd)
		if err != nil {
			t.Fatalf("cluster %q: %v: %s%s", args, err, stdout, stderr)
		}
		return stdout
	}
	expectVersion := func(want string) {
		t.Helper()
		waitUntil(t, "the version "+want, func(ctx context.Context) error {
			got, err := c.Named("c").CLI(ctx, "compose", "-p", "shop", "exec", "-T", "app", "sh", "-c", "echo $(cat /version) $PASSWORD")
			if err == nil && strings.TrimSpace(got) != want+" stored" {
				err = errors.New(got)
			}
			return err
		})
	}
	p := &gitProject{gitCluster: c, gitRepository: c.host.newRepository(t, "shop"), name: "shop"}
	push := func(name, content string) string {
		commit := p.push(t, name, map[string]string{name: content})
		g.mustRun(t, "git", "-C", p.dir, "push", g.url+"/dev/shop.git", "main")
		return commit
	}
	release := func(tag string) string {
		return push("deploy/compose.yaml", "services:\n  app:\n    image: "+g.at(giteaPort)+"/dev/app:"+tag+
			"\n    command: sleep 3600\n    env_file: .env\n    restart: always\n    deploy: {update_config: {monitor: 1s}}\n")
	}
	publish := func(tag, version string) { g.pushImageTo(t, g.url+"/v2/dev/app/", tag, version) }

	g.post(t, "/user/repos", `{"name": "shop", "private": true, "default_branch": "main"}`)
	publish("1", "one")
	release("1")
	c.cli(t, "node", "eligibility", "-disable", "a")
	asUser(gitPassword, "registry", "login", "-username", "dev", "-password-stdin", g.at(giteaPort))
	asUser("PASSWORD=stored\n", "var", "put", "-raw", "projects/shop", "./.env=-")
	added := asUser("", "project", "add", "shop", "http://"+g.at(giteaPort)+"/dev/shop.git", "-path", "deploy", "-interval", "1h", "-webhook",
		"-username", "dev", "-password", gitPassword, "-image-updates", "notify")
	expectVersion("one")
	c.cli(t, "node", "eligibility", "-enable", "a")
	g.post(t, "/repos/dev/shop/hooks", fmt.Sprintf(`{"type": "gitea", "active": true, "events": ["push"], "config": {"content_type": "json", "url": %q, "secret": %q}}`,
		c.remoteURL(api.ProjectWebhookPath("default", "shop")), regexp.MustCompile(`Secret: +(\S+)`).FindStringSubmatch(added)[1]))

	// The image arrives after its commit.
	second := release("2")
	if run := p.expectRun(t, second, api.RunRejected); run.Awaits != api.CauseImage {
		t.Errorf("the rejection awaits %q: %s", run.Awaits, run.Message)
	}
	publish("2", "two")
	p.await(t, "the second release", func(project *api.Project) bool { return project.Sync == api.SyncInSync })
	expectVersion("two")

	// A rollback outlasts an unrelated commit.
	asUser("", "project", "rollback", "-yes", "shop")
	expectVersion("one")
	rolledBack := p.versions(t)
	if run := p.expectRun(t, push("README", "text"), api.RunCanceled); !run.Unchanged {
		t.Errorf("the unrelated commit was not skipped: %s", run.Message)
	}
	p.expectNewVersions(t, rolledBack, "app", 0)

	// Gitea deletes the manifest of a tag that is pushed again.
	publish("3", "three")
	p.expectRun(t, release("3"), api.RunSucceeded)
	expectVersion("three")
	digest := g.pushImageTo(t, g.url+"/v2/dev/app/", "3", "overwritten")
	if updates := asUser("", "project", "updates", "-check", "shop"); !strings.Contains(updates, digest[:len("sha256:")+12]) {
		t.Errorf("the check has not found %s:\n%s", digest, updates)
	}
	if c.Named("b").Tasks("sleep") == 0 {
		t.Fatal("the service has left the node b")
	}
	mustSucceed(t, c.Named("b").PowerOff())
	expectVersion("three")
}
