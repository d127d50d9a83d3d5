package gossip

import (
	"fmt"
	"net/netip"

	"github.com/hashicorp/memberlist"
)

// delegate implements memberlist's callbacks. Some run under memberlist's lock, so none may call
// into memberlist. None has any effect after shutdown, because memberlist's timers outlive its
// Shutdown.
type delegate struct{ g *Gossip }

func (d delegate) NodeMeta(int) []byte {
	return version{d.g.config.Registration, d.g.startCount}.encodeMeta(d.g.config.Hint)
}

func (d delegate) NotifyMsg(b []byte) { d.g.handleMessage(b) }

func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.queue.GetBroadcasts(overhead, limit)
}

func (d delegate) LocalState(bool) []byte { return d.g.localSummary().encode() }

func (d delegate) MergeRemoteState(b []byte, _ bool) { d.g.mergeSummary(b) }

func (d delegate) NotifyJoin(n *memberlist.Node) { d.g.handleNodeEvent(n.Name, n.Meta, true) }

func (d delegate) NotifyLeave(n *memberlist.Node) { d.g.handleNodeEvent(n.Name, n.Meta, false) }

func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.handleNodeEvent(n.Name, n.Meta, true) }

// NotifyAlive rejects names that do not encode an ID and the reported address, and enforces the
// limits on members and addresses.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	id, at, err := parseName(n.Name)
	if err != nil {
		return err
	}
	addr, ok := netip.AddrFromSlice(n.Addr)
	if !ok || netip.AddrPortFrom(addr.Unmap(), n.Port) != at {
		return fmt.Errorf("member %s is reported at the unexpected address %v:%d", n.Name, n.Addr, n.Port)
	}
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	if e, known := d.g.members[id]; known && len(e.addrs) > maxAddrsPerMember || !known && d.g.alive.Load() >= maxMembers {
		d.g.stats.Dropped++
		return fmt.Errorf("too many members")
	}
	return nil
}

// maxAddrsPerMember limits the addresses at which one ID can be reported alive.
const maxAddrsPerMember = 16
