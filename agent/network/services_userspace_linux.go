package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
)

// userspaceProxy does the load balancing of service virtual IPs on kernels without nftables. It
// listens in its own namespace, to which the whole service range is routed, so it does not conflict
// with host processes on ports such as 80. The namespace disappears when the agent exits.
type userspaceProxy struct {
	namespace *os.File
	ports     map[uint16]*portProxy // one per port, shared by all services
	snapshot  atomic.Pointer[proxySnapshot]
	counter   atomic.Uint64
}

// proxySnapshot is the immutable state from which a userspaceProxy picks backends.
type proxySnapshot struct {
	services map[netip.Addr]*ServiceVIP
	calls    *cluster.NetworkPolicy // network policy
}

// serviceProxyLink returns the name of the host's veth to the service proxy.
func (n *Networks) serviceProxyLink() string { return n.config.Prefix + "services" }

// syncServiceProxyLocked updates the service proxy to match the wanted services.
func (n *Networks) syncServiceProxyLocked() error {
	if !n.config.Services.IsValid() || n.stopped {
		return nil
	}
	c := &n.serviceProxy
	if c.namespace == nil {
		if err := n.openServiceProxyLocked(); err != nil {
			return fmt.Errorf("proxy service traffic: %w", err)
		}
	}
	now, ports := &proxySnapshot{map[netip.Addr]*ServiceVIP{}, n.wantedPolicy}, map[uint16]bool{}
	for i := range n.wantedServices {
		v := &n.wantedServices[i]
		now.services[v.Address] = v
		for _, port := range v.Ports {
			ports[port] = true
		}
	}
	c.snapshot.Store(now)
	for port, f := range c.ports {
		if !ports[port] {
			f.closeListeners()
			delete(c.ports, port)
		}
	}
	var errs []error
	for port := range ports {
		if c.ports[port] != nil {
			continue
		}
		err := InNamespace(c.namespacePath(), func() error {
			f, err := newPortProxy(proxySocket{AddrPort: netip.AddrPortFrom(netip.IPv4Unspecified(), port)}, proxyTarget{})
			if err == nil {
				f.choose = c.pickBackend
				c.ports[port] = f
				n.wake() // Run starts the new listener
			}
			return err
		})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// namespacePath returns a path to the namespace that is valid while this process holds it open.
func (p *userspaceProxy) namespacePath() string {
	return fmt.Sprintf("/proc/self/fd/%d", p.namespace.Fd())
}

// openServiceProxyLocked creates the proxy's namespace and routes the service range to it.
func (n *Networks) openServiceProxyLocked() (err error) {
	h, err := n.handleLocked()
	if err != nil {
		return err
	}
	c := &n.serviceProxy
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			c.namespace, err = os.Open("/proc/thread-self/ns/net")
		}
	})
	if err != nil {
		return err
	}
	c.ports = map[uint16]*portProxy{}
	name, serviceRange := n.serviceProxyLink(), n.config.Services
	err = setupVeth(h, name, c.namespacePath(), networkRecord{Addresses: []netip.Addr{serviceRange.Addr()}}, nil)
	if err == nil {
		err = addLocalRoute(c.namespacePath(), serviceRange)
	}
	var link netlink.Link
	if err == nil {
		link, err = h.LinkByName(name)
	}
	if err == nil {
		err = h.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Dst: toIPNet(serviceRange)})
	}
	if err != nil {
		return errors.Join(err, n.closeServiceProxyLocked())
	}
	return nil
}

// addLocalRoute makes all addresses of a range local to the namespace.
func addLocalRoute(namespace string, serviceRange netip.Prefix) error {
	h, err := netlinkHandleAt(namespace)
	if err != nil {
		return err
	}
	defer h.Close()
	lo, err := h.LinkByName("lo")
	if err != nil {
		return err
	}
	return h.RouteReplace(&netlink.Route{LinkIndex: lo.Attrs().Index, Dst: toIPNet(serviceRange), Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST})
}

// closeServiceProxyLocked stops the service proxy and closes its connections.
func (n *Networks) closeServiceProxyLocked() error {
	c := &n.serviceProxy
	if c.namespace == nil {
		return nil
	}
	for port, f := range c.ports {
		f.closeListeners()
		f.closeConns(cluster.ID{})
		delete(c.ports, port)
	}
	err := c.namespace.Close()
	c.namespace = nil
	if n.handle != nil {
		err = errors.Join(err, removeLink(n.handle, n.serviceProxyLink()))
	}
	return err
}

// pickBackend picks a backend of the service at an address, round-robin among those that network
// policy allows. A UDP client keeps its previous backend.
func (p *userspaceProxy) pickBackend(from netip.Addr, at, last netip.AddrPort) (proxyTarget, bool) {
	now := p.snapshot.Load()
	v := now.services[at.Addr()]
	if v == nil || !slices.Contains(v.Ports, at.Port()) {
		return proxyTarget{}, false
	}
	allowed := func(to netip.AddrPort) bool { return to.Addr().Is4() && !now.calls.Denies(from, to) }
	endpoints := v.endpointsAt(at.Port())
	if slices.Contains(endpoints, last) && allowed(last) {
		return proxyTarget{To: last}, true
	}
	first := p.counter.Add(1)
	for i := range endpoints {
		if to := endpoints[(first+uint64(i))%uint64(len(endpoints))]; allowed(to) {
			return proxyTarget{To: to}, true
		}
	}
	return proxyTarget{}, false
}
