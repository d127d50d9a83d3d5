package agenttest

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// Node is a node's port 4647 on a real socket, with a handler of the test's.
type Node struct {
	Identity *link.Identity
	Dialer   *link.Dialer
	at       string
}

// Network is nodes that know one another.
type Network struct {
	t         *testing.T
	Authority *pki.Authority
	mu        sync.Mutex // guards nodes
	nodes     map[cluster.ID]*Node
}

// NewNetwork returns an empty network with a new CA.
func NewNetwork(t *testing.T) *Network {
	authority, err := pki.NewAuthority(cluster.ID{9})
	if err != nil {
		t.Fatal(err)
	}
	return &Network{t: t, Authority: authority, nodes: map[cluster.ID]*Node{}}
}

// Address returns the RPC address of a node that was added.
func (w *Network) Address(id cluster.ID) (string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := w.nodes[id]
	return n.at, n != nil
}

// Add starts a node whose RPC port serves handler until the test ends.
func (w *Network) Add(id cluster.ID, role pki.Role, handler http.HandlerFunc) *Node {
	w.t.Helper()
	key, public, err := pki.NewKey()
	if err != nil {
		w.t.Fatal(err)
	}
	certificate, err := w.Authority.Issue(id, role, public, time.Now())
	if err != nil {
		w.t.Fatal(err)
	}
	dir := w.t.TempDir()
	if err := link.WriteIdentity(dir, w.Authority.PEM(), key, certificate); err != nil {
		w.t.Fatal(err)
	}
	n := &Node{}
	if n.Identity, err = link.OpenIdentity(dir); err != nil {
		w.t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		w.t.Fatal(err)
	}
	n.at, n.Dialer = listener.Addr().String(), link.NewDialer(link.DialerConfig{Identity: n.Identity, Address: w.Address})
	port := link.NewPort(link.PortConfig{Listener: listener, Identity: n.Identity, Logger: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	web := &http.Server{Handler: handler, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)}
	running.Go(func() { port.Run(ctx) })
	running.Go(func() { web.Serve(port.HTTP()) })
	w.t.Cleanup(func() {
		cancel()
		web.Close()
		running.Wait()
		n.Dialer.Close()
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[id] = n
	return n
}
