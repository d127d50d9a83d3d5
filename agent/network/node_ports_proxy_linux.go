// This file serves node ports on the loopback addresses, and finds the host processes that have such a port.

package network

import (
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// proxiedLoopbacks are the addresses on which the agent proxies node ports. Its listeners also keep other
// processes from binding the port on all addresses, where they would get no traffic.
var proxiedLoopbacks = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// nodePortProxy balances the connections to a node port on one loopback address.
type nodePortProxy struct {
	*portProxy
	backends atomic.Pointer[[]netip.AddrPort]
	counter  atomic.Uint64
}

// pickBackend picks backends in turn. A UDP client keeps its previous one.
func (p *nodePortProxy) pickBackend(_ netip.Addr, _, last netip.AddrPort) (proxyTarget, bool) {
	all := *p.backends.Load()
	switch {
	case len(all) == 0:
		return proxyTarget{}, false
	case slices.Contains(all, last):
		return proxyTarget{To: last}, true
	}
	return proxyTarget{To: all[p.counter.Add(1)%uint64(len(all))]}, true
}

// syncNodePortProxiesLocked opens and closes proxies to match the ports in the kernel.
func (n *Networks) syncNodePortProxiesLocked() {
	t := &n.nodePorts
	t.closeProxies(func(at proxySocket) bool {
		return findNodePort(t.ports, cluster.TransportPort{Port: at.Port(), UDP: at.protocol == "udp"}) == nil
	})
	if n.stopped { // the next agent opens them
		return
	}
	for _, port := range t.ports {
		backends := port.endpoints(false) // not all programs listen on IPv6
		if len(backends) == 0 {
			backends = port.endpoints(true)
		}
		if port.Sticky { // the only client is this host
			backends = backends[:min(len(backends), 1)]
		}
		for _, address := range proxiedLoopbacks {
			at := proxySocket{netip.AddrPortFrom(address, port.Port), port.Protocol()}
			if t.proxies[at] == nil {
				f, err := newPortProxy(at, proxyTarget{})
				if errors.Is(err, unix.EADDRINUSE) && !n.listenPending { // an exiting agent may still have the port
					n.listenPending = true
					wakeup.Send(n.reconcileCh)
				}
				if err != nil {
					continue
				}
				t.proxies[at] = &nodePortProxy{portProxy: f}
				f.choose = t.proxies[at].pickBackend
				n.wake() // Run starts the new listener
			}
			t.proxies[at].backends.Store(&backends)
		}
	}
}

// closeProxies closes the proxies for which isGone is true, with their connections.
func (t *nodePortTable) closeProxies(isGone func(proxySocket) bool) {
	for at, p := range t.proxies {
		if isGone(at) {
			p.closeListeners()
			p.closeConns(cluster.ID{})
			delete(t.proxies, at)
		}
	}
}

// HostListeners returns the given node ports on which a host process listens at an address that the node
// port would take from it.
func (n *Networks) HostListeners(ports []cluster.TransportPort) (taken []cluster.TransportPort, err error) {
	for _, udp := range []bool{false, true} {
		if !slices.ContainsFunc(ports, func(p cluster.TransportPort) bool { return p.UDP == udp }) {
			continue
		}
		sockets, err := Sockets(cluster.TransportPort{UDP: udp}.Protocol())
		if err != nil {
			return nil, err
		}
		for _, s := range sockets {
			if port := (cluster.TransportPort{Port: s.At.Port(), UDP: udp}); slices.Contains(ports, port) && n.isRivalListener(s, port) {
				taken = append(taken, port)
			}
		}
	}
	return taken, nil
}

func (n *Networks) isRivalListener(s Socket, port cluster.TransportPort) bool {
	if !slices.Contains(proxiedLoopbacks, s.At.Addr()) {
		return !s.At.Addr().IsLoopback() && s.At != netip.AddrPortFrom(gateway, 53)
	}
	n.mu.Lock()
	isProxy := n.nodePorts.proxies[proxySocket{s.At, port.Protocol()}] != nil
	n.mu.Unlock()
	return !isProxy && !isOwnSocket(s) // of the previous agent, or of another one on this host
}
