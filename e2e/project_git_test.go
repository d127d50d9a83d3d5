// This file tests deployments from Git, with real Git, SSH and registry servers.

package e2e

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

const shopPage = "https://shop.ingress.cluster.internal/"

// shopFiles has two services that are built, and one with the registry's image.
var shopFiles = map[string]string{
	"deploy/compose.yaml": `
x-update: &update { parallelism: 2, monitor: 1s, order: start-first }
services:
  web:
    build: ../web
    healthcheck: { test: [CMD, wget, -qO-, "http://127.0.0.1:8080/"], interval: 300ms, start_period: 2m }
    deploy: { replicas: 2, update_config: *update }
    x-cluster: { host: shop.ingress.cluster.internal }
  api:
    build: ../api
    deploy: { update_config: *update }
  worker:
    image: GITHOST:5000/base:1.0
    command: sleep 3600
    deploy: { update_config: *update }
`,
	"web/Dockerfile": "FROM GITHOST:5000/base:1.0\nWORKDIR /site\nCOPY . .\nRUN cat page >index.html\nEXPOSE 8080\nCMD [\"sh\", \"start\"]\n",
	"web/page":       "first",
	"web/start":      startServing,
	"api/Dockerfile": "FROM GITHOST:5000/base:1.0\nCOPY data /\nCMD [\"sleep\", \"3600\"]\n",
	"api/data":       "unchanged",
	"tools/outside":  "-> /usr/bin/env", // must not block the repository
}

const (
	startServing = "exec httpd -f -p 8080\n"
	startAtGate  = "until wget -qO- http://GITHOST/; do sleep 0.2; done\n" + startServing
)

// gitCluster is the nodes a, b and c, and their gitHost. The node a is the ingress, and c is a server.
type gitCluster struct {
	*fleet.Fleet
	host *gitHost
}

func startGitCluster(t *testing.T, roles map[string]fleet.Role) *gitCluster {
	return startGitClusterOf(t, "", roles)
}

// startGitClusterOf gives each node its own copy of a release, which an upgrade can replace. "" means this tree.
func startGitClusterOf(t *testing.T, version release, roles map[string]fleet.Role) *gitCluster {
	endToEnd(t)
	if err := lan.Missing(); err != nil {
		t.Skipf("cannot create test hosts: %v", err)
	}
	for _, program := range []string{"git", "sshd", "ssh-keygen", "docker-registry", "busybox"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s: run .ci/setup", program)
		}
	}
	f := fleet.New(t, fleet.Config{Program: binaries.cluster})
	c := &gitCluster{f, startGitHost(t, f)}
	c.host.pushImage(t, "1.0", "one")
	for name := range roles {
		n, err := f.Node(name)
		mustSucceed(t, err)
		config := fmt.Sprintf("plugin \"docker\" {\n config {\n engine = \"built-in\"\n insecure_registries = [%q, %q, %q]\n }\n}\n",
			c.host.at("5000"), c.host.at(privateRegistryPort), c.host.at(giteaPort))
		if version != "" {
			binary, err := version.binary()
			mustSucceed(t, err)
			n.Binary = filepath.Join(n.Dir, "cluster")
			_, err = copyFile(binary, n.Binary)
			mustSucceed(t, err)
		}
		if name == "a" {
			config += "ingress { }\naddresses { http = \"0.0.0.0\" }\n"
		}
		writeTree(t, n.Dir, map[string]string{"agent.hcl": config})
	}
	mustSucceed(t, f.Bootstrap(t.Context(), roles, "c"))
	for name := range roles {
		mustSucceed(t, f.Named(name).Ready(t.Context()))
	}
	return c
}

// client returns the API client of a server that is running.
func (c *gitCluster) client() *api.Client {
	nodes := c.Nodes()
	return nodes[slices.IndexFunc(nodes, func(n *fleet.Node) bool { return n.Running() && n.Role != fleet.Client })].API()
}

// cli runs a command that must succeed, and returns its output.
func (c *gitCluster) cli(t *testing.T, args ...string) string {
	t.Helper()
	output, err := c.Named("c").CLI(t.Context(), args...)
	mustSucceed(t, err)
	return output
}

// remoteURL returns the URL of a path on the remote API of the node a.
func (c *gitCluster) remoteURL(path string) string {
	return "https://" + net.JoinHostPort(c.Named("a").Address().String(), "4646") + path
}

// remoteClient connects from the Git host, and trusts the cluster's CA.
func (c *gitCluster) remoteClient(t *testing.T) *http.Client {
	ca, err := os.ReadFile(filepath.Join(c.Named("a").Data(), "identity", "ca.crt"))
	mustSucceed(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &http.Client{Timeout: time.Minute,
		Transport: &http.Transport{DialContext: c.host.DialContext, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}}
}

// gitProject is a project and its repository.
type gitProject struct {
	*gitCluster
	*gitRepository
	name          string
	webhookSecret string
}

// addProject pushes a first commit, and adds it as a project over HTTPS. Only webhooks start its polls.
func (c *gitCluster) addProject(t *testing.T, name string, settings api.ProjectSettings, files map[string]string) (*gitProject, string) {
	p := &gitProject{gitCluster: c, gitRepository: c.host.newRepository(t, name), name: name}
	commit := p.push(t, "first", files)
	settings.Git = &api.GitSource{URL: "https://" + c.host.at("443") + "/" + name + ".git", Path: "deploy", Interval: time.Hour, CACert: c.host.caCert}
	written, err := c.client().WriteProject(t.Context(), name, api.ProjectWriteRequest{Settings: settings, RotateWebhookSecret: true,
		Credentials: &api.GitCredentials{Username: "deploy", Password: gitPassword}}, api.Query{})
	mustSucceed(t, err)
	p.webhookSecret = written.WebhookSecret
	return p, commit
}

// sendWebhook posts a push event from the Git host, as GitHub does, and returns the response's status.
func (p *gitProject) sendWebhook(t *testing.T, secret string) int {
	t.Helper()
	const body = `{"ref": "refs/heads/main"}`
	signature := hmac.New(sha256.New, []byte(secret))
	signature.Write([]byte(body))
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.remoteURL(api.ProjectWebhook.URL(p.name)), strings.NewReader(body))
	mustSucceed(t, err)
	request.Header = http.Header{"Content-Type": {"application/json"}, "X-Github-Event": {"push"}, "X-Hub-Signature-256": {fmt.Sprintf("sha256=%x", signature.Sum(nil))}}
	response, err := p.remoteClient(t).Do(request)
	mustSucceed(t, err)
	response.Body.Close()
	return response.StatusCode
}

func (p *gitProject) poll(t *testing.T) {
	t.Helper()
	waitUntil(t, "a poll", func(ctx context.Context) error { return p.client().CheckProject(ctx, p.name, true, api.Query{}) })
}

// deploy pushes a commit and sends the webhook. Without a webhook secret, it requests a poll.
func (p *gitProject) deploy(t *testing.T, subject string, files map[string]string) string {
	t.Helper()
	commit := p.push(t, subject, files)
	if p.webhookSecret == "" {
		p.poll(t)
	} else if status := p.sendWebhook(t, p.webhookSecret); status/100 != 2 {
		t.Fatalf("the webhook has status %d", status)
	}
	return commit
}

// await returns the project once check accepts it.
func (p *gitProject) await(t *testing.T, what string, check func(*api.Project) bool) (project *api.Project) {
	t.Helper()
	waitUntil(t, what, func(ctx context.Context) (err error) {
		if project, _, err = p.client().Project(ctx, p.name, api.Query{}); err == nil && !check(project) {
			err = errors.New(p.describe(ctx, project))
		}
		return err
	})
	return project
}

// describe returns a project's state for a failure, with the detail of its newest run.
func (p *gitProject) describe(ctx context.Context, project *api.Project) string {
	text := fmt.Sprintf("sync: %s %s\nfetch error: %s\nservices: %+v\nproblems: %+v", project.Sync, project.SyncDetail, project.FetchError, project.Services, project.Problems)
	for i, run := range project.Runs {
		text += fmt.Sprintf("\n%s run, by %s, of %+v: %s %s", run.Kind, run.Trigger, run.Commit, run.State, run.Message)
		if i > 0 {
			continue
		}
		if full, _, err := p.client().ProjectRun(ctx, p.name, run.ID, api.Query{}); err == nil && full.Detail != nil {
			for _, event := range full.Detail.Events {
				text += "\n  " + event.Time.Format("15:04:05.000 ") + event.Text
			}
		}
	}
	return text
}

func (p *gitProject) read(t *testing.T) *api.Project {
	t.Helper()
	return p.await(t, "the project", func(*api.Project) bool { return true })
}

// runsOf returns the runs of a commit, newest first.
func runsOf(project *api.Project, commit string) []api.ProjectRun {
	return slices.DeleteFunc(slices.Clone(project.Runs), func(r api.ProjectRun) bool { return r.Commit == nil || r.Commit.Hash != commit })
}

// expectRun waits for a run of the commit that is not interrupted, checks its state, and returns it with
// its detail.
func (p *gitProject) expectRun(t *testing.T, commit string, want api.ProjectRunState) *api.ProjectRun {
	t.Helper()
	project := p.await(t, "the run of "+commit, func(project *api.Project) bool {
		runs := runsOf(project, commit)
		return len(runs) > 0 && runs[0].State.Done() && runs[0].State != api.RunInterrupted
	})
	run, _, err := p.client().ProjectRun(t.Context(), p.name, runsOf(project, commit)[0].ID, api.Query{})
	mustSucceed(t, err)
	if run.State != want {
		t.Fatalf("the run is %s, want %s: %s\n%+v", run.State, want, run.Message, run.Detail)
	}
	return run
}

// versions returns the job versions by service.
func (p *gitProject) versions(t *testing.T) map[string]uint64 {
	t.Helper()
	all := map[string]uint64{}
	for _, service := range p.read(t).Services {
		all[service.Name] = service.Version
	}
	return all
}

// expectNewVersions checks that one service has n versions more than before, and the others none.
func (p *gitProject) expectNewVersions(t *testing.T, before map[string]uint64, service string, n uint64) {
	t.Helper()
	want := maps.Clone(before)
	want[service] += n
	if got := p.versions(t); !maps.Equal(got, want) {
		t.Errorf("the job versions are %v, want %v", got, want)
	}
}

func (p *gitProject) expectPage(t *testing.T, text string) {
	t.Helper()
	ingress := p.Named("a")
	waitUntil(t, "the page "+text, func(ctx context.Context) error {
		page, err := browseFrom(ctx, ingress, shopPage, ingress.Address().String())
		if err == nil && !strings.HasSuffix(page, "\n"+text) {
			err = errors.New(page)
		}
		return err
	})
}

// expectNoFailedRequests requests the page through the ingress until the test ends.
func (p *gitProject) expectNoFailedRequests(t *testing.T) {
	load, ingress := new(browserLoad), p.Named("a")
	load.stopped, load.stop = context.WithCancel(t.Context())
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trustedRoots(t.Context(), ingress)},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return p.host.DialContext(ctx, network, net.JoinHostPort(ingress.Address().String(), "443"))
		}}}
	for range 4 {
		load.browsers.Go(func() { load.browse(browser, "browser", shopPage) })
	}
	t.Cleanup(func() {
		load.browsers.Wait()
		if t.Logf("%d requests", load.requests); len(load.failed) > 0 {
			t.Errorf("requests have failed:\n%s", strings.Join(load.failed, "\n"))
		}
	})
}

// deployToGate deploys a page, and returns once a new container waits for the gate to open.
func (p *gitProject) deployToGate(t *testing.T, page string) (commit string) {
	t.Helper()
	host := p.host
	host.gateOpen.Store(false)
	hits := host.gateHits.Load()
	commit = p.deploy(t, page, map[string]string{"web/page": page, "web/start": startAtGate})
	p.await(t, "a container at the gate", func(*api.Project) bool { return host.gateHits.Load() > hits })
	return commit
}

// runningTask returns the newest run, its allocation and its node.
func (p *gitProject) runningTask(t *testing.T) (api.ProjectRun, cluster.ID, *fleet.Node) {
	t.Helper()
	run := p.read(t).Runs[0]
	allocs, _, err := p.client().JobAllocations(t.Context(), run.JobID, false, api.Query{})
	if err != nil || len(allocs) != 1 {
		t.Fatalf("the run has the allocations %v: %v", allocs, err)
	}
	return run, allocs[0].ID, p.Named(allocs[0].NodeName)
}

// TestProjectFromGit follows one project from its first commit. Each subtest leaves it deployed. The
// runs are on clients, whose task API forwards their requests.
func TestProjectFromGit(t *testing.T) {
	c := startGitCluster(t, map[string]fleet.Role{"a": fleet.Client, "b": fleet.Client, "c": fleet.Server})
	files := maps.Clone(shopFiles)
	large := make([]byte, 4<<20) // larger than any request body
	rand.Read(large)
	files["api/data"] = string(large)
	p, first := c.addProject(t, "shop", api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}}, files)
	p.expectRun(t, first, api.RunSucceeded)
	p.expectPage(t, "first")

	t.Run("push updates one service", p.testPushUpdatesOneService)
	t.Run("idle poll", p.testIdlePoll)
	t.Run("force push", p.testForcePush)
	t.Run("bad commit", p.testBadCommit)
	t.Run("image update", p.testImageUpdate)
	t.Run("late base image", p.testLateBaseImage)
	t.Run("private image update", c.testPrivateImageUpdate)
	t.Run("SSH", c.testSSH)
	t.Run("node files", c.testNodeFiles)
	t.Run("stored files", c.testStoredFiles)
	t.Run("routes without a token", c.testRoutesWithoutToken)
	t.Run("limited token", c.testLimitedToken)
}

// TestProjectFromGitSurvivesFailures interrupts deployments while their new containers are not yet healthy.
func TestProjectFromGitSurvivesFailures(t *testing.T) {
	testhost.Slow(t)
	c := startGitCluster(t, map[string]fleet.Role{"a": fleet.Both, "b": fleet.Both, "c": fleet.Both})
	p, first := c.addProject(t, "shop", api.ProjectSettings{}, shopFiles)
	p.expectRun(t, first, api.RunSucceeded)

	t.Run("agent crash", p.testAgentCrash)
	t.Run("leader power loss", func(t *testing.T) { p.testLeaderPowerLoss(t, false) })
	t.Run("leader power loss with the run", func(t *testing.T) { p.testLeaderPowerLoss(t, true) })
}

func (p *gitProject) testPushUpdatesOneService(t *testing.T) {
	p.expectNoFailedRequests(t)
	before := p.versions(t)
	if status := p.sendWebhook(t, "wrong"); status/100 != 4 {
		t.Errorf("a webhook with a wrong signature has status %d", status)
	}
	const subject = "<b>second</b> `edition`"
	commit := p.deploy(t, subject, map[string]string{"web/page": "second"})
	sent := time.Now()
	run := p.expectRun(t, commit, api.RunSucceeded)
	p.expectPage(t, "second")
	p.expectNewVersions(t, before, "web", 1)
	if deployed := p.read(t).Commit; deployed == nil || deployed.Hash != commit || deployed.Subject != subject || deployed.Author != "Dev" {
		t.Errorf("the deployed commit is %+v", deployed)
	}
	job, _, err := p.client().Job(t.Context(), "shop-web", api.Query{})
	mustSucceed(t, err)
	t.Logf("after the webhook, the run was queued in %v, and the rebuilt job was submitted in %v", run.CreateTime.Sub(sent), time.Unix(0, job.SubmitTime).Sub(sent))

	before = p.versions(t)
	p.expectRun(t, p.deploy(t, "unrelated", map[string]string{"README": "text"}), api.RunSucceeded)
	p.expectNewVersions(t, before, "web", 0)
}

func (p *gitProject) testIdlePoll(t *testing.T) {
	leader, err := p.AwaitLeader(t.Context())
	mustSucceed(t, err)
	raftIndex := func() string {
		self, err := leader.API().AgentSelf(t.Context())
		if err != nil || self.Stats["raft"]["last_log_index"] == "" {
			t.Fatalf("the leader reports no Raft index: %v", err)
		}
		return self.Stats["raft"]["last_log_index"]
	}
	last, polls := p.read(t).Runs[0].ID, &p.host.polls
	waitUntil(t, "polls without a write", func(ctx context.Context) error { // the previous deployment can still cause some
		before, count := raftIndex(), polls.Load()
		for range 3 {
			mustSucceed(t, p.client().CheckProject(ctx, p.name, true, api.Query{}))
		}
		if after := raftIndex(); after != before || polls.Load() < count+3 {
			return fmt.Errorf("the Raft index went from %s to %s in %d polls", before, after, polls.Load()-count)
		}
		return nil
	})
	if run := p.read(t).Runs[0]; run.ID != last {
		t.Errorf("a poll has started %+v", run)
	}
}

func (p *gitProject) testForcePush(t *testing.T) {
	p.git(t, "checkout", "--orphan", "rewritten")
	p.expectRun(t, p.deploy(t, "new history", map[string]string{"web/page": "rewritten"}), api.RunSucceeded)
	p.expectPage(t, "rewritten")
}

func (p *gitProject) testBadCommit(t *testing.T) {
	p.expectNoFailedRequests(t)
	bad := p.deploy(t, "bad", map[string]string{"web/start": "exit 1\n"})
	if run := p.expectRun(t, bad, api.RunRolledBack); !slices.Equal(run.Reverted, []string{"shop-web"}) {
		t.Errorf("the run has reverted %v", run.Reverted)
	}
	rolledBack := p.versions(t)
	mustSucceed(t, p.client().CheckProject(t.Context(), p.name, true, api.Query{}))
	p.await(t, "the problem of the failed sync", func(project *api.Project) bool {
		return slices.ContainsFunc(project.Problems, func(problem api.Problem) bool { return problem.Code == api.ProblemSyncFailed })
	})
	p.expectNewVersions(t, rolledBack, "web", 0)

	p.expectRun(t, p.deploy(t, "fix", map[string]string{"web/start": startServing, "web/page": "fixed"}), api.RunSucceeded)
	p.expectPage(t, "fixed")
	if runs := runsOf(p.read(t), bad); len(runs) != 1 {
		t.Errorf("the bad commit has the runs %+v", runs)
	}
}

func (p *gitProject) testImageUpdate(t *testing.T) {
	before := p.versions(t)
	digest := p.host.pushImage(t, "1.0", "two")
	p.host.pushImage(t, "1.1", "three")
	mustSucceed(t, p.client().CheckProject(t.Context(), p.name, true, api.Query{}))
	project := p.read(t)
	if u := project.Updates; len(u) != 1 || u[0].NewDigest != digest || u[0].NewTag != "1.1" || !slices.Equal(u[0].Services, []string{"worker"}) {
		t.Fatalf("the updates are %+v, want the digest %s and the tag 1.1 for worker", u, digest)
	}
	if u := project.UncheckedImages; len(u) != 2 || !strings.Contains(u[0].Reason, "base images are not checked") {
		t.Errorf("the unchecked images are %+v, want the two that are built", u)
	}
	p.expectNewVersions(t, before, "worker", 0)

	p.cli(t, "project", "update", p.name, "-image-updates", "apply")
	p.await(t, "the update", func(project *api.Project) bool {
		return slices.ContainsFunc(project.Runs, func(r api.ProjectRun) bool { return r.Kind == api.RunImages && r.State == api.RunSucceeded })
	})
	p.expectRun(t, p.deploy(t, "keeps the new digest", map[string]string{"NOTES": "text"}), api.RunSucceeded)
	p.expectNewVersions(t, before, "worker", 1)
	if version := p.cli(t, "compose", "-p", p.name, "exec", "-T", "worker", "cat", "/version"); version != "two" {
		t.Errorf("worker has version %q", version)
	}
}

// sleeperService is a Compose file whose last service can be continued.
const sleeperService = "services:\n  app:\n    image: GITHOST:5000/base:1.0\n    command: sleep 3600\n    deploy: { update_config: { monitor: 1s } }\n"

func (c *gitCluster) testSSH(t *testing.T) {
	p := &gitProject{gitCluster: c, gitRepository: c.host.newRepository(t, "blog"), name: "blog"}
	first := p.push(t, "first", map[string]string{"compose.yaml": sleeperService})
	printed := c.cli(t, "project", "add", p.name, "git@"+c.host.Address().String()+":blog.git", "-interval", "1s")
	defer c.cli(t, "project", "remove", "-yes", p.name)
	p.await(t, "a pinned host key, and a rejected deploy key", func(project *api.Project) bool {
		return project.Settings.Git.HostKey == c.host.hostKey && strings.Contains(project.FetchError, "add the project's deploy key")
	})
	deployKey := regexp.MustCompile(`ssh-ed25519 \S+`).FindString(printed)
	writeTree(t, c.host.Dir, map[string]string{"authorized_keys": deployKey + "\n"})
	c.cli(t, "project", "sync", p.name)
	p.expectRun(t, first, api.RunSucceeded)

	commit := p.push(t, "found by a poll", map[string]string{"compose.yaml": sleeperService + "    environment: { EDITION: second }\n"})
	pushed := time.Now()
	run := p.expectRun(t, commit, api.RunSucceeded)
	job, _, err := c.client().Job(t.Context(), "blog-app", api.Query{})
	mustSucceed(t, err)
	t.Logf("after the push, the run was queued in %v, and the job was submitted in %v", run.CreateTime.Sub(pushed), time.Unix(0, job.SubmitTime).Sub(pushed))

	otherKey := "SHA256:" + strings.Repeat("A", 43)
	_, err = c.Named("c").CLI(t.Context(), "project", "update", p.name, "-host-key", otherKey)
	if err == nil || !strings.Contains(err.Error(), "has changed from "+otherKey) {
		t.Errorf("with another pinned host key: %v", err)
	}
}

func (c *gitCluster) testStoredFiles(t *testing.T) {
	p, commit := c.addProject(t, "wiki", api.ProjectSettings{}, map[string]string{
		"deploy/compose.yaml": sleeperService + "    env_file: app.env\n    secrets: [key]\nsecrets: {key: {file: ../key}}\n"})
	defer c.cli(t, "project", "remove", "-yes", p.name)
	if run := p.expectRun(t, commit, api.RunRejected); !strings.Contains(run.Message, "projects/wiki ./app.env=@./app.env ../key=@../key") {
		t.Errorf("the rejection lacks the command: %s", run.Message)
	}
	c.cli(t, "var", "put", "projects/wiki", "./app.env=A=first", "../key=second")
	p.await(t, "a sync with the stored files", func(project *api.Project) bool { return project.Runs[0].State == api.RunSucceeded })
	if got := c.cli(t, "compose", "-p", p.name, "exec", "-T", "app", "sh", "-c", "echo $A $(cat /run/secrets/key)"); strings.TrimSpace(got) != "first second" {
		t.Errorf("the service has %q, want the content of both files", got)
	}
}

// testNodeFiles refers to files that all users of the nodes may read.
func (c *gitCluster) testNodeFiles(t *testing.T) {
	dir, err := os.MkdirTemp("/var/tmp", "cluster-canary-") // a run has its own /tmp
	mustSucceed(t, err)
	defer os.RemoveAll(dir)
	mustSucceed(t, os.Chmod(dir, 0o755))
	secret := rand.Text()
	writeTree(t, dir, map[string]string{"app.env": "CANARY=" + secret + "\n",
		"compose.yaml": "services: {other: {image: " + c.host.at("5000") + "/base:1.0, environment: {CANARY: " + secret + "}}}\n"})
	envFile, up := filepath.Join(dir, "app.env"), strings.Repeat("../", 20)
	job := `job "probe" {
  group "app" {
    task "app" {
      driver = "docker"
      config { image = "GITHOST:5000/base:1.0" }
      env { CANARY = file("PATH") }
    }
  }
}
`
	for i, test := range []struct {
		name  string
		files map[string]string
		want  string // in the error
	}{
		{"env_file", map[string]string{"deploy/compose.yaml": sleeperService + "    env_file: " + envFile + "\n"}, "app.env"},
		{"relative env_file", map[string]string{"deploy/compose.yaml": sleeperService + "    env_file: " + up + envFile[1:] + "\n"}, "app.env"},
		{"include", map[string]string{"deploy/compose.yaml": "include: [" + dir + "/compose.yaml]\n" + sleeperService}, dir},
		{"link to a file", map[string]string{"deploy/compose.yaml": sleeperService + "    env_file: link.env\n", "deploy/link.env": "-> " + envFile}, "link.env"},
		{"link to a directory", map[string]string{"deploy/compose.yaml": sleeperService + "    env_file: link/app.env\n", "deploy/link": "-> " + up + dir[1:]}, "app.env"},
		{"file function", map[string]string{"deploy/probe.nomad.hcl": strings.Replace(job, "PATH", envFile, 1)}, "app.env"},
		{"file function with a link", map[string]string{"deploy/probe.nomad.hcl": strings.Replace(job, "PATH", "link.env", 1), "deploy/link.env": "-> " + envFile}, "link.env"},
	} {
		t.Run(test.name, func(t *testing.T) {
			p, commit := c.addProject(t, fmt.Sprint("probe", i), api.ProjectSettings{}, test.files)
			report, _ := json.Marshal(p.expectRun(t, commit, api.RunRejected))
			if strings.Contains(string(report), secret) || !strings.Contains(string(report), test.want) || len(p.versions(t)) > 0 {
				t.Errorf("want no jobs, and an error about %s without the file's content: %s", test.want, report)
			}
		})
	}
}

func (p *gitProject) testAgentCrash(t *testing.T) {
	before := p.versions(t)
	commit := p.deployToGate(t, "after a crash")
	run, alloc, node := p.runningTask(t)
	if output, err := node.CLI(t.Context(), "alloc", "exec", alloc.String(), "/cluster", "version"); err == nil {
		t.Errorf("exec in a run has succeeded: %s", output)
	}
	agent := node.Agent()
	mustSucceed(t, node.Crash("agent"))
	p.await(t, "a new agent", func(*api.Project) bool { return node.Agent() != 0 && node.Agent() != agent })
	p.host.gateOpen.Store(true)
	if ended := p.expectRun(t, commit, api.RunSucceeded); ended.ID != run.ID {
		t.Errorf("the run was replaced: %s", p.describe(t.Context(), p.read(t)))
	}
	p.expectNewVersions(t, before, "web", 1)
	p.expectPage(t, "after a crash")
	waitUntil(t, "the removal of the run's files", func(context.Context) error {
		if left, err := os.ReadDir(filepath.Join(node.Data(), "project-runs")); err != nil || len(left) > 0 {
			return fmt.Errorf("found %v: %w", left, err)
		}
		return nil
	})
}

func (p *gitProject) testLeaderPowerLoss(t *testing.T, runOnLeader bool) {
	before := p.versions(t)
	revisions, _, err := p.client().ProjectRevisions(t.Context(), p.name, api.Query{})
	mustSucceed(t, err)
	leader, err := p.AwaitLeader(t.Context())
	mustSucceed(t, err)
	setEligibility := func(flag string) {
		for _, n := range p.Nodes() {
			if n.Running() && (n == leader) != runOnLeader {
				p.cli(t, "node", "eligibility", flag, n.Name)
			}
		}
	}
	setEligibility("-disable")
	commit := p.deployToGate(t, t.Name())
	setEligibility("-enable")
	run, _, _ := p.runningTask(t)
	mustSucceed(t, leader.PowerOff())
	_, err = p.AwaitLeader(t.Context())
	mustSucceed(t, err)
	mustSucceed(t, leader.Start(""))
	p.host.gateOpen.Store(true)

	if ended := p.expectRun(t, commit, api.RunSucceeded); !runOnLeader && ended.ID != run.ID {
		t.Errorf("the run was replaced: %s", p.describe(t.Context(), p.read(t)))
	}
	mustSucceed(t, leader.Ready(t.Context()))
	p.expectPage(t, t.Name())
	p.expectNewVersions(t, before, "web", 1)
	after, _, err := p.client().ProjectRevisions(t.Context(), p.name, api.Query{})
	if err != nil || len(after) != len(revisions)+1 || after[0].Commit.Hash != commit {
		t.Errorf("the revisions are %+v, want one more than %d: %v", after, len(revisions), err)
	}
}

// wikiManifests takes the values of a Secret and a ConfigMap, the server's port and page, and the annotations
// of the Ingress. The pod is never ready with the page "broken".
func wikiManifests(password, setting string, port int, page, annotations string) map[string]string {
	return map[string]string{"deploy/wiki.yaml": fmt.Sprintf(`
{apiVersion: v1, kind: Secret, metadata: {name: wiki}, stringData: {password: %s}}
---
{apiVersion: v1, kind: Secret, metadata: {name: staff}, stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: wiki}, data: {setting: %s}}
---
{apiVersion: v1, kind: Service, metadata: {name: wiki}, spec: {selector: {app: wiki}, ports: [{port: 80, targetPort: %d}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
  progressDeadlineSeconds: %d
  selector: {matchLabels: {app: wiki}}
  template:
    metadata: {labels: {app: wiki}}
    spec:
      volumes: [{name: files, projected: {sources: [{secret: {name: wiki}}, {configMap: {name: wiki}}]}}]
      containers:
        - name: main
          image: GITHOST:5000/base:1.0
          command: [sh, -c, "echo %s >/index.html; exec httpd -f -p %[3]d -h /"]
          volumeMounts: [{name: files, mountPath: /files}]
          readinessProbe: {exec: {command: [sh, -c, "test %[5]s != broken"]}, periodSeconds: 1}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: wiki, annotations: {%[6]s}}
spec: {rules: [{host: wiki.test, http: {paths: [{backend: {service: {name: wiki, port: {number: 80}}}}]}}]}
`, password, setting, port, map[bool]int{true: 3, false: 600}[page == "broken"], page, annotations)}
}

func TestFailedSyncKeepsSecretsAndProtection(t *testing.T) {
	testhost.Slow(t)
	c := startGitCluster(t, map[string]fleet.Role{"a": fleet.Client, "c": fleet.Both})
	p, first := c.addProject(t, "wiki", api.ProjectSettings{}, wikiManifests("one", "old", 8080, "good", ""))
	p.expectRun(t, first, api.RunSucceeded)
	expect := func(login, path, want string) {
		t.Helper()
		waitUntil(t, want+" at "+path, func(ctx context.Context) error {
			got, _, err := c.host.Run(ctx, c.host.Any(ctx, "curl", "-s", "-m", "10", "-w", " %{http_code}",
				"--connect-to", "::"+c.Named("a").Address().String()+":", "http://"+login+"wiki.test"+path))
			if err == nil && !strings.HasSuffix(strings.Join(strings.Fields(got), " "), want) {
				err = errors.New(got)
			}
			return err
		})
	}
	// expectState also deploys the stored objects, which must agree with the job.
	expectState := func(login, password string) {
		t.Helper()
		for range 2 {
			expect(login, "/", "good 200")
			expect(login, "/files/setting", "old 200")
			expect(login, "/files/password", password+" 200")
			expect("", "/", map[bool]string{true: "200", false: "401"}[login == ""])
			c.cli(t, "kube", "rollout", "restart", "deploy/wiki")
		}
	}

	// The Service returns to the port of the earlier pods.
	run := p.expectRun(t, p.deploy(t, "port", wikiManifests("two", "new", 9090, "broken", "")), api.RunRolledBack)
	if detail := fmt.Sprint(run.Detail); !strings.Contains(detail, "secret/wiki") {
		t.Errorf("the run does not name the Secret that stays: %s", detail)
	}
	expectState("", "two")

	const basicAuth = "nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: staff"
	p.expectRun(t, p.deploy(t, "login", wikiManifests("three", "newer", 8080, "broken", basicAuth)), api.RunRolledBack)
	expectState("ann:secret@", "three")
}
