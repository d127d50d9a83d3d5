package web

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joinport"
	"github.com/cluster/cluster/server/web/internal/ratelimit"
)

// testCluster is a cluster of real servers with Raft logs and sockets. Its member list replaces
// gossip.
type testCluster struct {
	t       testing.TB
	mu      sync.Mutex // guards members and changed
	members []cluster.Member
	changed chan struct{}
}

func newTestCluster(t testing.TB) *testCluster {
	return &testCluster{t: t, changed: make(chan struct{})}
}

func (c *testCluster) Members() []cluster.Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.members
}

func (c *testCluster) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

func (c *testCluster) Understands(cluster.ID) (int, string) { return 0, "" }

func (c *testCluster) add(m cluster.Member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members = append(slices.DeleteFunc(slices.Clone(c.members), func(old cluster.Member) bool { return old.Node == m.Node }), m)
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *testCluster) address(id cluster.ID) (string, bool) {
	for _, m := range c.Members() {
		if m.Node == id {
			return m.RPC, true
		}
	}
	return "", false
}

// testServer is one server of a testCluster.
type testServer struct {
	*server.Server
	t        testing.TB
	identity *link.Identity
	address  string
	log      *logBuffer
	port     *JoinPort
	client   *api.Client // for local users
	apiURL   string
	stop     func() error
}

// logBuffer collects a server's log.
type logBuffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// closingAddress returns the address of a listener that closes every connection without a response.
func closingAddress(t testing.TB) string {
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

func newID(t testing.TB) cluster.ID {
	t.Helper()
	return cluster.IDFrom(randomSeed(), 0)
}

// bootstrap starts the first server.
func (c *testCluster) bootstrap() *testServer {
	c.t.Helper()
	dir := c.t.TempDir()
	within := filepath.Join(dir, "identity")
	if err := server.Bootstrap(dir, within, newID(c.t), time.Now()); err != nil {
		c.t.Fatal(err)
	}
	who, err := link.OpenIdentity(within)
	if err != nil {
		c.t.Fatal(err)
	}
	h := c.startServer(dir, who, true)
	h.eventually("a leader", func() bool { return h.Leadership().Self })
	return h
}

// startServer runs a server on the directory until the test ends.
func (c *testCluster) startServer(dir string, who *link.Identity, bootstrap bool) *testServer {
	c.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	h := &testServer{t: c.t, identity: who, address: listener.Addr().String(), log: new(logBuffer)}
	logger := slog.New(slog.NewTextHandler(h.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	mux := link.NewMux(link.PortConfig{Listener: listener, Identity: who, Logger: logger,
		MayRaft: func(id cluster.ID) bool { return h.Server.MayRaft(id) }, Removed: func(id cluster.ID) bool { return h.Server.Removed(id) }})
	dialer := link.NewDialer(link.DialerConfig{Identity: who, Address: c.address})
	h.Server, err = server.Open(server.Config{Dir: dir, Identity: who, Name: "n" + who.ID().Short(), Bootstrap: bootstrap, Raft: mux.Raft(), Dialer: dialer,
		Advertise: h.address, Members: c, Logger: logger})
	if err != nil {
		listener.Close()
		c.t.Fatal(err)
	}
	handler := NewHandler(Config{Core: h.Server, Keeper: h.Server, Logger: logger, Reach: func(id cluster.ID) (ForwardFunc, error) {
		return func(w http.ResponseWriter, r *http.Request) error { return dialer.Forward(id, w, r) }, nil
	}})
	h.port = NewJoinPort(JoinPortConfig{Listener: mux.Join(), Identity: who, API: handler, Logger: logger})
	apiListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	h.apiURL = "http://" + apiListener.Addr().String()
	if h.client, err = api.New(api.Config{Address: h.apiURL}); err != nil {
		c.t.Fatal(err)
	}
	c.add(cluster.Member{Record: cluster.Record{Node: who.ID(), Name: "n" + who.ID().Short(), RPC: h.address, Server: true}, State: cluster.MemberAlive})
	h.run(mux, dialer, apiListener, handler)
	return h
}

func (s *testServer) run(mux *link.Mux, dialer *link.Dialer, apiListener net.Listener, handler http.Handler) {
	ctx, cancel := context.WithCancel(context.Background())
	wired, cut := context.WithCancel(context.Background())
	var web, all sync.WaitGroup
	var failed atomic.Pointer[error]
	fail := func(err error) {
		if err != nil {
			failed.Store(&err)
		}
	}
	inner := http.NewServeMux()
	path, progress := s.ProgressHandler()
	inner.Handle(path, progress)
	inner.Handle("/", handler)
	for listener, handler := range map[net.Listener]http.Handler{mux.HTTP(): inner, apiListener: handler} {
		s := HTTPServer(ctx, handler, slog.New(slog.DiscardHandler))
		web.Go(func() { s.Serve(listener) })
		context.AfterFunc(ctx, func() { s.Close() })
	}
	all.Go(func() { fail(s.port.Run(ctx)) })
	all.Go(func() { fail(s.Run(ctx)); cut() })
	all.Go(func() { fail(mux.Run(wired)) })
	s.stop = sync.OnceValue(func() error {
		cancel()
		all.Wait()
		web.Wait()
		dialer.Close()
		s.client.Close()
		if err := failed.Load(); err != nil {
			return *err
		}
		return nil
	})
	s.t.Cleanup(func() {
		if err := s.stop(); err != nil {
			s.t.Errorf("run server: %v", err)
		}
		if s.t.Failed() {
			s.t.Logf("the server's log:\n%s", s.log)
		}
	})
}

func (s *testServer) eventually(what string, want func() bool) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for !want() {
		if ctx.Err() != nil {
			s.t.Fatalf("timed out waiting for %s", what)
		}
		waitCtx, cancelWait := context.WithTimeout(ctx, 20*time.Millisecond)
		s.Store().Wait(waitCtx, s.Snapshot().Index(), state.TableKey(state.Meta))
		cancelWait()
	}
}

func (s *testServer) token(r api.JoinTokenRequest) link.Token {
	s.t.Helper()
	made, err := s.client.MakeJoinToken(context.Background(), r)
	if err != nil {
		s.t.Fatal(err)
	}
	token, err := link.ParseToken(made.Token)
	if err != nil {
		s.t.Fatal(err)
	}
	return token
}

// join joins a new node with the token.
func join(t testing.TB, token link.Token, edit func(*link.JoinConfig)) (*link.Identity, error) {
	t.Helper()
	c := link.JoinConfig{Token: token, Node: newID(t), Name: "new", Role: token.Role, Dir: filepath.Join(t.TempDir(), "identity"), Logger: slog.New(slog.DiscardHandler)}
	if edit != nil {
		edit(&c)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return link.Join(ctx, c)
}

func TestJoinedServersIssueCertsAfterFirstStops(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	first := c.bootstrap()
	token := first.token(api.JoinTokenRequest{Role: "server"})
	testServers := []*testServer{first}
	for range 2 {
		dir := t.TempDir()
		who, err := join(t, token, func(j *link.JoinConfig) { j.Dir = filepath.Join(dir, "identity") })
		if err != nil {
			t.Fatal(err)
		}
		if who.Cluster() != first.identity.Cluster() || who.Role() != pki.RoleServer {
			t.Errorf("joined cluster %v as %s, want %v as a server", who.Cluster(), who.Role(), first.identity.Cluster())
		}
		testServers = append(testServers, c.startServer(dir, who, false))
	}
	for _, h := range testServers { // a voter has the CA key
		h.eventually("three voters", func() bool { return len(h.Leadership().Peers) == 3 && voters(h) == 3 })
	}
	servers, err := link.ReadServers(testServers[2].identity.Dir())
	if err != nil || len(servers) != 2 && len(servers) != 1 || servers[0].Address == "" {
		t.Errorf("cached servers = %+v, %v; want 1 or 2 with an address", servers, err)
	}
	last := testServers[1].token(api.JoinTokenRequest{Role: "client"}) // forwarded to the leader
	m := c.Members()[0]
	m.State = cluster.MemberDead
	c.add(m)
	if err := first.stop(); err != nil {
		t.Fatal(err)
	}
	who, err := join(t, last, nil) // the first address is dead
	if err != nil {
		t.Fatal(err)
	}
	if who.Role() != pki.RoleClient {
		t.Errorf("joined as %s, want client", who.Role())
	}
}

// canIssue reports whether the server has the CA key.
func (s *testServer) canIssue() bool {
	key, err := s.identity.PublicDER()
	if err == nil {
		_, err = s.Certify(context.Background(), s.identity.ID(), &api.SelfRenewRequest{Key: key})
	}
	return err == nil
}

func voters(h *testServer) int { return len(h.Progress().Voters) }

// badJoin is a failing join and its expected error.
type badJoin struct {
	name  string
	token link.Token
	edit  func(*link.JoinConfig)
	code  cluster.Code
	want  string
}

func TestInvalidJoinTokensAreRejected(t *testing.T) {
	t.Parallel()
	first, foreign := newTestCluster(t).bootstrap(), newTestCluster(t).bootstrap()
	ctx := context.Background()
	server := first.token(api.JoinTokenRequest{Role: "server"})
	first.token(api.JoinTokenRequest{Role: "client"}) // one of the three to be rotated
	once := first.token(api.JoinTokenRequest{Role: "client", Uses: 1})
	if _, err := join(t, once, nil); err != nil {
		t.Fatal(err)
	}
	expired := first.token(api.JoinTokenRequest{Role: "client"})
	first.expireToken(expired)
	rotated := first.token(api.JoinTokenRequest{Role: "client"})
	if made, err := first.client.MakeJoinToken(ctx, api.JoinTokenRequest{Role: "client", Rotate: true}); err != nil || made.Rotated != 3 {
		t.Errorf("rotated %+v, %v; want 3 rotated tokens", made, err)
	}
	client := first.token(api.JoinTokenRequest{Role: "client"})
	forged := client
	forged.Secret[0]++
	unknown := client
	unknown.ID[0]++
	moved := client
	moved.Addresses = []string{foreign.address}
	lying := client
	lying.Role = pki.RoleServer
	copied, err := join(t, client, nil)
	if err != nil {
		t.Fatal(err)
	}
	again := ": create a new one on a server with `cluster join-token client`"
	for _, test := range []badJoin{
		{"wrong secret", forged, nil, cluster.CodeForbidden, "join cluster: the token's secret is wrong" + again},
		{"unknown", unknown, nil, cluster.CodeForbidden, "join cluster: the token is unknown to this cluster, or expired long ago" + again},
		{"used up", once, nil, cluster.CodeForbidden, "join cluster: the token was revoked at TIME" + again},
		{"rotated", rotated, nil, cluster.CodeForbidden, "join cluster: the token was revoked at TIME" + again},
		{"foreign", moved, nil, cluster.CodeRejected, "join cluster: " + foreign.address + ": that server belongs to a different cluster: the token's cluster is no longer " +
			"at that address, or was replaced by another: create a new token on the current cluster"},
		{"client token for a server", client, func(c *link.JoinConfig) { c.Role = pki.RoleServer }, cluster.CodeInvalid,
			"join cluster: the token is for a client, but this node is configured as a server: use one from `cluster join-token server`, or disable the server with `server { enabled = false }`"},
		{"server token for a client", server, func(c *link.JoinConfig) { c.Role = pki.RoleClient }, cluster.CodeInvalid,
			"join cluster: the token is for a server, but this node is configured as a client: use one from `cluster join-token client`"},
		{"role altered", lying, nil, cluster.CodeForbidden, "join cluster: the token is for role client, but this node is joining as a server: create a new one on a server with `cluster join-token server`"},
		{"ID claimed twice", client, func(c *link.JoinConfig) { c.Node = copied.ID() }, cluster.CodeConflict, "join cluster: node ID " + copied.ID().String() +
			" is already in use: node \"new\" joined with it at TIME, with a different key: if this data directory was copied from that node, run `cluster node repair -new-node`; " +
			"if that node is permanently gone, or is this one and has lost its key, run `cluster operator member remove " + copied.ID().String() + "` on a server first"},
		{"no name", client, func(c *link.JoinConfig) { c.Name = "" }, cluster.CodeInvalid,
			"join cluster: join: a node name must be 1 to 128 bytes without control characters: choose another with -name"},
	} {
		_, err := join(t, test.token, test.edit)
		if err == nil {
			t.Errorf("%s: the join succeeded", test.name)
			continue
		}
		if got := withoutTimes(err.Error()); got != test.want || cluster.CodeOf(err) != test.code {
			t.Errorf("%s: %q: %s\nwant %q: %s", test.name, cluster.CodeOf(err), got, test.code, test.want)
		}
		first.port.server.Limiter.RecordSuccess(ratelimit.HostKey(netip.MustParseAddrPort(first.address).Addr()))
	}
	if n := first.rejectedJoins(); n < 6 || strings.Count(first.log.String(), "rejected a join") != 1 {
		t.Errorf("%d rejected joins, want at least 6, logged once:\n%s", n, first.log)
	}
	if strings.Contains(first.log.String(), fmt.Sprintf("%x", client.Secret)) {
		t.Error("the log has a secret")
	}
}

func TestExpiredAndExhaustedJoinTokens(t *testing.T) {
	t.Parallel()
	first := newTestCluster(t).bootstrap()
	once := first.token(api.JoinTokenRequest{Role: "client", Uses: 1})
	if _, err := join(t, once, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := join(t, once, nil); err == nil || err.Error() != "join cluster: the token has reached its use limit: create a new one on a server with `cluster join-token client`" {
		t.Errorf("exhausted token: %v, want the use limit error", err)
	}
	old := first.token(api.JoinTokenRequest{Role: "server"})
	first.expireToken(old)
	if _, err := join(t, old, nil); err == nil || withoutTimes(err.Error()) != "join cluster: the token expired at TIME: create a new one on a server with `cluster join-token server`" {
		t.Errorf("expired token: %v, want the expiry error", err)
	}
	for _, r := range []api.JoinTokenRequest{{Role: "king"}, {Role: "all"}, {Role: "client", TTL: time.Millisecond}, {Role: "client", Uses: -1}} {
		if _, err := first.client.MakeJoinToken(context.Background(), r); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("%+v: %v, want CodeInvalid", r, err)
		}
	}
}

// expireToken makes a token expire now.
func (s *testServer) expireToken(token link.Token) {
	s.t.Helper()
	key := joinTokenKeyPrefix + token.Name()
	text, record := s.Snapshot().Meta(key), map[string]json.RawMessage{}
	if err := json.Unmarshal(text, &record); err != nil || record["Expires"] == nil {
		s.t.Fatalf("token %s in the state: %s, %v; want an expiry", token.Name(), text, err)
	}
	record["Expires"] = json.RawMessage(strconv.FormatInt(time.Now().UnixNano(), 10))
	next, _ := json.Marshal(record)
	if _, err := s.Apply(context.Background(), &state.SwapMeta{Swaps: []state.MetaSwap{{Key: key, Old: text, New: next}}}); err != nil {
		s.t.Fatal(err)
	}
}

// joinTokenKeyPrefix prefixes the state keys of join tokens.
const joinTokenKeyPrefix = "join-token/"

func TestSingleUseTokenAdmitsOneNode(t *testing.T) {
	t.Parallel()
	first := newTestCluster(t).bootstrap()
	once := first.token(api.JoinTokenRequest{Role: "client", Uses: 1})
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() {
			_, err := join(t, once, nil)
			errs <- err
		}()
	}
	in := 0
	for range cap(errs) {
		if err := <-errs; err == nil {
			in++
		} else if !strings.Contains(err.Error(), "reached its use limit") && !strings.Contains(err.Error(), "too many join requests") {
			t.Error(err)
		}
	}
	if in != 1 {
		t.Errorf("%d nodes joined, want 1", in)
	}
}

func TestJoinRetriesAfterLostResponse(t *testing.T) {
	t.Parallel()
	first := newTestCluster(t).bootstrap()
	once := first.token(api.JoinTokenRequest{Role: "client", Uses: 1})
	dir, id := filepath.Join(t.TempDir(), "identity"), newID(t)
	cuts := 0
	edit := func(c *link.JoinConfig) {
		c.Dir, c.Node = dir, id
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			if cuts++; err == nil && cuts == 1 {
				return lossyConn{conn, func() bool { return first.isMember(id) }}, nil
			}
			return conn, err
		}
	}
	who, err := join(t, once, edit)
	if err != nil || who.ID() != id || cuts < 2 {
		t.Fatalf("after %d dials joined as %v, %v; want %v after at least 2", cuts, who, err, id)
	}
	ring, err := link.ReadKeyring(dir)
	if err != nil || !ring.Valid() {
		t.Errorf("keyring = %+v, %v; want it valid", ring, err)
	}
}

func (s *testServer) isMember(id cluster.ID) bool {
	members, err := server.ListTrusted(s.Snapshot())
	return err == nil && slices.ContainsFunc(members, func(m api.Trusted) bool { return m.ID == id })
}

// lossyConn loses the response: reads fail once cut returns true.
type lossyConn struct {
	net.Conn
	cut func() bool
}

func (c lossyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.cut() {
		return 0, errors.New("cut off")
	}
	return n, err
}

func TestClustersWithReusedAddressesNeverMix(t *testing.T) {
	t.Parallel()
	a, b := newTestCluster(t).bootstrap(), newTestCluster(t).bootstrap()
	token := a.token(api.JoinTokenRequest{Role: "server"})
	token.Addresses = []string{b.address, a.address} // the first address used to be a's
	who, err := join(t, token, nil)
	if err != nil || who.Cluster() != a.identity.Cluster() {
		t.Fatalf("joined %v, %v; want cluster a", who, err)
	}
	members, _, err := b.client.TrustedNodes(context.Background(), api.Query{})
	if err != nil || len(members) != 1 {
		t.Errorf("the other cluster has the members %+v, %v; want 1", members, err)
	}
	// A member of a dials an address that now belongs to b.
	dialer := link.NewDialer(link.DialerConfig{Identity: who, Address: func(cluster.ID) (string, bool) { return b.address, true }})
	if conn, err := dialer.DialAddress(t.Context(), b.address, link.ProtocolHTTP1); err == nil {
		conn.Close()
		t.Error("a node connected to the other cluster")
	}
	renewal := link.Renewal{Identity: who, Addresses: func() []string { return []string{b.address} }, Logger: slog.New(slog.DiscardHandler)}
	if err := renewal.RenewIfDue(t.Context(), time.Now().Add(pki.LeafLifetime)); err == nil || !strings.Contains(err.Error(), "that server belongs to a different cluster") {
		t.Errorf("renewal at another cluster: %v, want a \"different cluster\" error", err)
	}
}

func TestExpiredCertificateRenewsByKey(t *testing.T) {
	t.Parallel()
	first := newTestCluster(t).bootstrap()
	client := first.token(api.JoinTokenRequest{Role: "client"})
	who, err := join(t, client, nil)
	if err != nil {
		t.Fatal(err)
	}
	authority := first.authority()
	old, err := authority.Issue(who.ID(), pki.RoleClient, who.Public(), time.Now().Add(-3*pki.LeafLifetime))
	if err != nil {
		t.Fatal(err)
	}
	if err := who.Install(old); err != nil {
		t.Fatal(err)
	}
	unreachable := closingAddress(t)
	renewal := link.Renewal{Identity: who, Addresses: func() []string { return []string{unreachable, first.address} }, Logger: slog.New(slog.DiscardHandler),
		Ask: func(context.Context, []byte) ([]byte, error) { return nil, errors.New("certificate expired") }}
	if err := renewal.RenewIfDue(t.Context(), time.Now()); err != nil || time.Until(who.Leaf().NotAfter) < pki.LeafLifetime-time.Hour {
		t.Fatalf("valid until %v: %v, want a full lifetime", who.Leaf().NotAfter, err)
	}
	// Renew through the node's own route, over a member connection.
	self, requested := first.asNode(who)
	key, err := who.PublicDER()
	if err != nil {
		t.Fatal(err)
	}
	if certificate, err := self.RenewSelf(t.Context(), who.ID(), key); err != nil || who.Install(certificate) != nil {
		t.Errorf("renew over the node's own route: %v", err)
	}
	if _, err := self.RenewSelf(t.Context(), first.identity.ID(), key); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("renewing another node's certificate: %v, want CodeForbidden", err)
	}
	_, other, _ := pki.NewKey()
	strange, err := authority.Issue(who.ID(), pki.RoleClient, other, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := pki.ParseCertificate(strange)
	if _, err := self.RenewSelf(t.Context(), who.ID(), leaf.RawSubjectPublicKeyInfo); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("renewing with another key: %v, want CodeForbidden", err)
	}
	for what, err := range map[string]error{
		"created a token":     errorOf(self.MakeJoinToken(t.Context(), api.JoinTokenRequest{Role: "server"})),
		"removed a member":    self.RemoveTrusted(t.Context(), first.identity.ID()),
		"rotated the keyring": errorOf(self.RotateKeyring(t.Context())),
		"read the CA key":     self.SealFor(t.Context(), who.ID(), make([]byte, 32)),
		"admitted a node":     errorOf(self.Put(t.Context(), api.NodeAdmit.Path, api.Query{}, server.Admission{}, nil)),
	} {
		if cluster.CodeOf(err) != cluster.CodeForbidden {
			t.Errorf("a client %s: %v, want CodeForbidden", what, err)
		}
	}
	if err := first.client.RemoveTrusted(t.Context(), who.ID()); err != nil {
		t.Fatal(err)
	}
	_, _, reads := self.OwnKeyring(t.Context(), who.ID(), 0, api.Query{})
	_, beats := first.Heartbeat(t.Context(), who.ID())
	if cluster.CodeOf(reads) != cluster.CodeForbidden || cluster.CodeOf(beats) != cluster.CodeForbidden {
		t.Errorf("removed node on an old connection: keyring %v, heartbeat %v; want CodeForbidden", reads, beats)
	}
	want := "node " + who.ID().String() + " was removed from the cluster: to rejoin, stop its agent and run `cluster node repair -join TOKEN` on it"
	if err := renewal.RenewIfDue(t.Context(), time.Now().Add(pki.LeafLifetime)); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("renewal by a removed node: %v, want %q", err, want)
	}
	conn, err := requested.DialAddress(t.Context(), first.address, link.ProtocolHTTP1)
	if err == nil { // the server closes after the handshake
		conn.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err = conn.Read(make([]byte, 1)); err == nil || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("read by a removed node: %v, want a closed connection", err)
		}
		conn.Close()
	}
	if again, err := join(t, client, func(c *link.JoinConfig) { c.Node = who.ID() }); err != nil || first.Removed(again.ID()) {
		t.Errorf("a removed node cannot rejoin with a token: %v", err)
	}
}

// TestNodesMissingFromBackupStayMembers covers nodes that joined after the restored backup was
// made.
func TestNodesMissingFromBackupStayMembers(t *testing.T) {
	t.Parallel()
	first := newTestCluster(t).bootstrap()
	client := first.token(api.JoinTokenRequest{Role: "client"})
	for _, c := range []struct{ registers, wentOn, removed, old bool }{{registers: true}, {registers: true, wentOn: true}, {wentOn: true}, {registers: true, wentOn: true, removed: true}, {registers: true, wentOn: true, old: true}} {
		who, err := join(t, client, nil)
		if err != nil {
			t.Fatal(err)
		}
		registers := c.registers && c.wentOn && !c.removed && !c.old
		if c.old { // a copy of a node that left long ago
			old, err := first.authority().Issue(who.ID(), pki.RoleClient, who.Public(), time.Now().Add(-2*pki.LeafLifetime))
			if err = errors.Join(err, who.Install(old)); err != nil {
				t.Fatal(err)
			}
		}
		if c.wentOn { // the cluster was restored from a backup
			if _, err := first.Apply(t.Context(), &state.SetMeta{At: 1, Key: "began", Value: fmt.Appendf(nil, `{"Epoch": 1, "At": %d}`, time.Now().UnixNano())}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := first.Apply(t.Context(), &state.SetMeta{At: 1, Key: "member/" + who.ID().String()}); err != nil { // as in the backup
			t.Fatal(err)
		}
		if err := first.RemoveMember(t.Context(), "", who.ID()); !c.wentOn && cluster.CodeOf(err) != cluster.CodeNotFound {
			t.Errorf("removing an unknown node: %v, want CodeNotFound", err)
		} else if c.wentOn && !c.removed {
			if _, err := first.Apply(t.Context(), &state.SetMeta{At: 1, Key: server.MetaRemoved}); err != nil {
				t.Fatal(err)
			}
		}
		if c.registers {
			// The leader deletes a removed node as soon as it is stored, which can be before Register returns.
			err := first.Register(t.Context(), newNode(who.ID(), "late"))
			if err != nil && !(c.removed && cluster.CodeOf(err) == cluster.CodeNotFound) {
				t.Fatal(err)
			}
		}
		self, _ := first.asNode(who)
		renewal := link.Renewal{Identity: who, Addresses: func() []string { return []string{first.address} }, Logger: slog.New(slog.DiscardHandler),
			Ask: func(ctx context.Context, key []byte) ([]byte, error) { return self.RenewSelf(ctx, who.ID(), key) }}
		err = renewal.RenewIfDue(t.Context(), time.Now().Add(pki.LeafLifetime))
		if (err == nil) != registers {
			t.Errorf("%+v: renewal = %v, want success = %v", c, err, registers)
		}
		trusted, _, err := first.client.TrustedNodes(t.Context(), api.Query{})
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(trusted, func(m api.Trusted) bool { return m.ID == who.ID() })
		if (i >= 0) != registers || i >= 0 && (trusted[i].Role != "client" || trusted[i].Name != "late") {
			t.Errorf("%+v: index %d in %+v, want the client listed = %v", c, i, trusted, registers)
		}
	}
}

func TestServerMissingFromBackupGetsCAKey(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	first, dir := c.bootstrap(), t.TempDir()
	who, err := join(t, first.token(api.JoinTokenRequest{Role: "server"}), func(j *link.JoinConfig) { j.Dir = filepath.Join(dir, "identity") })
	if err != nil {
		t.Fatal(err)
	}
	for key, value := range map[string][]byte{"member/" + who.ID().String(): nil, "began": fmt.Appendf(nil, `{"Epoch": 1, "At": %d}`, time.Now().UnixNano())} {
		if _, err := first.Apply(t.Context(), &state.SetMeta{At: 1, Key: key, Value: value}); err != nil {
			t.Fatal(err)
		}
	}
	second := c.startServer(dir, who, false)
	second.eventually("the CA key", second.canIssue)
}

// authority loads the CA from the directory of the server that bootstrapped the cluster.
func (s *testServer) authority() *pki.Authority {
	s.t.Helper()
	dir := filepath.Dir(s.identity.Dir())
	sealed, err := os.ReadFile(filepath.Join(dir, "ca.sealed"))
	if err != nil {
		s.t.Fatal(err)
	}
	seal, err := os.ReadFile(filepath.Join(dir, "seal.key"))
	if err != nil {
		s.t.Fatal(err)
	}
	authority, err := pki.Unseal(pki.PEM(s.identity.Authority()), sealed, seal)
	if err != nil {
		s.t.Fatal(err)
	}
	return authority
}

// asNode returns a client that calls this server with a node's certificate.
func (s *testServer) asNode(who *link.Identity) (*api.Client, *link.Dialer) {
	s.t.Helper()
	dialer := link.NewDialer(link.DialerConfig{Identity: who, Address: func(cluster.ID) (string, bool) { return s.address, true }})
	client, err := api.New(api.Config{Address: link.URL(s.identity.ID()), HTTP: &http.Client{Transport: dialer.Transport()}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { client.Close(); dialer.Close() })
	return client, dialer
}

func errorOf[T any](_ T, err error) error { return err }

func TestForgedCertificatesAreNotRenewed(t *testing.T) {
	t.Parallel()
	first, foreign := newTestCluster(t).bootstrap(), newTestCluster(t).bootstrap()
	who, err := join(t, foreign.token(api.JoinTokenRequest{Role: "client"}), nil)
	if err != nil {
		t.Fatal(err)
	}
	// The node accepts the first cluster's server, but presents a foreign certificate.
	text, err := json.Marshal(struct{}{})
	if err != nil {
		t.Fatal(err)
	}
	config := who.TLS(link.ProtocolJoin)
	config.VerifyConnection = nil
	conn, err := tls.Dial("tcp", first.address, config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	request, _ := http.NewRequest(http.MethodPost, "https://cluster"+link.PathRenew, bytes.NewReader(text))
	request.Write(conn)
	response, _ := io.ReadAll(conn)
	if !bytes.Contains(response, []byte("403")) || !bytes.Contains(response, []byte("not issued by this cluster")) {
		t.Errorf("response = %s, want 403 \"not issued by this cluster\"", response)
	}
}

func TestGossipKeyRotationHasNoGap(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	first := c.bootstrap()
	ctx, cancel := context.WithCancel(t.Context())
	var nodes sync.WaitGroup
	defer nodes.Wait()
	defer cancel()
	token := first.token(api.JoinTokenRequest{Role: "client"})
	var mu sync.Mutex
	seen := map[cluster.ID][]cluster.Keyring{}
	keep := func(who *link.Identity, ask *api.Client) {
		nodes.Go(func() {
			link.KeepKeyring(ctx, link.KeyringConfig{Dir: who.Dir(), Logger: slog.New(slog.DiscardHandler),
				Ask: func(ctx context.Context, index, held uint64) (link.KeyringUpdate, error) {
					out, meta, err := ask.OwnKeyring(ctx, who.ID(), held, api.Query{Index: index})
					if err != nil {
						return link.KeyringUpdate{}, err
					}
					return link.KeyringUpdate{Keyring: out.Keyring, Removed: out.Removed, Index: meta.Index}, nil
				},
				Install: func(ring cluster.Keyring) error {
					mu.Lock()
					defer mu.Unlock()
					seen[who.ID()] = append(seen[who.ID()], ring)
					return nil
				}})
		})
	}
	for range 2 {
		who, err := join(t, token, nil)
		if err != nil {
			t.Fatal(err)
		}
		ask, _ := first.asNode(who)
		c.add(cluster.Member{Record: cluster.Record{Node: who.ID()}, State: cluster.MemberAlive})
		keep(who, ask)
	}
	dead := cluster.Member{Record: cluster.Record{Node: newID(t)}, State: cluster.MemberDead}
	c.add(dead)
	before, err := first.client.Keyring(t.Context())
	if err != nil || len(before.Keys) != 1 || before.Rotating {
		t.Fatalf("keyring %+v, %v; want 1 key, not rotating", before, err)
	}
	if _, err := first.client.RotateKeyring(t.Context()); err != nil {
		t.Fatal(err)
	}
	// The first server has not confirmed the new keyring, so the rotation waits.
	if _, err := first.client.RotateKeyring(t.Context()); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("a second rotation: %v, want CodeRejected", err)
	}
	first.eventually("a rotation that waits only for the first server", func() bool {
		view, err := first.client.Keyring(t.Context())
		return err == nil && slices.Equal(view.Waiting, []cluster.ID{first.identity.ID()})
	})
	ask, _ := first.asNode(first.identity)
	keep(first.identity, ask)
	first.eventually("the end of the rotation", func() bool {
		view, err := first.client.Keyring(t.Context())
		return err == nil && !view.Rotating && view.Version == before.Version+3 && view.Keys[0] != before.Keys[0]
	})
	first.eventually("the final keyring on all nodes", func() bool {
		mu.Lock()
		defer mu.Unlock()
		for _, rings := range seen {
			if len(rings) < 3 {
				return false
			}
		}
		return len(seen) == 3
	})
}

// TestJoinConnectionsAreLimitedPerHost checks that a host with many idle connections blocks only
// itself, temporarily.
func TestJoinConnectionsAreLimitedPerHost(t *testing.T) {
	// Not parallel: the server closes idle connections after its read timeout, and all of them must be
	// open at once. Other tests that generate keys would slow down the handshakes.
	first := newTestCluster(t).bootstrap()
	key, _, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	proof, err := pki.SelfSigned(key)
	if err != nil {
		t.Fatal(err)
	}
	dial := func(from string) net.Conn {
		t.Helper()
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		conn, err := tls.DialWithDialer(dialer, "tcp", first.address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{link.ProtocolJoin}, Certificates: []tls.Certificate{proof}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	// answered reports whether a request gets a response before the connection closes.
	answered := func(conn net.Conn) bool {
		conn.SetDeadline(time.Now().Add(joinport.WriteTimeout))
		io.WriteString(conn, "GET / HTTP/1.1\r\nHost: cluster\r\n\r\n")
		_, err := conn.Read(make([]byte, 1))
		return err == nil
	}
	// With one connection over the limit, an arbitrary one is closed at once.
	var kept []net.Conn
	ended := make(chan struct{}, joinport.MaxConnsPerHost+1)
	for range joinport.MaxConnsPerHost + 1 {
		conn := dial("127.0.0.1")
		kept = append(kept, conn)
		go func() {
			conn.Read(make([]byte, 1))
			ended <- struct{}{}
		}()
	}
	<-ended
	if refused := first.rejectedJoins(); refused != 1 {
		t.Errorf("%d connections were refused, want the one over the limit per host", refused)
	}
	if !answered(dial("127.0.0.2")) {
		t.Error("one host's connections blocked another host")
	}
	for _, conn := range kept {
		conn.Close()
	}
	for range joinport.MaxConnsPerHost {
		<-ended
	}
	first.eventually("room", func() bool { return answered(dial("127.0.0.1")) })
}

// FuzzJoinPort sends arbitrary bytes after an unauthenticated handshake.
func FuzzJoinPort(f *testing.F) {
	first := newTestCluster(f).bootstrap()
	key, _, err := pki.NewKey()
	if err != nil {
		f.Fatal(err)
	}
	proof, err := pki.SelfSigned(key)
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte("POST /join HTTP/1.1\r\nHost: cluster\r\nContent-Length: 2\r\n\r\n{}"))
	f.Add([]byte("POST /renew HTTP/1.1\r\nHost: cluster\r\nTransfer-Encoding: chunked\r\n\r\nffffffff\r\n"))
	f.Add([]byte("GET /v1/jobs HTTP/1.1\r\nHost: cluster\r\nX-Cluster-Forwarded: 1\r\n\r\n"))
	f.Add([]byte{0, 1, 2})
	f.Fuzz(func(t *testing.T, text []byte) {
		conn, err := tls.Dial("tcp", first.address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{link.ProtocolJoin}, Certificates: []tls.Certificate{proof}})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Write(text)
		conn.CloseWrite()
		conn.SetReadDeadline(time.Now().Add(joinport.WriteTimeout))
		response, _ := io.ReadAll(conn)
		if bytes.HasPrefix(response, []byte("HTTP/1.1 200")) {
			t.Errorf("request %q succeeded: %q", text, response)
		}
	})
}

var timeText = regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ`)

func withoutTimes(text string) string { return timeText.ReplaceAllString(text, "TIME") }

// rejectedJoins returns the join port's count of rejected requests.
func (s *testServer) rejectedJoins() int {
	metrics := s.port.Metrics()
	i := slices.IndexFunc(metrics, func(m figure.Sample) bool { return m.Name == "cluster_join_refused_total" })
	return int(metrics[i].Value)
}
