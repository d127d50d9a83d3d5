// This file measures projects that are deployed from Git.

package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/server/api"
)

const (
	// idleProjects is the number of projects that poll.
	idleProjects = 50
	// gitAddress is that of the Git server. Nodes refuse loopback addresses.
	gitAddress = "10.200.0.1"
)

// projects needs root and git.
func (b *bench) projects(ctx context.Context) error {
	if output, err := exec.CommandContext(ctx, "ip", "address", "add", gitAddress+"/32", "dev", "lo").CombinedOutput(); err != nil {
		return fmt.Errorf("add the Git server's address: %w: %s", err, output)
	}
	repository, err := serveRepository(filepath.Join(b.dir, "repository"))
	if err != nil {
		return err
	}
	defer repository.Close()
	a, err := b.startWithRuntime(ctx, "projects")
	if err != nil {
		return err
	}
	defer a.stop()
	if err := b.measurePolls(ctx, a, repository); err != nil {
		return err
	}
	images, err := imageHandler()
	if err != nil {
		return err
	}
	registry := httptest.NewServer(images)
	defer registry.Close()
	image := strings.TrimPrefix(registry.URL, "http://") + "/bench:1"
	const service = "services:\n  web:\n    command: [/bench, rest]\n    deploy: {update_config: {monitor: 1s}}\n"
	return errors.Join(
		b.measureWebhooks(ctx, a, repository, "changed", func(version string) map[string]string {
			return map[string]string{"compose.yaml": service + "    image: " + image + "\n    hostname: " + version + "\n"}
		}),
		b.measureWebhooks(ctx, a, repository, "rebuilt", func(version string) map[string]string {
			return map[string]string{"compose.yaml": service + "    build: .\n", "Dockerfile": "FROM " + image + "\nCOPY page /\n", "page": version}
		}))
}

// measurePolls measures projects that poll every minute. They are paused, so that no task adds to the result.
func (b *bench) measurePolls(ctx context.Context, a *agent, r *repository) error {
	if _, err := r.commit(".", map[string]string{"README": "idle"}); err != nil {
		return err
	}
	procs, _, err := b.settledUsage(a)
	if err != nil {
		return err
	}
	from, before, err := procs.usageOver(b.idle)
	if err != nil {
		return err
	}
	fmt.Printf("projects: without any: %.1f MB; %s\n", megabytes(before.pss), before.since(from))
	procs.describe()
	name := func(i int) string { return fmt.Sprint("idle-", i) }
	for i := range idleProjects {
		if _, err := a.api.WriteProject(ctx, name(i), api.ProjectWriteRequest{Settings: r.settings(""), Paused: true}, api.Query{}); err != nil {
			return err
		}
	}
	wait(b.settle)
	polls := r.polls.Load()
	from, to, err := procs.usageOver(b.idle)
	if err != nil {
		return err
	}
	fmt.Printf("  with %d, in %d polls: %.1f MB; %s\n", idleProjects, r.polls.Load()-polls, megabytes(to.pss), to.since(from))
	procs.describe()
	for i := range idleProjects {
		err = errors.Join(err, a.api.DeleteProject(ctx, name(i), api.Query{}))
	}
	return err
}

// measureWebhooks measures from a webhook to the submission of the job that its commit changes.
func (b *bench) measureWebhooks(ctx context.Context, a *agent, r *repository, name string, files func(version string) map[string]string) (err error) {
	commit, err := r.commit(name, files("first"))
	if err != nil {
		return err
	}
	written, err := a.api.WriteProject(ctx, name, api.ProjectWriteRequest{Settings: r.settings(name), RotateWebhookSecret: true}, api.Query{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.api.DeleteProject(ctx, name, api.Query{}), a.purge(ctx, name+"-web")) }()
	if _, err := a.awaitSync(ctx, name, commit); err != nil {
		return err
	}
	var queued, submitted []time.Duration
	for i := range b.rounds {
		if commit, err = r.commit(name, files(fmt.Sprint("v", i))); err != nil {
			return err
		}
		sent := time.Now()
		if err := a.sendWebhook(ctx, name, written.WebhookSecret); err != nil {
			return err
		}
		run, err := a.awaitSync(ctx, name, commit)
		if err != nil {
			return err
		}
		job, _, err := a.api.Job(ctx, name+"-web", api.Query{})
		if err != nil {
			return err
		}
		queued, submitted = append(queued, run.CreateTime.Sub(sent)), append(submitted, time.Unix(0, job.SubmitTime).Sub(sent))
	}
	fmt.Printf("  webhook to its run queued: %s\n    to the %s job submitted: %s\n", summarize(queued), name, summarize(submitted))
	return nil
}

// sendWebhook posts a push event as GitHub does.
func (a *agent) sendWebhook(ctx context.Context, project, secret string) error {
	const body = "{}"
	signature := hmac.New(sha256.New, []byte(secret))
	signature.Write([]byte(body))
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, a.address+api.ProjectWebhook.URL(project), strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{"X-Github-Event": {"push"}, "X-Hub-Signature-256": {fmt.Sprintf("sha256=%x", signature.Sum(nil))}}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	if response.Body.Close(); response.StatusCode/100 != 2 {
		return fmt.Errorf("send webhook: %s", response.Status)
	}
	return nil
}

// awaitSync returns the run of a commit once it has succeeded.
func (a *agent) awaitSync(ctx context.Context, project, commit string) (run api.ProjectRun, err error) {
	err = until(ctx, "commit "+commit+" is deployed", func(ctx context.Context) error {
		wait(100 * time.Millisecond) // the times come from the servers, and reading a project costs them CPU
		p, _, err := a.api.Project(ctx, project, api.Query{})
		if err != nil || len(p.Runs) == 0 {
			return errors.Join(err, errNotYet)
		}
		if run = p.Runs[0]; run.Commit == nil || run.Commit.Hash != commit || run.State != api.RunSucceeded {
			return fmt.Errorf("the newest run is %s: %s", run.State, run.Message)
		}
		return nil
	})
	return run, err
}

// repository is a Git repository that is served over HTTPS.
type repository struct {
	*httptest.Server
	dir   string
	polls atomic.Int64 // requests for the list of refs
}

func serveRepository(dir string) (*repository, error) {
	git, err := exec.LookPath("git")
	if err != nil {
		return nil, err
	}
	r := &repository{dir: dir}
	backend := &cgi.Handler{Path: git, Args: []string{"http-backend"}, Stderr: io.Discard, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"}}
	r.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if strings.HasSuffix(q.URL.Path, "/info/refs") {
			r.polls.Add(1)
		}
		backend.ServeHTTP(w, q)
	}))
	r.Listener.Close()
	if r.Listener, err = net.Listen("tcp", gitAddress+":0"); err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{NotAfter: time.Now().AddDate(0, 0, 1), IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.ParseIP(gitAddress)}}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	r.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}}}
	r.StartTLS()
	return r, nil
}

func (r *repository) settings(path string) api.ProjectSettings {
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: r.Certificate().Raw})
	return api.ProjectSettings{Git: &api.GitSource{URL: r.URL + "/.git", Path: path, CACert: string(ca)}}
}

// commit writes files into a directory of the repository, and returns the new commit.
func (r *repository) commit(dir string, files map[string]string) (string, error) {
	err := os.MkdirAll(filepath.Join(r.dir, dir), 0o755)
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(r.dir, dir, name), []byte(content), 0o644))
	}
	if err != nil {
		return "", err
	}
	command := exec.Command("sh", "-ec", "git -c init.defaultBranch=main init -q; git add .; git -c user.name=Dev -c user.email=dev@example.org commit -qm change; git rev-parse HEAD")
	command.Dir, command.Stderr = r.dir, os.Stderr
	output, err := command.Output()
	return strings.TrimSpace(string(output)), err
}
