package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/timeutil"
)

// Role is an agent's role in the cluster.
type Role string

// The roles of agents.
const (
	Both   Role = "node" // server and client
	Server Role = "server"
	Client Role = "client"
)

// Config configures a Fleet.
type Config struct {
	Dir     string   // parent of the hosts' directories; short, as a socket path is limited to 107 bytes
	Program string   // absolute path of the binary under test
	Env     []string // environment of all processes, besides PATH
	LAN     lan.Config
}

// Fleet is a set of hosts with at most one agent each.
type Fleet struct {
	LAN *lan.LAN

	config Config
	mu     sync.Mutex
	nodes  map[string]*Node
}

// New opens a fleet and closes it when the test ends. If the test failed, it prints the tail of
// every log. An empty Config.Dir selects a temporary directory.
func New(t T, c Config) *Fleet {
	t.Helper()
	if c.Dir == "" {
		dir, err := os.MkdirTemp("", "fleet")
		if err != nil {
			t.Fatalf("%v", err)
		}
		t.Cleanup(func() { Unmount(dir); os.RemoveAll(dir) })
		c.Dir = dir
	}
	f := &Fleet{config: c, nodes: map[string]*Node{}}
	t.Cleanup(func() { // runs after the LAN has killed all processes
		f.reap()
		if t.Failed() {
			t.Log(f.LogTails(60))
		}
	})
	f.LAN = lan.New(t, c.LAN)
	return f
}

// T is the part of testing.T that a Fleet uses.
type T interface {
	lan.T
	Failed() bool
	Log(args ...any)
}

// Open opens a fleet outside tests.
func Open(c Config) (*Fleet, error) {
	l, err := lan.Open(c.LAN)
	if err != nil {
		return nil, err
	}
	return &Fleet{LAN: l, config: c, nodes: map[string]*Node{}}, nil
}

// Close kills all processes and removes the hosts. Their directories remain.
func (f *Fleet) Close() error {
	err := f.LAN.Close()
	f.reap()
	Unmount(f.config.Dir)
	return err
}

// reap removes the zombies and empty cgroups of killed agents.
func (f *Fleet) reap() {
	for _, n := range f.Nodes() {
		n.reap()
	}
}

// Node creates a host on which an agent can be started.
func (f *Fleet) Node(name string) (*Node, error) {
	dir := filepath.Join(f.config.Dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	m, err := f.LAN.Machine(name)
	if err != nil {
		return nil, err
	}
	n := &Node{Machine: m, Dir: dir, Binary: f.config.Program, fleet: f, exited: map[int]chan struct{}{}}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nodes[name] = n
	return n, nil
}

// Named returns the node with that name, or nil.
func (f *Fleet) Named(name string) *Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.nodes[name]
}

// Nodes returns all nodes, sorted by name.
func (f *Fleet) Nodes() []*Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Values(f.nodes), func(a, b *Node) int { return strings.Compare(a.Name, b.Name) })
}

// Bootstrap starts a cluster: the first node bootstraps it, and the others join concurrently with
// tokens.
func (f *Fleet) Bootstrap(ctx context.Context, roles map[string]Role, first string) error {
	begin := f.Named(first)
	if err := begin.Start(roles[first], "-bootstrap"); err != nil {
		return err
	}
	tokens := map[Role]string{}
	var joined sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	for _, n := range f.Nodes() {
		role, wanted := roles[n.Name]
		if n == begin || !wanted {
			continue
		}
		if tokens[role] == "" {
			token, err := begin.Token(ctx, role)
			if err != nil {
				return err
			}
			tokens[role] = token
		}
		joined.Go(func() {
			err := n.Join(role, tokens[role])
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
		})
	}
	joined.Wait()
	return errors.Join(errs...)
}

// Leader returns the node that reports itself as the leader.
func (f *Fleet) Leader(ctx context.Context) (*Node, error) {
	for _, n := range f.Nodes() {
		if n.isLeader(ctx) {
			return n, nil
		}
	}
	return nil, errors.New("no node is the leader")
}

// AwaitLeader waits until there is a leader.
func (f *Fleet) AwaitLeader(ctx context.Context) (leader *Node, err error) {
	err = Wait(ctx, time.Minute, "a leader", func(ctx context.Context) (err error) {
		leader, err = f.Leader(ctx)
		return err
	})
	return leader, err
}

// isLeader reports whether the node considers itself the leader.
func (n *Node) isLeader(ctx context.Context) bool {
	if !n.Running() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	output, err := n.API().Leader(ctx)
	if err != nil {
		return false
	}
	leader, err := netip.ParseAddrPort(output)
	return err == nil && slices.Contains(n.Addresses(), leader.Addr())
}

// LogTails returns the last lines of each agent's log.
func (f *Fleet) LogTails(lines int) string {
	var out strings.Builder
	for _, n := range f.Nodes() {
		text, _ := os.ReadFile(n.Log())
		all := strings.SplitAfter(string(text), "\n")
		fmt.Fprintf(&out, "the end of %s's log:\n%s\n", n.Name, strings.Join(all[max(0, len(all)-lines):], ""))
	}
	return out.String()
}

// errNotRunning makes Wait return at once, because waiting cannot help.
var errNotRunning = errors.New("not running")

// Wait polls done with backoff until it succeeds. After the timeout it returns the last error.
func Wait(ctx context.Context, timeout time.Duration, what string, done func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pause := 10 * time.Millisecond
	for {
		err := done(ctx)
		if err == nil {
			return nil
		}
		if errors.Is(err, errNotRunning) {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
		if !timeutil.Sleep(ctx, pause) {
			return fmt.Errorf("timed out waiting for %s: %w", what, err)
		}
		pause = min(pause*5/4, 200*time.Millisecond)
	}
}
