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

// Config is what an address that moves needs to know.
type Config struct {
	Address   netip.Prefix  // IPv4 or IPv6, with the length of its network
	Interface string        // that gets it; "": the one that has an address of the same network
	Self      cluster.ID    // this node
	Peers     func() []Peer // the living nodes with the same address in their settings; this one may be among them. nil: none
	Ready     func() bool   // whether this node serves what comes to the address; nil: always
	Log       *slog.Logger

	// Drained reports whether this node should hold the address only if no other can. nil: never.
	Drained func() bool
	// DrainedPeers returns the State.Hardware of each peer that is drained. nil: none is.
	DrainedPeers func() map[cluster.ID]string
}

// Peer is a node that may have the address as well.
type Peer struct{ ID cluster.ID }

// State is how the address is, as this node sees it.
type State struct {
	Address   netip.Prefix
	Interface string
	Hardware  string    // the interface's MAC address, "" until it is known
	Holds     bool      // this node has it
	Since     time.Time // for how long it has been so
	Holder    string    // the hardware address of who else has it, "" if nobody was heard
	Problem   string    // why this node can neither take nor hear anything, or whose the address is if it is no node's; "": all is well
}

// rank is this node's turn among those that live: the first takes an address first. Drained nodes
// come last.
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

// isAlone reports whether no other node has the address in its settings: whoever answers to it then is none.
func (c *Config) isAlone() bool {
	return c.Peers == nil || !slices.ContainsFunc(c.Peers(), func(p Peer) bool { return p.ID != c.Self })
}

// macAddr is the address of a network card, zero for none.
type macAddr [6]byte

func (m macAddr) compare(other macAddr) int { return bytes.Compare(m[:], other[:]) }

// String is the address as people write it, "" for none.
func (m macAddr) String() string {
	if m == (macAddr{}) {
		return ""
	}
	return net.HardwareAddr(m[:]).String()
}
