// This file defines the configuration and state of a virtual IP.

package floating

import (
	"bytes"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Config configures a virtual IP.
type Config struct {
	Address   netip.Prefix // IPv4 or IPv6, with the prefix length of its network
	Interface string       // defaults to the interface with an address in the same network
	Self      cluster.ID   // this node
	// returns the live nodes configured with this address, possibly including this one; can be nil
	Peers func() []Peer
	Ready func() bool // reports whether this node can serve the address; nil means always
	Log   *slog.Logger

	// Drained reports whether this node should hold the address only if no other can. nil: never.
	Drained func() bool
	// DrainedPeers returns the State.Hardware of each peer that is drained. nil: none is.
	DrainedPeers func() map[cluster.ID]string
}

// Peer is a node that can also hold the address.
type Peer struct{ ID cluster.ID }

// State is the status of the address as this node sees it.
type State struct {
	Address   netip.Prefix
	Interface string
	Hardware  string    // the interface's MAC address, "" until it is known
	Holds     bool      // this node holds the address
	Since     time.Time // when Holds last changed
	Holder    string    // MAC address of another holder; "" if none was seen
	Problem   string    // an interface error, or a conflict with a foreign device; "" if healthy
}

// rank returns this node's position among the live nodes. The lowest rank takes over first, and
// drained nodes come last.
func (c *Config) rank() int {
	if c.Peers == nil {
		return 0
	}
	rank, drained, drainedPeers := 0, c.isDrained(), c.drainedPeers()
	for _, p := range c.Peers() {
		_, peerDrained := drainedPeers[p.ID]
		if p.ID != c.Self && (drained && !peerDrained || drained == peerDrained && p.ID.Compare(c.Self) < 0) {
			rank++
		}
	}
	return min(rank, maxRank)
}

func (c *Config) isDrained() bool { return c.Drained != nil && c.Drained() }

// isDrainedPeer reports whether the MAC address belongs to a drained peer.
func (c *Config) isDrainedPeer(other macAddr) bool {
	return slices.Contains(slices.Collect(maps.Values(c.drainedPeers())), other.String())
}

func (c *Config) drainedPeers() map[cluster.ID]string {
	if c.DrainedPeers == nil {
		return nil
	}
	return c.DrainedPeers()
}

// isAlone reports whether no other node is configured with the address. Any other holder is then a
// foreign device.
func (c *Config) isAlone() bool {
	return c.Peers == nil || !slices.ContainsFunc(c.Peers(), func(p Peer) bool { return p.ID != c.Self })
}

// macAddr is a MAC address. The zero value means none.
type macAddr [6]byte

func (m macAddr) compare(other macAddr) int { return bytes.Compare(m[:], other[:]) }

// String returns the address in the usual notation, or "" for the zero value.
func (m macAddr) String() string {
	if m == (macAddr{}) {
		return ""
	}
	return net.HardwareAddr(m[:]).String()
}
