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

// Node is a node whose RPC port is a real loopback socket.
type Node struct {
	Identity *link.Identity
	Dialer   *link.Dialer
	addr     string
}

// Network is a set of nodes that share a CA and can dial each other.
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
func (network *Network) Address(id cluster.ID) (string, bool) {
	network.mu.Lock()
	defer network.mu.Unlock()
	n := network.nodes[id]
	return n.addr, n != nil
}

// Add starts a node whose RPC port serves handler until the test ends.
func (network *Network) Add(id cluster.ID, role pki.Role, handler http.HandlerFunc) *Node {
	network.t.Helper()
	key, public, err := pki.NewKey()
	if err != nil {
		network.t.Fatal(err)
	}
	certificate, err := network.Authority.Issue(id, role, public, time.Now())
	if err != nil {
		network.t.Fatal(err)
	}
	dir := network.t.TempDir()
	if err := link.WriteIdentity(dir, network.Authority.PEM(), key, certificate); err != nil {
		network.t.Fatal(err)
	}
	n := &Node{}
	if n.Identity, err = link.OpenIdentity(dir); err != nil {
		network.t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		network.t.Fatal(err)
	}
	n.addr, n.Dialer = listener.Addr().String(), link.NewDialer(link.DialerConfig{Identity: n.Identity, Address: network.Address})
	port := link.NewMux(link.PortConfig{Listener: listener, Identity: n.Identity, Logger: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	srv := &http.Server{Handler: handler, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)}
	wg.Go(func() { port.Run(ctx) })
	wg.Go(func() { srv.Serve(port.HTTP()) })
	network.t.Cleanup(func() {
		cancel()
		srv.Close()
		wg.Wait()
		n.Dialer.Close()
	})
	network.mu.Lock()
	defer network.mu.Unlock()
	network.nodes[id] = n
	return n
}
