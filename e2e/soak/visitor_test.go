// This file provides the host outside the cluster. It sends requests to the ingress, serves Git
// repositories, and receives the reports of batch jobs.

package soak

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cgi"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
)

// batchRun is one execution of a batch task.
type batchRun struct {
	key   string // the work, which should run once
	id    string // the same in repetitions of a report
	round int
	at    time.Time // by the real clock
}

type visitor struct {
	*fleet.Node
	url    string // of its HTTP server
	client *http.Client

	mu    sync.Mutex
	round int
	runs  []batchRun
}

func newVisitor(t *testing.T, f *fleet.Fleet) *visitor {
	n, err := f.Node("visitor")
	must(t, err)
	git, err := exec.LookPath("git")
	must(t, err)
	address := net.JoinHostPort(n.Address().String(), "80")
	v := &visitor{Node: n, url: "http://" + address, client: n.HTTP()}
	routes := http.NewServeMux()
	routes.HandleFunc("/report", func(_ http.ResponseWriter, r *http.Request) { v.addRun(r.FormValue("key"), r.FormValue("run")) })
	routes.Handle("/", &cgi.Handler{Path: git, Args: []string{"http-backend"}, Stderr: io.Discard,
		Env: []string{"GIT_PROJECT_ROOT=" + n.Dir, "GIT_HTTP_EXPORT_ALL=1"}})
	listener, err := n.Listen(t.Context(), "tcp", address)
	must(t, err)
	server := &http.Server{Handler: routes, ReadHeaderTimeout: time.Minute}
	go server.Serve(listener) // returns on Close
	t.Cleanup(func() { server.Close() })
	return v
}

func (v *visitor) setRound(round int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.round = round
}

func (v *visitor) addRun(key, id string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.ContainsFunc(v.runs, func(r batchRun) bool { return r.key == key && r.id == id }) {
		v.runs = append(v.runs, batchRun{key, id, v.round, time.Now()})
	}
}

// batchRuns returns the reported runs, oldest first.
func (v *visitor) batchRuns() []batchRun {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.runs)
}

// runsOf returns the runs whose keys have a prefix.
func (v *visitor) runsOf(prefix string) []batchRun {
	return slices.DeleteFunc(v.batchRuns(), func(r batchRun) bool { return !strings.HasPrefix(r.key, prefix) })
}

// request sends a request for a service to a host's ingress. Any status but 200 is an error, and
// comes with its number.
func (v *visitor) request(ctx context.Context, through *host, method, service, path string) (body string, status int, err error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+net.JoinHostPort(through.Address().String(), "80")+path, nil)
	if err != nil {
		return "", 0, err
	}
	request.Host = service + ".test"
	response, err := v.client.Do(request)
	if err != nil {
		return "", 0, fmt.Errorf("request %s through %s: %w", service, through.Name, err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("request %s%s through %s: %s: %.200s", service, path, through.Name, response.Status, text)
	}
	return string(text), response.StatusCode, err
}

// commit commits all files of a directory on this host, which it serves as a repository.
func (v *visitor) commit(dir string) error {
	const script = `git init -q -b main && git add -A && { git diff --cached --quiet || git -c user.name=Dev -c user.email=dev@example.org commit -qm change; }`
	cmd := exec.Command("sh", "-c", script)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("commit %s: %w: %s", dir, err, output)
	}
	return nil
}
