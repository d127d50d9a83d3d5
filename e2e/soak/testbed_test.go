// This file provides the hosts, with their disks and clocks.

package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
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

const agentConfig = `ingress { domains = ["test"] }
client { log_retention_size = "4MB" }
plugin "docker" {
  config { engine = "built-in" }
}
`

// baseImage has testdata/workload as /workload.
const baseImage = "base:1"

// host is a node with its own disk and its own copy of the binary, which holds its clock.
type host struct {
	*fleet.Node
	disk    *fleet.Disk
	logRead int64 // bytes
}

// newLogLines returns what the host's agents have logged since the last call.
func (h *host) newLogLines() ([]byte, error) {
	file, err := os.Open(h.Log())
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.NewSectionReader(file, h.logRead, math.MaxInt64))
	text = text[:bytes.LastIndexByte(text, '\n')+1]
	h.logRead += int64(len(text))
	return text, err
}

// testbed is a cluster, and a host outside it.
type testbed struct {
	t          *testing.T
	fleet      *fleet.Fleet
	hosts      []*host // the first is a server
	visitor    *visitor
	journal    *journal
	dir        string // the working directory of commands
	outputDir  string // stays after the test
	token      string // a management token, for the commands on clients
	shortToken string // a management token that expires in the first advance

	elapsed      time.Duration // how far the true time is ahead of the real time
	firstAdvance time.Time     // when elapsed became positive, by the real clock
	latest       time.Time     // the latest time that a wrong clock has shown
}

// newTestbed starts a node for each role, and builds baseImage.
func newTestbed(t *testing.T, roles []fleet.Role) *testbed {
	testhost.NeedsNamespaces(t)
	if err := lan.Missing(); err != nil {
		t.Skipf("cannot create test hosts: %v", err)
	}
	binDir, err := filepath.Abs("../../bin/soak")
	must(t, err)
	b := &testbed{t: t, outputDir: filepath.Join(binDir, fmt.Sprintf("%s-%d", t.Name(), *seedFlag))}
	must(t, os.RemoveAll(b.outputDir))
	must(t, os.MkdirAll(b.outputDir, 0o755))
	b.dir, err = os.MkdirTemp("", "soak") // short, for the paths of sockets
	must(t, err)
	t.Cleanup(func() { fleet.Unmount(b.dir); os.RemoveAll(b.dir) })
	must(t, os.Chmod(b.dir, 0o755))
	program := filepath.Join(b.dir, "cluster")
	buildWithClock(t, filepath.Join(*treeFlag, "cmd/cluster"), program)
	must(t, testhost.Build("./testdata/workload", filepath.Join(b.dir, "base/workload")))

	b.journal = newJournal(t, filepath.Join(b.outputDir, "commands.log"))
	b.fleet, err = fleet.Open(fleet.Config{Dir: b.dir})
	must(t, err)
	t.Cleanup(func() {
		if err := b.fleet.Close(); err != nil {
			t.Error(err)
		}
	})
	roleOf := map[string]fleet.Role{}
	for i, role := range roles {
		h := b.newHost(string(rune('a'+i)), program)
		b.hosts, roleOf[h.Name] = append(b.hosts, h), role
	}
	b.visitor = newVisitor(t, b.fleet)
	must(t, b.fleet.Bootstrap(t.Context(), roleOf, b.hosts[0].Name))
	must(t, b.await("the cluster", b.checkNodes))
	must(t, b.writeFiles("base", map[string]string{"Dockerfile": "FROM scratch\nCOPY workload /\n"}))
	_, err = b.hosts[0].CLI(t.Context(), "image", "build", "-t", baseImage, "base")
	must(t, err)
	b.token, b.shortToken = b.createToken(), b.createToken("-ttl", "4h")
	return b
}

// createToken returns the secret of a new management token.
func (b *testbed) createToken(flags ...string) string {
	secret, err := b.hosts[0].CLI(b.t.Context(), append([]string{"acl", "token", "create", "-type", "management", "-t", "{{.SecretID}}"}, flags...)...)
	must(b.t, err)
	return strings.TrimSpace(secret)
}

func (b *testbed) newHost(name, program string) *host {
	n, err := b.fleet.Node(name)
	must(b.t, err)
	n.Binary = filepath.Join(n.Dir, "cluster")
	must(b.t, exec.Command("cp", program, n.Binary).Run())
	must(b.t, b.writeFiles(name, map[string]string{"agent.hcl": agentConfig}))
	must(b.t, os.Symlink(filepath.Join(b.outputDir, name+".log"), n.Log()))
	disk, err := fleet.NewDisk(n.Data(), filepath.Join("/run", b.t.Name()+"-"+name+".img"), 2048) // in memory, so that fsync is fast
	must(b.t, err)
	return &host{Node: n, disk: disk}
}

// writeFiles creates files below a directory, which is relative to the commands' working directory.
func (b *testbed) writeFiles(dir string, files map[string]string) error {
	for name, content := range files {
		path := filepath.Join(b.dir, dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// await retries check until it succeeds or the timeout has passed. The last attempt is not cut
// short, so its error is meaningful.
func (b *testbed) await(what string, check func(context.Context) error) error {
	return fleet.Wait(b.t.Context(), *timeoutFlag, what, func(context.Context) error {
		ctx, cancel := context.WithTimeout(b.t.Context(), 30*time.Second)
		defer cancel()
		return check(ctx)
	})
}

// now returns the true time of the simulation.
func (b *testbed) now() time.Time { return time.Now().Add(b.elapsed) }

// setClocks sets the offset of the hosts' clocks from the real time.
func (b *testbed) setClocks(hosts []*host, offset time.Duration) error {
	shown := time.Now().Add(offset)
	b.journal.note("set the clock of %s to %s", names(hosts), shown.UTC().Format(time.DateTime))
	var errs []error
	for _, h := range hosts {
		errs = append(errs, shiftClock(h.Binary, offset))
	}
	return errors.Join(errs...)
}

// advance lets time pass on all hosts.
func (b *testbed) advance(d time.Duration) error {
	if b.elapsed == 0 {
		b.firstAdvance = time.Now()
	}
	b.elapsed += d
	return b.setClocks(b.hosts, b.elapsed)
}

func names(hosts []*host) string {
	var all []string
	for _, h := range hosts {
		all = append(all, h.Name)
	}
	return strings.Join(all, ", ")
}

func (b *testbed) running() []*host {
	return slices.DeleteFunc(slices.Clone(b.hosts), func(h *host) bool { return !h.Running() })
}

func (b *testbed) servers() []*host {
	return slices.DeleteFunc(slices.Clone(b.hosts), func(h *host) bool { return h.Role == fleet.Client })
}

// api returns the client of the first server.
func (b *testbed) api() *api.Client { return b.hosts[0].API() }

// checkNodes succeeds if every agent reaches the leader, all nodes are ready, and all servers vote.
func (b *testbed) checkNodes(ctx context.Context) error {
	for _, h := range b.hosts {
		if !h.Running() {
			return fmt.Errorf("the agent of %s has exited", h.Name)
		}
		nodes, _, err := h.API().Nodes(ctx, api.Query{})
		if err != nil {
			return fmt.Errorf("list nodes on %s: %w", h.Name, err)
		}
		ready := 0
		for _, n := range nodes {
			if n.Status == cluster.NodeStatusReady && fleet.Fingerprinted(n.Drivers, "docker") == nil {
				ready++
			}
		}
		if ready != len(b.hosts) {
			return fmt.Errorf("%d nodes are ready, want %d", ready, len(b.hosts))
		}
	}
	peers, err := b.api().RaftConfiguration(ctx, api.Query{})
	if err != nil {
		return err
	}
	if voters := slices.DeleteFunc(peers.Servers, func(s api.RaftServer) bool { return !s.Voter }); len(voters) != len(b.servers()) {
		return fmt.Errorf("%d servers vote, want %d", len(voters), len(b.servers()))
	}
	return nil
}

// saveState writes what the cluster reports, and the tasks' errors, to the output directory.
func (b *testbed) saveState() {
	for _, resource := range []string{"nodes", "jobs", "allocations", "deployments", "evaluations", "volumes?type=host", "images", "vars"} {
		ctx, cancel := context.WithTimeout(b.t.Context(), 10*time.Second)
		text, err := b.hosts[0].CLI(ctx, "operator", "api", "/v1/"+resource)
		cancel()
		if err != nil {
			text = err.Error()
		}
		name, _, _ := strings.Cut(resource, "?")
		must(b.t, os.WriteFile(filepath.Join(b.outputDir, name+".json"), []byte(text), 0o644))
	}
	var errorLogs bytes.Buffer
	files, _ := filepath.Glob(filepath.Join(b.dir, "*/data/alloc/*/alloc/logs/*.stderr.*"))
	for _, file := range files {
		if text, _ := os.ReadFile(file); len(text) > 0 { // it may have been collected
			fmt.Fprintf(&errorLogs, "## %s\n%s\n", file, text)
		}
	}
	must(b.t, os.WriteFile(filepath.Join(b.outputDir, "tasks.stderr"), errorLogs.Bytes(), 0o644))
}
