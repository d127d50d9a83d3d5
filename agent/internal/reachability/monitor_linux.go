package reachability

import (
	"log/slog"
	"net/netip"
	"sync/atomic"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// Config configures a [Monitor].
type Config struct {
	Self      cluster.ID
	NATFile   string // persists the public address across restarts
	Gossip    *gossip.Gossip
	Directory *peers.Directory
	Dialer    *link.Dialer
	Port      *link.Mux             // serves the reverse connections
	Record    func() cluster.Record // returns the node's current gossip record
	Changed   chan<- struct{}       // gets a non-blocking send when Status or PublicAddr changes
	Logger    *slog.Logger
}

// Monitor tracks how other nodes can reach this one. It is safe for concurrent use.
type Monitor struct {
	cfg        Config
	inbound    atomic.Pointer[inboundState] // the published result; nil until there is a problem
	publicAddr atomic.Pointer[netip.Addr]   // the public address; nil unless the node is behind NAT
}

// New returns a monitor that starts with the persisted NAT state.
func New(c Config) *Monitor {
	m := &Monitor{cfg: c}
	m.loadNATState()
	return m
}

// Status reports whether other nodes fail to connect to this one, and whether its gossip packets
// are dropped.
func (m *Monitor) Status() (unreached, unheard bool) {
	if s := m.inbound.Load(); s != nil {
		return s.unreached, s.unheard
	}
	return false, false
}
