//go:build linux

// This file runs a cluster whose clients are guests with DRBD.

package hosts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/server/api"
)

var (
	guestSystem = flag.String("storage.system", string(vm.UserMode), "the guests of tests that can use any kernel: uml, uml-systemd, qemu or systemd")
	stepTimeout = flag.Duration("storage.timeout", 5*time.Minute, "the limit for each command and wait")
	keptLogs    = flag.String("storage.logs", "../../bin/storage-logs", "the directory that keeps the logs of failed tests")
)

// storageCluster has the servers s1 to s3 in network namespaces, and the clients a, b, … in guests.
type storageCluster struct {
	t       *testing.T // the running test or subtest
	system  vm.System
	binary  string
	dir     string // the working directory of CLI commands
	servers *fleet.Fleet
	guests  []*guest
	faultAt time.Time // the last inject; zero after heal
}

type guest struct {
	*vm.LANHost
	guestFaults
	name string
	id   cluster.ID // zero until its agent has joined

	mu    sync.Mutex
	conns []net.Conn // to the guest, since its last power cut
}

// PowerCut also closes the connections to the guest, which would otherwise hang.
func (g *guest) PowerCut() error {
	err := g.LANHost.PowerCut()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, conn := range g.conns {
		conn.Close()
	}
	g.conns = nil
	return err
}

// dial connects to a port of the guest, over a link that network faults do not cut.
func (g *guest) dial(ctx context.Context, port uint16) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	g.mu.Lock()
	defer g.mu.Unlock()
	conn, err := g.DialControl(ctx, port)
	if err == nil {
		g.conns = append(g.conns, conn)
	}
	return conn, err
}

// bootGuests returns a cluster without agents. The guests also get the named programs of this host.
func bootGuests(t *testing.T, system vm.System, count int, programs ...string) *storageCluster {
	t.Helper()
	return bootGuestsWith(t, currentBinary, system, count, programs...)
}

// bootGuestsWith is bootGuests for any version of the binary.
func bootGuestsWith(t *testing.T, binary func(*testing.T) string, system vm.System, count int, programs ...string) *storageCluster {
	t.Helper()
	if testing.Short() {
		t.Skip("needs root and QEMU")
	}
	c := &storageCluster{t: t, system: system, binary: binary(t)}
	c.check(lan.Missing())
	var err error
	c.dir, err = os.MkdirTemp("", "storage") // t.TempDir is too long for socket paths
	c.check(err)
	t.Cleanup(func() { os.RemoveAll(c.dir) })
	c.servers, err = fleet.Open(fleet.Config{Dir: c.dir, Program: c.binary, LAN: lan.Config{Networks: []netip.Prefix{lan.IPv4}}})
	c.check(err)
	t.Cleanup(func() { c.check(c.servers.Close()) })

	tools := filepath.Join(c.dir, "tools")
	vm.Compile(t, "amd64", "e2e/hosts/recorder", filepath.Join(tools, "recorder"), "build")
	if system.HasSystemd() {
		vm.RunTool(t, ".ci/package/native", c.binary, filepath.Join(tools, "current.deb"))
	} else {
		vm.RunTool(t, "cp", c.binary, filepath.Join(tools, "cluster"))
	}
	vm.RunTool(t, "cp", "-r", "e2e/hosts/testdata/storage/guest/.", tools)
	for _, name := range programs {
		path, err := exec.LookPath(name)
		c.check(err)
		vm.RunTool(t, "cp", path, tools)
	}
	image := vm.NewImage(t, system, tools)
	for i := range count {
		name := string(rune('a' + i))
		c.guests = append(c.guests, &guest{name: name, LANHost: vm.NewLANHost(t, image, c.servers.LAN, name, filepath.Join(c.dir, name+".console"))})
	}
	t.Cleanup(c.keepLogsIfFailed)
	c.boot(c.guests...)
	return c
}

// newStorageCluster returns a cluster whose clients can all hold replicas.
func newStorageCluster(t *testing.T, system vm.System, guests int) *storageCluster {
	t.Helper()
	c := bootGuests(t, system, guests)
	c.startAgents()
	return c
}

func (c *storageCluster) startAgents() {
	c.t.Helper()
	roles := map[string]fleet.Role{}
	for _, name := range []string{"s1", "s2", "s3"} {
		_, err := c.servers.Node(name)
		c.check(err)
		roles[name] = fleet.Server
	}
	c.check(c.servers.Bootstrap(c.context(), roles, "s1"))
	token, err := c.server().Token(c.context(), fleet.Client)
	c.check(err)
	c.onEach(c.guests, func(g *guest) error {
		_, err := g.Run(c.context(), fmt.Sprintf("agent install %s %s", g.Link.Address(), token))
		return err
	})
	c.awaitNodes()
}

// awaitNodes waits until all clients are ready and all servers vote.
func (c *storageCluster) awaitNodes() {
	c.t.Helper()
	c.await("all nodes", func(ctx context.Context) error {
		nodes, _, err := c.server().API().Nodes(ctx, api.Query{})
		ready := 0
		for _, node := range nodes {
			if g := c.named(node.Name); g != nil && node.Status == cluster.NodeStatusReady && fleet.Fingerprinted(node.Drivers, "docker") == nil {
				g.id = node.ID
				ready++
			}
		}
		if ready < len(c.guests) {
			return errors.Join(err, fmt.Errorf("%d clients are ready", ready))
		}
		peers, err := c.server().CLI(ctx, "operator", "raft", "list-peers", "-json")
		if strings.Count(strings.ReplaceAll(peers, " ", ""), `"Voter":true`) < 3 {
			return errors.Join(err, fmt.Errorf("the servers are %s", peers))
		}
		return nil
	})
}

// boot powers guests on, and starts their agents if they have joined.
func (c *storageCluster) boot(guests ...*guest) {
	c.t.Helper()
	c.onEach(guests, func(g *guest) error {
		err := g.Boot(c.t.Context())
		if err == nil && !g.id.IsZero() {
			_, err = g.Run(c.context(), "agent start")
		}
		return err
	})
}

func (c *storageCluster) onEach(guests []*guest, do func(*guest) error) {
	c.t.Helper()
	errs := make([]error, len(guests))
	var group sync.WaitGroup
	for i, g := range guests {
		group.Go(func() { errs[i] = do(g) })
	}
	group.Wait()
	c.check(errors.Join(errs...))
}

// find returns the first guest that matches, or nil.
func (c *storageCluster) find(match func(*guest) bool) *guest {
	for _, g := range c.guests {
		if match(g) {
			return g
		}
	}
	return nil
}

func (c *storageCluster) named(name string) *guest {
	return c.find(func(g *guest) bool { return g.name == name })
}

// server returns a running server, if there is one.
func (c *storageCluster) server() *fleet.Node {
	for _, s := range c.servers.Nodes() {
		if s.Running() {
			return s
		}
	}
	return c.servers.Named("s1")
}

func (c *storageCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// logf logs with the time, for comparison with the agents' logs.
func (c *storageCluster) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Log(time.Now().UTC().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// context returns the context for one step.
func (c *storageCluster) context() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), *stepTimeout)
	c.t.Cleanup(cancel)
	return ctx
}

func (c *storageCluster) await(what string, done func(context.Context) error) {
	c.t.Helper()
	var last error // the final attempt only reports the timeout
	err := fleet.Wait(c.t.Context(), *stepTimeout, what, func(ctx context.Context) error {
		if err := done(ctx); ctx.Err() == nil || last == nil {
			last = err
		}
		return last
	})
	c.check(err)
}

// cli runs a command on a server. Spaces separate its arguments.
func (c *storageCluster) cli(format string, args ...any) string {
	c.t.Helper()
	out, err := c.tryCLI(format, args...)
	if err != nil {
		c.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// tryCLI is cli for a command that can fail.
func (c *storageCluster) tryCLI(format string, args ...any) (string, error) {
	return c.server().CLI(c.context(), strings.Fields(fmt.Sprintf(format, args...))...)
}

func (c *storageCluster) run(g *guest, format string, args ...any) string {
	c.t.Helper()
	out, err := g.Run(c.context(), fmt.Sprintf(format, args...))
	if err != nil {
		c.t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(out)
}

// keepLogsIfFailed saves the state of all hosts, and the logs of their agents and kernels.
func (c *storageCluster) keepLogsIfFailed() {
	if !c.t.Failed() {
		return
	}
	dir, err := filepath.Abs(filepath.Join(*keptLogs, c.t.Name()+time.Now().UTC().Format("-20060102-150405")))
	c.check(errors.Join(err, os.MkdirAll(dir, 0o755)))
	c.logf("the logs are in %s", dir)
	save := func(name string, read func(context.Context) (string, error)) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		text, err := read(ctx)
		if err != nil {
			text += err.Error()
		}
		c.check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	if s := c.server(); s != nil {
		save("cluster.txt", func(ctx context.Context) (string, error) {
			const script = `for words in "volume status -json data" "node status" "job status recorder" problems; do "$0" $words; done 2>&1`
			out, _, err := s.Run(ctx, s.Any(ctx, "sh", "-c", script, c.binary))
			return out, err
		})
	}
	for _, s := range c.servers.Nodes() {
		vm.RunTool(c.t, "cp", s.Log(), filepath.Join(dir, s.Name+".log"))
	}
	for _, g := range c.guests {
		vm.RunTool(c.t, "cp", filepath.Join(c.dir, g.name+".console"), dir)
		save(g.name+".log", func(ctx context.Context) (string, error) {
			if g.Thaw() != nil {
				if err := errors.Join(g.PowerCut(), g.Boot(ctx)); err != nil {
					return "", err
				}
			}
			return g.Run(ctx, "agent report")
		})
	}
}
