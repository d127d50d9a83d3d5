package server

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// testCluster is a cluster of real servers on real sockets, with fake gossip. Unless it is in
// noGossip, each server sees the running servers and the last records of stopped ones.
type testCluster struct {
	t           testing.TB
	authority   *pki.Authority
	dir         string
	closingAddr string                 // an address that closes every connection
	clockOffset map[byte]time.Duration // clock offsets of servers; set before they start
	version     map[byte]string        // versions that servers announce
	commands    map[byte]int           // newest command kinds that they support; set before they start
	remembered  cluster.Record         // the record that servers have on disk for peers that gossip does not know

	mu       sync.Mutex // guards the fields below
	members  map[cluster.ID]cluster.Member
	changed  chan struct{}
	noGossip map[cluster.ID]bool // servers that receive no gossip
	moved    map[cluster.ID]bool // servers whose addresses are unknown to the others
	noCAKey  map[cluster.ID]bool // servers whose requests for the CA key fail
}

// clusterServer is one server of a testCluster.
type clusterServer struct {
	*testCluster
	*Server
	id    cluster.ID
	log   *logBuffer
	ended chan error // receives the result of Run
	stop  func()
}

func newTestCluster(t testing.TB) *testCluster {
	return &testCluster{t: t, dir: t.TempDir(), closingAddr: closingListener(t), members: map[cluster.ID]cluster.Member{}, changed: make(chan struct{}),
		noGossip: map[cluster.ID]bool{}, moved: map[cluster.ID]bool{}, noCAKey: map[cluster.ID]bool{}}
}

// closingListener returns the address of a listener that closes every connection without a
// response.
func closingListener(t testing.TB) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			conn.Close()
		}
	})
	t.Cleanup(func() {
		listener.Close()
		accepting.Wait()
	})
	return listener.Addr().String()
}

func serverID(n byte) cluster.ID { return cluster.ID{n, 1, 2, 3, 4, 5, 0x46, 7, 0x88} }

// updateGossip changes the gossip state and notifies the servers.
func (c *testCluster) updateGossip(edit func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	edit()
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *testCluster) address(id cluster.ID) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m, ok := c.members[id]
	if c.moved[id] {
		return c.closingAddr, true
	}
	return m.RPC, ok
}

// fakeMembers is one server's view of the fake gossip.
type fakeMembers struct {
	*testCluster
	self cluster.ID
}

func (f fakeMembers) Members() []cluster.Member {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []cluster.Member
	for id, m := range f.members {
		if !f.noGossip[f.self] && (!f.noGossip[id] || id == f.self) {
			all = append(all, m)
		}
	}
	return all
}

func (f fakeMembers) Understands(id cluster.ID) (commands int, version string) {
	for _, m := range f.Members() {
		if m.Node == id && m.Version != "" {
			return m.Commands, m.Version
		}
	}
	return f.remembered.Commands, f.remembered.Version
}

func (f fakeMembers) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

// identity returns the server's identity, which it creates on first use. The first server
// bootstraps the cluster.
func (c *testCluster) identity(n byte) *link.Identity {
	c.t.Helper()
	id, dir := serverID(n), c.serverDir(n)
	subdir := filepath.Join(dir, "identity")
	if link.HasIdentity(subdir) {
		identity, err := link.OpenIdentity(subdir)
		c.must(err)
		return identity
	}
	if n == 1 {
		c.must(Bootstrap(dir, subdir, id, time.Now()))
		identity, err := link.OpenIdentity(subdir)
		c.must(err)
		v := caKeyStore{dir: dir, identity: identity, sealedInState: func() []byte { return nil }}
		c.authority, err = v.open()
		c.must(err)
		return identity
	}
	key, public, err := pki.NewKey()
	c.must(err)
	certificate, err := c.authority.Issue(id, pki.RoleServer, public, time.Now())
	c.must(err)
	c.must(link.WriteIdentity(subdir, c.authority.PEM(), key, certificate))
	identity, err := link.OpenIdentity(subdir)
	c.must(err)
	return identity
}

func (c *testCluster) serverDir(n byte) string { return filepath.Join(c.dir, string('a'+rune(n)-1)) }

func (c *testCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// start opens and runs a server. remembered lists the servers that it knew in a previous run.
func (c *testCluster) start(n byte, remembered ...byte) *clusterServer {
	c.t.Helper()
	return c.startAt(loopback()+":0", n, remembered...)
}

// loopback returns a loopback address unique to this process, where the OS has one. On a shared
// address, any connection could take a port that a server has released.
func loopback() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1"
	}
	pid := os.Getpid()
	return net.IPv4(127, byte(1+pid>>16&0x7f), byte(pid>>8), byte(pid)).String()
}

// startAt is like start, with a given address.
func (c *testCluster) startAt(address string, n byte, remembered ...byte) *clusterServer {
	c.t.Helper()
	listener, err := net.Listen("tcp", address)
	c.must(err)
	identity := c.identity(n)
	s := &clusterServer{testCluster: c, id: identity.ID(), log: new(logBuffer), ended: make(chan error, 1)}
	logger := slog.New(slog.NewTextHandler(s.log, &slog.HandlerOptions{Level: slog.LevelDebug})).With("server", string('a'+rune(n)-1))
	var known []cluster.ID
	for _, n := range remembered {
		known = append(known, serverID(n))
	}
	port := link.NewMux(link.PortConfig{Listener: listener, Identity: identity, Logger: logger,
		MayRaft: func(id cluster.ID) bool { return s.Server.MayRaft(id) }})
	dialer := link.NewDialer(link.DialerConfig{Identity: identity, Address: c.address})
	s.Server, err = Open(Config{Dir: c.serverDir(n), Identity: identity, Bootstrap: n == 1, Raft: port.Raft(), Advertise: listener.Addr().String(),
		Dialer: dialer, Members: fakeMembers{c, s.id}, Remembered: known, Logger: logger})
	if err != nil {
		listener.Close()
		c.t.Fatal(err)
	}
	s.now = func() time.Time { return time.Now().Add(c.clockOffset[n]) }
	c.updateGossip(func() {
		c.members[s.id] = cluster.Member{State: cluster.MemberAlive, Since: time.Now(), Record: cluster.Record{
			Node: s.id, Name: string('a' + rune(n) - 1), RPC: listener.Addr().String(), Server: true, Epoch: s.Epoch(), Version: c.version[n], Commands: c.commands[n]}}
	})
	ctx, cancel := context.WithCancel(context.Background())
	portCtx, stopPort := context.WithCancel(context.Background())
	var parts sync.WaitGroup
	parts.Go(func() { port.Run(portCtx) })
	mux := http.NewServeMux()
	path, progress := s.ProgressHandler()
	mux.Handle(path, progress)
	mux.Handle(s.RelayHandler())
	mux.HandleFunc(api.SelfSeal.Method+" "+api.SelfSeal.Path, s.serveCAKey)
	web := &http.Server{Handler: mux, ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug)}
	web.ConnContext = func(ctx context.Context, conn net.Conn) context.Context { _ = conn.(*tls.Conn); return ctx }
	parts.Go(func() { web.Serve(port.HTTP()) })
	parts.Go(func() {
		err := s.Run(ctx)
		c.updateGossip(func() {
			m := c.members[s.id]
			m.State = cluster.MemberDead
			c.members[s.id] = m
		})
		stopPort()
		web.Close()
		dialer.Close()
		s.ended <- err
	})
	s.stop = sync.OnceFunc(func() { cancel(); parts.Wait() })
	c.t.Cleanup(func() {
		s.stop()
		if c.t.Failed() {
			c.t.Logf("log of %s:\n%s", string('a'+rune(n)-1), s.log)
		}
	})
	return s
}

// eventually waits until the condition holds.
func (c *testCluster) eventually(what string, holds func() bool) {
	c.t.Helper()
	for until := time.Now().Add(time.Minute); !holds(); {
		if time.Now().After(until) {
			c.t.Fatalf("timed out waiting for %s", what)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// recoverFrom recovers the cluster from a server that has lost its peers. It retries, because an
// earlier vote can briefly make the server the leader again.
func (c *testCluster) recoverFrom(s *clusterServer, older bool) (response *api.RecoverResponse) {
	c.t.Helper()
	c.eventually("no leader", func() bool {
		var err error
		if response, err = s.Recover(c.t.Context(), older); err != nil && !strings.Contains(err.Error(), " is the leader, ") {
			c.t.Fatal(err)
		}
		return err == nil
	})
	return response
}

// waitForVoters waits until the servers see n voters.
func (c *testCluster) waitForVoters(n int, servers ...*clusterServer) {
	c.t.Helper()
	for _, s := range servers {
		c.eventually("voters", func() bool { return len(s.Progress().Voters) == n })
	}
}

// writeMeta sets a meta key through whichever server is the leader.
func writeMeta(r *testCluster, key string, servers ...*clusterServer) {
	r.t.Helper()
	r.eventually("a leader that writes", func() bool {
		return slices.ContainsFunc(servers, func(s *clusterServer) bool {
			if !s.Leadership().Self {
				return false
			}
			_, err := s.Apply(context.Background(), &state.SetMeta{At: 1, Key: key, Value: []byte("here")})
			return err == nil
		})
	})
}

func (s *clusterServer) has(key string) bool { return s.Snapshot().Meta(key) != nil }

// waitForRestart waits until Run has returned [ErrRestart].
func (s *clusterServer) waitForRestart() {
	s.t.Helper()
	select {
	case err := <-s.ended:
		if !errors.Is(err, ErrRestart) {
			s.t.Fatalf("server ended with %v, want a restart", err)
		}
	case <-time.After(time.Minute):
		s.t.Fatal("the server did not stop for a restart")
	}
	s.stop()
}

// startThreeServers starts a cluster of three voters.
func startThreeServers(t testing.TB) (r *testCluster, a, b, c *clusterServer) {
	r = newTestCluster(t)
	a = r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b, c = r.start(2), r.start(3)
	r.waitForVoters(3, a, b, c)
	r.eventually("the first server to become leader", func() bool { // on a slow host another server may have become the leader meanwhile
		for _, s := range []*clusterServer{b, c} {
			if s.Leadership().Self {
				_, _ = s.Transfer(a.id)
			}
		}
		return a.Leadership().Self
	})
	return r, a, b, c
}

// Two of three servers are lost, and the cluster is recovered from the third. The two then return
// together with their old copies, which would form a quorum. Neither serves from its copy, and both
// join the new epoch.
func TestQuorumIsRecovered(t *testing.T) {
	t.Parallel()
	r, a, b, c := startThreeServers(t)
	volume := &cluster.Volume{ID: cluster.ID{1}, Namespace: "default", Name: "data", Replication: &cluster.Replication{
		Primary: a.id, Replicas: []cluster.Replica{{NodeID: a.id, State: cluster.ReplicaCurrent}}}}
	r.eventually("a replicated volume", func() bool {
		for _, s := range []*Server{a.Server, b.Server, c.Server} { // only the leader commits it
			_ = s.backups.commitUnaudited(t.Context(), &state.SwapVolumes{Volumes: []*cluster.Volume{volume}})
		}
		return a.Snapshot().HasManagedVolumes()
	})
	writeMeta(r, "before", a, b, c)
	r.eventually("copies", func() bool { return a.has("before") && b.has("before") && c.has("before") })
	b.stop()
	c.stop()
	response := r.recoverFrom(a, false)
	if response.Epoch != 1 {
		t.Fatalf("recovered as epoch %d, want 1", response.Epoch)
	}
	a.waitForRestart()
	a = r.start(1, 2, 3)
	writeMeta(r, "after", a)
	if !a.has("before") || a.Snapshot().Meta(metakey.Epoch) == nil {
		t.Fatal("the recovered state lacks the earlier write or the epoch")
	}
	if got := a.Snapshot().Volume(volume.ID).Replication; got.Epoch != a.Epoch() || got.Has(cluster.ReplicaCurrent) {
		t.Errorf("recovered record = %+v, want an unreported one of the new epoch", got)
	}
	if !a.Snapshot().Numbered(1) {
		t.Error("allocations are not numbered for epoch 1, so short IDs could be reused")
	}
	// They know no address in the new epoch, and gossip has not reached them.
	r.updateGossip(func() { r.moved[a.id], r.noGossip[b.id], r.noGossip[c.id] = true, true, true })
	b, c = r.start(2, 1, 3), r.start(3, 1, 2)
	b.waitForRestart()
	c.waitForRestart()
	if strings.Contains(b.log.String()+c.log.String(), "entering leader state") {
		t.Error("a superseded server became leader")
	}
	b, c = r.start(2, 1, 3), r.start(3, 1, 2)
	for _, s := range []*clusterServer{b, c} {
		if l := s.Leadership(); l.Self || !strings.Contains(l.Refusal, "cluster recover") {
			t.Errorf("superseded server's leadership = %+v, want a refusal that mentions cluster recover", l)
		}
	}
	r.updateGossip(func() { clear(r.noGossip); clear(r.moved) })
	b.waitForRestart()
	c.waitForRestart()
	b, c = r.start(2, 1, 3), r.start(3, 1, 2)
	r.waitForVoters(3, a, b, c)
	r.eventually("the state", func() bool { return b.has("after") && c.has("after") })
	for _, n := range []byte{2, 3} {
		old, _ := filepath.Glob(filepath.Join(r.serverDir(n), oldEpochPrefix+"*", logFileName))
		if len(old) != 1 {
			t.Errorf("old copies of server %d: %q, want 1", n, old)
		}
	}
}

// Two partitioned servers each recover the cluster, and one of the two copies wins.
func TestConcurrentRecoveriesConverge(t *testing.T) {
	t.Parallel()
	r, a, b, c := startThreeServers(t)
	c.stop()
	a.stop()
	r.recoverFrom(b, false)
	b.waitForRestart()
	r.updateGossip(func() { r.noGossip[a.id], r.noGossip[b.id], r.moved[a.id], r.moved[b.id] = true, true, true, true })
	b = r.start(2)
	writeMeta(r, "b", b)
	a = r.start(1)
	r.eventually("a start", func() bool { return a.Progress().Last > 0 })
	_, err := a.Recover(t.Context(), false)
	r.must(err)
	a.waitForRestart()
	a = r.start(1)
	writeMeta(r, "a", a)
	if a.Epoch() == b.Epoch() || cluster.EpochNumber(a.Epoch()) != 1 || cluster.EpochNumber(b.Epoch()) != 1 {
		t.Fatalf("epochs %x and %x, want two different ones with number 1", a.Epoch(), b.Epoch())
	}
	winner, loser, n := a, b, byte(2)
	if b.Epoch() > a.Epoch() {
		winner, loser, n = b, a, 1
	}
	r.updateGossip(func() { clear(r.noGossip); clear(r.moved) })
	loser.waitForRestart() // once or twice: when the winner contacts it, and when gossip arrives
	if loser = r.start(n); loser.Superseded() != 0 {
		loser.waitForRestart()
		loser = r.start(n)
	}
	r.waitForVoters(2, winner, loser)
}

// The test starts a server with a superseded copy while no server of the new epoch is reachable.
func TestSupersededServerRejectsRequests(t *testing.T) {
	t.Parallel()
	r, a, b, c := startThreeServers(t)
	writeMeta(r, "x", a, b, c)
	a.stop()
	b.stop()
	c.recovery.observeEpoch(cluster.NextEpoch(0, 7))
	c.waitForRestart()
	c = r.start(3, 1, 2)
	if !strings.Contains(c.Leadership().Refusal, "epoch 1") {
		t.Errorf("superseded server's leadership = %+v, want a refusal that mentions epoch 1", c.Leadership())
	}
	response, err := c.Recover(t.Context(), false) // recovery is the way out
	r.must(err)
	if response.Epoch != 2 {
		t.Errorf("recovered as epoch %d, want 2", response.Epoch)
	}
	c.waitForRestart()
	c = r.start(3)
	writeMeta(r, "y", c)
}

func TestCheckRecovery(t *testing.T) {
	a, b, c := serverID(1), serverID(2), serverID(3)
	one := cluster.NextEpoch(0, 1)
	for _, test := range []struct {
		name   string
		copies []Progress
		older  bool
		want   string // substring of the error
	}{
		{"alone", []Progress{{Node: a, Last: 10, LogTerm: 2}}, false, ""},
		{"unreachable", []Progress{{Node: b, Last: 10, LogTerm: 2}}, false, "is unreachable"},
		{"empty", []Progress{{Node: a}}, false, "has no copy"},
		{"led", []Progress{{Node: a, Last: 10, LogTerm: 2}, {Node: b, Last: 10, LogTerm: 2, Leader: c}}, false, "is the leader"},
		{"leader of an old epoch", []Progress{{Node: a, Last: 10, LogTerm: 2, Epoch: one, Known: one}, {Node: b, Last: 99, LogTerm: 9, Leader: c}}, false, ""},
		{"same", []Progress{{Node: a, Last: 10, LogTerm: 2}, {Node: b, Last: 10, LogTerm: 2}}, false, ""},
		{"longer there", []Progress{{Node: a, Last: 10, LogTerm: 2}, {Node: b, Last: 11, LogTerm: 2}}, false, "newer copy"},
		{"older on purpose", []Progress{{Node: a, Last: 10, LogTerm: 2}, {Node: b, Last: 11, LogTerm: 2}}, true, ""},
		{"later term there", []Progress{{Node: a, Last: 10, LogTerm: 2}, {Node: b, Last: 9, LogTerm: 3}}, false, "newer copy"},
		{"later epoch here", []Progress{{Node: a, Last: 10, LogTerm: 2, Epoch: one, Known: one}, {Node: b, Last: 99, LogTerm: 3}}, false, ""},
	} {
		err := checkRecovery(test.copies, a, test.older)
		if test.want == "" && err != nil || test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", test.name, err, test.want)
		}
	}
}

// A server without an epoch joins a recovered cluster.
func TestNewServerJoinsRecoveredCluster(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	writeMeta(r, "x", a)
	r.must(a.epochs.scheduleTransition(&epochTransition{Epoch: cluster.NextEpoch(0, 3), Reform: true}))
	a.waitForRestart()
	a = r.start(1)
	b := r.start(2)
	for ; b.Epoch() == 0; b = r.start(2) {
		b.waitForRestart()
	}
	r.waitForVoters(2, a, b)
	r.eventually("the state", func() bool { return b.has("x") })
}

// The bootstrap server moves its copy aside. Despite -bootstrap, it must then become a follower and
// not create a new log.
func TestBootstrapServerDoesNotBootstrapTwice(t *testing.T) {
	t.Parallel()
	r, a, b, c := startThreeServers(t)
	writeMeta(r, "x", a, b, c)
	a.stop()
	c.stop()
	r.recoverFrom(b, true)
	b.waitForRestart()
	b = r.start(2)
	writeMeta(r, "y", b)
	for a = r.start(1); a.Epoch() == 0; a = r.start(1) {
		a.waitForRestart()
	}
	r.waitForVoters(2, a, b)
	r.eventually("the state", func() bool { return a.has("y") })
}

// The leader stops gracefully, and a follower starts an election at its request, without a
// heartbeat timeout. The test is not parallel, as Raft's timeouts run in real time.
func TestLeadershipIsHandedOver(t *testing.T) {
	r, a, b, c := startThreeServers(t)
	logged := map[*clusterServer]int{b: len(b.log.String()), c: len(c.log.String())}
	a.stop()
	handedOver := false
	for _, s := range []*clusterServer{b, c} {
		r.eventually("a leader", func() bool { id := s.Leadership().ID; return id == b.id || id == c.id })
	}
	for s, from := range logged {
		before, _, candidate := strings.Cut(s.log.String()[from:], "entering candidate state")
		handedOver = handedOver || candidate && !strings.Contains(before, "heartbeat timeout reached")
	}
	if !handedOver {
		t.Error("every election followed a heartbeat timeout")
	}
}

// The last server may not leave. A server whose peers are briefly unreachable is not the last one,
// and gets a temporary error.
func TestMayLeaveRejectsLastServer(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	if err := a.MayLeave(); cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), "last server") {
		t.Errorf("the only server: %v, want a \"last server\" rejection", err)
	}
	b := r.start(2)
	r.waitForVoters(2, a, b)
	setState := func(state cluster.MemberState) {
		r.updateGossip(func() {
			m := r.members[b.id]
			m.State = state
			r.members[b.id] = m
		})
	}
	setState(cluster.MemberDead)
	if err := a.MayLeave(); cluster.CodeOf(err) != cluster.CodeUnavailable || strings.Contains(err.Error(), "last server") {
		t.Errorf("with an unresponsive peer: %v, want CodeUnavailable", err)
	}
	setState(cluster.MemberAlive)
	if err := a.MayLeave(); err != nil {
		t.Errorf("with a live peer: %v, want nil", err)
	}
}

// A node that left permanently loses its membership, and is deleted once it runs no allocations.
func TestDepartedNodeIsGarbageCollected(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	gone, remaining := serverID(7), serverID(8)
	for _, id := range []cluster.ID{gone, remaining} {
		r.must(a.Register(t.Context(), newNode(id, "n"+id.Short())))
		_, err := a.Apply(t.Context(), &state.SetMeta{At: 1, Key: metakey.MemberPrefix + id.String(), Value: []byte("{}")})
		r.must(err)
	}
	r.updateGossip(func() {
		r.members[gone] = cluster.Member{State: cluster.MemberLeft, Record: cluster.Record{Node: gone}}
		r.members[remaining] = cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: remaining}}
	})
	r.eventually("its end", func() bool {
		sn := a.Snapshot()
		return sn.Node(gone) == nil && sn.Meta(metakey.MemberPrefix+gone.String()) == nil
	})
	if sn := a.Snapshot(); sn.Node(remaining) == nil || sn.Meta(metakey.MemberPrefix+remaining.String()) == nil {
		t.Error("the remaining node was collected too")
	}
}

func TestCheckRemovePeer(t *testing.T) {
	for _, c := range []struct {
		servers string // in the notation of parsePeers; the first is the leader
		id      byte
		want    string
	}{
		{"VVv", 3, ""},
		{"VVv", 4, "was not found in the Raft configuration"},
		{"VVv", 1, "it is the leader"},
		{"VVv", 2, "it is alive"},
		{"VVvv", 3, ""},
		{"Vvv", 3, "would have no quorum (1 of 2 alive)"},
		{"VVn", 3, ""},
	} {
		err := checkRemovePeer(parsePeers(c.servers), shortID(c.id), shortID(1))
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s, remove %d: %v, want %q", c.servers, c.id, err, c.want)
		}
	}
}

func shortID(n byte) cluster.ID { return cluster.ID{n} }

// The test starts from a half-finished move.
func TestMoveStateAsideIsResumable(t *testing.T) {
	dir := t.TempDir()
	purpose := &epochTransition{Epoch: 1 << 32, Aside: oldEpochPrefix + "0-now"}
	for _, name := range []string{logFileName, raftstore.SnapshotDir, oldEpochPrefix + "0-before", oldEpochPrefix + "0-now", "other"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Rename(filepath.Join(dir, raftstore.SnapshotDir), filepath.Join(dir, purpose.Aside, raftstore.SnapshotDir)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := moveStateAside(dir, purpose); err != nil {
			t.Fatal(err)
		}
	}
	left, _ := filepath.Glob(filepath.Join(dir, "*"))
	kept, _ := filepath.Glob(filepath.Join(dir, purpose.Aside, "*"))
	if len(left) != 2 || len(kept) != 2 {
		t.Errorf("left %q, kept %q; want 2 entries each", left, kept)
	}
}

// Servers of different epochs both fail the handshake, and the older one learns the newer epoch.
func TestHandshakeRejectsDifferentEpoch(t *testing.T) {
	for _, c := range []struct{ local, remote uint64 }{{0, 0}, {1 << 32, 1 << 32}, {0, 1 << 32}, {2 << 32, 1 << 32}, {1<<32 | 1, 1<<32 | 2}} {
		one := &epochStore{dir: t.TempDir(), changed: make(chan struct{}, 1), file: epochFile{Epoch: c.local}}
		two := &epochStore{dir: t.TempDir(), changed: make(chan struct{}, 1), file: epochFile{Epoch: c.remote}}
		localConn, peer := net.Pipe()
		answers := make(chan error, 1)
		go func() { answers <- two.handshake(peer) }()
		// A pipe has no buffer, so two simultaneous writers would deadlock.
		err := one.handshake(bufferedConn{localConn})
		if other := <-answers; (err == nil) != (c.local == c.remote) || (other == nil) != (err == nil) {
			t.Errorf("handshake of %x with %x: %v, %v; want success only for equal epochs", c.local, c.remote, err, other)
		}
		if older := min(c.local, c.remote); older != max(c.local, c.remote) {
			loser := one
			if c.remote == older {
				loser = two
			}
			if !loser.current().isSuperseded() {
				t.Errorf("handshake of %x with %x: the older epoch is not marked superseded", c.local, c.remote)
			}
		}
		localConn.Close()
		peer.Close()
	}
}

// bufferedConn writes without waiting for the reader.
type bufferedConn struct{ net.Conn }

func (b bufferedConn) Write(p []byte) (int, error) {
	text := slices.Clone(p)
	go func() { b.Conn.Write(text) }()
	return len(p), nil
}
