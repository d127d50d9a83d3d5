package agent

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// fleet is a simulated cluster: several agents on an in-memory network that can be partitioned.
// Raft logs and journals are real files.
type fleet struct {
	t              testing.TB
	rng            *rand.Rand
	network        *fleetNetwork
	nodes          []*fleetNode
	jobs           map[string]*fleetJob
	cut            map[fleetLink]bool // partitioned links, not counting those of dead hosts
	healed         time.Time          // when the last partition ended
	states         map[uint64]fleetState
	reported       map[string]bool // violations, so that each is reported once
	maxConvergence time.Duration   // longest time to converge
	entryNode      *fleetNode      // the node that receives writes; nil for a random one

	mu    sync.Mutex // guards limit
	limit map[string]int
}

// fleetState is the checksum of a server's state at one index.
type fleetState struct {
	server string
	sum    [sha256.Size]byte
}

// fleetJob lists the possible versions of a job: the last accepted one, and those whose write had
// an unknown outcome. Nil means stopped.
type fleetJob struct{ candidates []*cluster.Job }

// fleetNode is a simulated host.
type fleetNode struct {
	*fakeDriver
	f            *fleet
	name         string
	id           cluster.ID
	host         netip.Addr
	role         pki.Role
	isClient     bool // runs allocations
	dir          datadir.Dir
	log          *fleetLog
	boots        int
	checkedIndex uint64 // index of the state that was checked last
	agent        *agent
	client       *api.Client
	stop         func()               // stops the agent
	partitioned  bool                 // affected by the current partition
	dead         bool                 // the host neither sends nor receives
	disturbed    bool                 // partitioned or not running; guarded by f.mu
	stableSince  time.Time            // undisturbed since then; guarded by f.mu
	missingSince map[string]time.Time // since when a running job has had no endpoints here
}

// fleetLog collects the output of a node's successive agents and the fleet's events.
type fleetLog struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *fleetLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *fleetLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// fleetGrace is how long a node may take to recover from a fault.
const fleetGrace = 45 * time.Second

// newFleet creates and starts the nodes, servers first.
func newFleet(t testing.TB, seed uint64, path string, servers, clients int) *fleet {
	f := &fleet{t: t, rng: rand.New(rand.NewPCG(seed, 0)), network: newFleetNetwork(seed), jobs: map[string]*fleetJob{},
		cut: map[fleetLink]bool{}, states: map[uint64]fleetState{}, reported: map[string]bool{}, limit: map[string]int{}}
	for i := range servers + clients {
		n := &fleetNode{f: f, name: fmt.Sprintf("node-%d", i), host: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), log: new(fleetLog),
			role: pki.RoleServer, isClient: i%2 == 0 || servers < 5,
			fakeDriver: &fakeDriver{t: t, tasks: map[string]*fakeTask{}, limit: map[string]int{}, stopDelay: time.Second}}
		if i >= servers {
			n.role, n.isClient = pki.RoleClient, true
		}
		dir, err := datadir.Open(filepath.Join(path, n.name))
		if err != nil {
			t.Fatal(err)
		}
		n.dir = dir
		if n.id, err = dir.NodeID(); err != nil {
			t.Fatal(err)
		}
		f.nodes = append(f.nodes, n)
		if i > 0 {
			f.enroll(n)
		}
		n.start()
		f.disturb(false, n)
	}
	return f
}

// enroll gives a node the identity, keyring and server list that joining would.
func (f *fleet) enroll(n *fleetNode) {
	first := f.nodes[0]
	must := func(text []byte, err error) []byte {
		if err != nil {
			f.t.Fatal(err)
		}
		return text
	}
	read := func(dir, name string) []byte { return must(os.ReadFile(filepath.Join(dir, name))) }
	authority, err := pki.Unseal(read(first.dir.Identity(), "ca.crt"), read(first.dir.Server(), "ca.sealed"), read(first.dir.Server(), "seal.key"))
	if err != nil {
		f.t.Fatal(err)
	}
	key, public, err := pki.NewKey()
	must(key, err)
	certificate := must(authority.Issue(n.id, n.role, public, time.Now()))
	ring, err := link.ReadKeyring(first.dir.Identity())
	must(nil, err)
	must(nil, link.WriteIdentity(n.dir.Identity(), authority.PEM(), key, certificate))
	must(nil, link.WriteKeyring(n.dir.Identity(), ring))
	must(nil, link.WriteServers(n.dir.Identity(), []link.ServerAddress{{ID: first.id,
		Address: netip.AddrPortFrom(first.host, 4647).String(), Gossip: gossipAddr(first.host).String()}}))
	if n.role == pki.RoleServer {
		f.admitServer(n, must(x509.MarshalPKIXPublicKey(public)))
	}
}

// admitServer makes a server a member. Only a member gets the CA key, and with it a vote.
func (f *fleet) admitServer(n *fleetNode, publicKey []byte) {
	leader := f.nodes[0].agent.server
	for deadline := time.Now().Add(time.Minute); !leader.Leadership().Self && time.Now().Before(deadline); {
		<-time.After(10 * time.Millisecond)
	}
	created, err := leader.MakeToken(f.t.Context(), "", api.JoinTokenRequest{Role: string(n.role)})
	if err != nil {
		f.t.Fatal(err)
	}
	token, err := link.ParseToken(created.Token)
	if err != nil {
		f.t.Fatal(err)
	}
	hash := sha256.Sum256(token.Secret[:])
	admission := &server.Admission{Node: n.id, Name: n.name, Role: n.role, Token: token.Name(), Hash: hash[:], Key: publicKey}
	if _, err := leader.Admit(f.t.Context(), admission); err != nil {
		f.t.Fatal(err)
	}
}

// start opens the agent as `cluster agent` does, and runs it until stop is called.
func (n *fleetNode) start() {
	t := n.f.t
	t.Helper()
	listeners := map[string]*memconn.Listener{}
	settings := config.Default(false, os.Getenv)
	settings.Name, settings.Bootstrap, settings.Bind, settings.DataDir = n.name, n.id == n.f.nodes[0].id, n.host.String(), string(n.dir)
	settings.Server.Enabled, settings.Client.Enabled = config.RoleOff, config.RoleOff
	if n.role == pki.RoleServer {
		settings.Server.Enabled = config.RoleOn
	}
	settings.ACL.Enabled = config.RoleOff // writes also go through clients
	if n.isClient {
		settings.Client.Enabled = config.RoleOn
	}
	settings.Client.CPUTotalCompute, settings.Client.MemoryTotalMB, settings.Client.DiskTotalMB = 4000, 4000, 100_000
	os.Setenv(envBootID, fmt.Sprint(n.boots))
	defer os.Unsetenv(envBootID)
	drivers, pushed := map[string]driver.Driver{"raw_exec": n}, (*imagedist.Distributor)(nil)
	if n.role == pki.RoleClient { // not on servers, so that all holders of an image can fail
		pushed = &imagedist.Distributor{}
		drivers["docker"] = fleetContainerDriver{n, pushed}
	}
	r, err := openAgent(t.Context(), options{cfg: settings, dir: n.dir, supervisor: noSupervisor{}, simulated: true,
		logger:  slog.New(slog.NewTextHandler(n.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		drivers: drivers, images: pushed,
		gossipTransport: n.f.network.gossip.Open(gossipAddr(n.host)),
		listen: func(network, address string) (net.Listener, error) {
			if at, err := netip.ParseAddrPort(address); err == nil && !at.Addr().IsLoopback() {
				return n.f.network.listen(at)
			}
			listeners[address] = memconn.Listen(address)
			return listeners[address], nil
		},
		dial: func(ctx context.Context, _, address string) (net.Conn, error) {
			return n.f.network.dial(ctx, n.host, address)
		},
	})
	if err != nil {
		t.Fatalf("start %s: %v", n.name, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	client, err := api.New(api.Config{HTTP: listeners["127.0.0.1:4646"].HTTPClient()})
	if err != nil {
		t.Fatal(err)
	}
	n.agent, n.client = r, client
	n.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("run agent of %s: %v", n.name, err)
		}
		client.Close()
		n.agent, n.client, n.stop = nil, nil, nil
	}
}

// Start starts a task and checks the job's task limit. Tasks on recently disturbed nodes do not
// count, because those nodes may not know yet that they must stop them.
func (n *fleetNode) Start(ctx context.Context, task driver.Task, status func(string)) error {
	n.mu.Lock()
	n.fakeDriver.limit[task.JobID] = 1 << 30
	n.mu.Unlock()
	if err := n.fakeDriver.Start(ctx, task, status); err != nil {
		return err
	}
	f := n.f
	f.mu.Lock()
	limit, running, where := f.limit[task.JobID], 0, ""
	for _, other := range f.nodes {
		if count := other.runningTasks(task.JobID); count > 0 && other.isStableLocked(fleetGrace) {
			running += count
			where += fmt.Sprintf(" %s:%d", other.name, count)
		}
	}
	f.mu.Unlock()
	if running > limit {
		f.violation("instances "+task.JobID, "%d tasks of %s run at once on undisturbed nodes, want at most %d:%s", running, task.JobID, limit, where)
	}
	return nil
}

// isStableLocked reports whether the node has been undisturbed for the given time.
func (n *fleetNode) isStableLocked(grace time.Duration) bool {
	return !n.disturbed && time.Since(n.stableSince) > grace
}

func (n *fleetNode) isStable(grace time.Duration) bool {
	n.f.mu.Lock()
	defer n.f.mu.Unlock()
	return n.isStableLocked(grace)
}

// violation reports a violated invariant, once per key.
func (f *fleet) violation(what, format string, args ...any) {
	f.mu.Lock()
	reported := f.reported[what]
	f.reported[what] = true
	f.mu.Unlock()
	if !reported {
		f.t.Errorf("%s: "+format, append([]any{fakeNow()}, args...)...)
	}
}

// fakeNow formats the fake time as the logs do.
func fakeNow() string { return time.Now().UTC().Format("15:04:05.000") }

// logEvent writes an event to the test log and to the logs of all nodes.
func (f *fleet) logEvent(format string, args ...any) {
	for _, n := range f.nodes {
		fmt.Fprintf(n.log, "%s ======== %s\n", fakeNow(), fmt.Sprintf(format, args...))
	}
	f.t.Logf("%s %s", fakeNow(), fmt.Sprintf(format, args...))
}

// disturb marks the start or end of a fault on the nodes.
func (f *fleet) disturb(begin bool, nodes ...*fleetNode) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range nodes {
		n.disturbed = begin
		n.stableSince = time.Now()
	}
}

func (f *fleet) cutLinks(lines ...fleetLink) {
	for _, line := range lines {
		f.cut[line] = true
		f.network.cutLink(line.from, line.to)
	}
}

// heal restores all links except those of dead hosts.
func (f *fleet) heal() {
	clear(f.cut)
	f.healed = time.Now()
	f.applyCuts()
}

// applyCuts restores the links that are neither partitioned nor attached to a dead host.
func (f *fleet) applyCuts() {
	dead := map[netip.Addr]bool{}
	for _, n := range f.nodes {
		dead[n.host] = n.dead
	}
	f.network.heal(func(line fleetLink) bool { return f.cut[line] || dead[line.from] || dead[line.to] })
}

// crash stops an agent without notifying other nodes. With wholeHost, its tasks die too and the
// host stops responding.
func (n *fleetNode) crash(wholeHost bool) {
	f := n.f
	f.disturb(true, n)
	n.dead = true
	f.network.resetHost(n.host, !wholeHost)
	for _, other := range f.nodes {
		if other != n {
			f.network.cutLink(n.host, other.host)
			f.network.cutLink(other.host, n.host)
		}
	}
	n.stop()
	if wholeHost {
		n.boots++
		n.mu.Lock()
		tasks := n.tasks
		n.tasks = map[string]*fakeTask{}
		n.mu.Unlock()
		for _, task := range tasks {
			n.exitTask(task, driver.Exit{Signal: 9})
		}
		return
	}
	n.dead = false
	f.applyCuts()
}

// recoverNode starts a stopped node.
func (n *fleetNode) recoverNode() {
	if n.dead {
		n.dead = false
		n.f.applyCuts()
	}
	n.start()
	n.f.disturb(false, n)
}
