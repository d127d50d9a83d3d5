package gossip_test

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/gossip/gossiptest"
	"github.com/cluster/cluster/cluster"
)

// testCluster is a set of nodes on an in-memory network, with its own CA. It runs in a synctest
// bubble.
type testCluster struct {
	t    testing.TB
	net  *gossiptest.Network
	keys [][]byte

	mu    sync.Mutex
	nodes map[cluster.ID]*node // the nodes that Fetch can reach
	all   []*node
}

// node represents one agent process.
type node struct {
	*gossip.Gossip
	id     cluster.ID
	at     netip.AddrPort
	cancel context.CancelFunc
	done   chan error
}

func newTestCluster(t testing.TB, seed uint64) *testCluster {
	return &testCluster{t: t, net: gossiptest.New(seed), keys: [][]byte{key(1)}, nodes: map[cluster.ID]*node{}}
}

// runSimulated runs a test in fake time on a new cluster, and stops the cluster afterwards.
func runSimulated(t *testing.T, seed uint64, test func(t *testing.T, tc *testCluster)) {
	gossiptest.Bubble(t, func(t *testing.T) {
		tc := newTestCluster(t, seed)
		defer tc.stopAll()
		test(t, tc)
	})
}

func (c *testCluster) stopAll() {
	for _, n := range c.all {
		n.stop(c)
	}
}

func (n *node) stop(tc *testCluster) {
	n.cancel()
	if err, open := <-n.done; open && err != nil {
		tc.t.Errorf("run: %v", err)
	}
}

func key(b byte) []byte {
	k := make([]byte, 32)
	k[0] = b
	return k
}

func idOf(i int) cluster.ID { return cluster.IDFrom([16]byte{1}, uint32(i)) }

func addrOf(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 4648)
}

// caKey signs test certificates, which consist of an ID, a public key and a signature.
var caKey = ed25519.NewKeyFromSeed(make([]byte, 32))

func privateKey(i int) ed25519.PrivateKey {
	seed := sha256.Sum256(binary.BigEndian.AppendUint32(nil, uint32(i)))
	return ed25519.NewKeyFromSeed(seed[:])
}

func issueCert(id cluster.ID, k ed25519.PrivateKey) []byte {
	text := append(id[:], k.Public().(ed25519.PublicKey)...)
	return append(text, ed25519.Sign(caKey, text)...)
}

func verify(id cluster.ID, certificate, digest, signature []byte) error {
	if len(certificate) != 48+64 || !ed25519.Verify(caKey.Public().(ed25519.PublicKey), certificate[:48], certificate[48:]) {
		return errors.New("no certificate of this authority")
	}
	if cluster.ID(certificate[:16]) != id {
		return errors.New("another node's certificate")
	}
	if !ed25519.Verify(certificate[16:48], digest, signature) {
		return errors.New("wrong signature")
	}
	return nil
}

// config returns the configuration of node i, with node 0 as its seed peer.
func (c *testCluster) config(i int) gossip.Config {
	config := gossip.Config{
		ID: idOf(i), Cluster: "2f4bb2f0-6a2f-4d26-a0c6-1d2b1c1f7a10", Keys: c.keys, Registration: 1,
		Sign:        func(digest []byte) ([]byte, error) { return ed25519.Sign(privateKey(i), digest), nil },
		Certificate: func() []byte { return issueCert(idOf(i), privateKey(i)) },
		Verify:      verify,
		Peers:       func() []string { return []string{addrOf(0).String()} },
	}
	if os.Getenv("GOSSIP_LOG") != "" {
		config.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("on", i)
	}
	return config
}

// start starts node i at its address.
func (c *testCluster) start(i int) *node { return c.startAt(addrOf(i), c.config(i)) }

func (c *testCluster) startAt(at netip.AddrPort, config gossip.Config) *node {
	c.t.Helper()
	config.Transport = c.net.Open(at)
	if config.Fetch == nil {
		config.Fetch = func(ctx context.Context, from cluster.ID, request []byte) ([]byte, error) {
			return c.fetch(ctx, at, from, request)
		}
	}
	g, err := gossip.Open(config)
	if err != nil {
		c.t.Fatal(err)
	}
	return c.run(g, config.ID, at)
}

func (c *testCluster) run(g *gossip.Gossip, id cluster.ID, at netip.AddrPort) *node {
	ctx, cancel := context.WithCancel(context.Background())
	n := &node{Gossip: g, id: id, at: at, cancel: cancel, done: make(chan error, 1)}
	go func() {
		n.done <- g.Run(ctx)
		close(n.done)
	}()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[id] = n
	c.all = append(c.all, n)
	return n
}

// fetch delivers a request if the simulated network connects the two nodes.
func (c *testCluster) fetch(ctx context.Context, at netip.AddrPort, from cluster.ID, request []byte) ([]byte, error) {
	c.mu.Lock()
	n := c.nodes[from]
	c.mu.Unlock()
	if n == nil || len(request) > gossip.MaxRequest {
		return nil, errors.New("nobody there")
	}
	if !c.net.Connected(at, n.at) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	answer, err := n.HandleFetch(request)
	if len(answer) > gossip.MaxAnswer {
		c.t.Errorf("response has %d bytes, want at most %d", len(answer), gossip.MaxAnswer)
	}
	return answer, err
}

// startAll starts n nodes that each publish one part, and waits until they converge.
func (c *testCluster) startAll(n int) []*node {
	c.t.Helper()
	var nodes []*node
	for i := range n {
		nodes = append(nodes, c.start(i))
		publishParts(c.t, nodes[i], fmt.Sprintf("I am %d", i))
	}
	c.eventually(20*time.Second, "all nodes know each other", func() bool { return agree(nodes, func(i int) []string { return []string{fmt.Sprintf("I am %d", i)} }) })
	return nodes
}

// agree reports whether all nodes see each other alive with the wanted parts.
func agree(nodes []*node, want func(i int) []string) bool {
	for _, n := range nodes {
		for i, other := range nodes {
			m := n.member(other.id)
			if m.State != cluster.MemberAlive || !slices.Equal(partStrings(m), want(i)) {
				return false
			}
		}
	}
	return true
}

func publishParts(t testing.TB, n *node, text ...string) {
	t.Helper()
	var parts [][]byte
	for _, s := range text {
		parts = append(parts, []byte(s))
	}
	if err := n.Publish(parts); err != nil {
		t.Fatal(err)
	}
}

func partStrings(m gossip.Member) []string {
	var all []string
	for _, p := range m.Parts {
		all = append(all, string(p))
	}
	return all
}

// member returns the node's view of another node.
func (n *node) member(id cluster.ID) gossip.Member {
	members := n.View().Members
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == id })
	if i < 0 {
		return gossip.Member{}
	}
	return members[i]
}

// eventually waits for the condition and returns how long that took.
func (c *testCluster) eventually(limit time.Duration, what string, ok func() bool) time.Duration {
	c.t.Helper()
	start := time.Now()
	for !ok() {
		if time.Since(start) > limit {
			c.t.Fatalf("timed out waiting for %s after %v", what, limit)
		}
		c.advance(10 * time.Millisecond)
	}
	return time.Since(start)
}

// allSeeState reports whether all other nodes see the member in the given state.
func allSeeState(nodes []*node, id cluster.ID, state cluster.MemberState) bool {
	for _, n := range nodes {
		if n.id != id && n.member(id).State != state {
			return false
		}
	}
	return true
}

// advance advances fake time by d.
func (c *testCluster) advance(d time.Duration) {
	synctest.Sleep(d)
}
