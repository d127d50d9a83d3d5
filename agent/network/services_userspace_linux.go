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

// userspaceProxy stands in for the services' table where the kernel has none: it takes what allocations send to services and carries it to the instances. It
// listens in a namespace of its own, to which the whole range of services leads: there it is in the way of no program of the machine, which may have port 80
// itself. The namespace is this process's and goes with it.
type userspaceProxy struct {
	namespace *os.File
	ports     map[uint16]*portProxy // each for all services that have the port
	snapshot  atomic.Pointer[proxySnapshot]
	counter   atomic.Uint64
}

// proxySnapshot is what a carrier chooses from. It is never modified.
type proxySnapshot struct {
	services map[netip.Addr]*Virtual
	calls    *cluster.Calls // that are refused
}

// serviceProxyLink is the node's interface to the carrier.
func (n *Networks) serviceProxyLink() string { return n.config.Prefix + "services" }

// syncServiceProxyLocked has the services carried that are wanted.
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
	now, ports := &proxySnapshot{map[netip.Addr]*Virtual{}, n.wantedPolicy}, map[uint16]bool{}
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
		err := Inside(c.namespacePath(), func() error {
			f, err := newPortProxy(netip.AddrPortFrom(netip.IPv4Unspecified(), port), proxyTarget{})
			if err == nil {
				f.choose = c.pickBackend
				c.ports[port] = f
				n.wake() // it is served from then on
			}
			return err
		})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// namespacePath leads to the namespace for as long as this process has it.
func (p *userspaceProxy) namespacePath() string {
	return fmt.Sprintf("/proc/self/fd/%d", p.namespace.Fd())
}

// openServiceProxyLocked makes the namespace, and leads the range of services there.
func (n *Networks) openServiceProxyLocked() (err error) {
	h, err := n.handleLocked()
	if err != nil {
		return err
	}
	c := &n.serviceProxy
	container.Apart(func() {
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

// addLocalRoute makes all addresses of a range the namespace's own.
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

// closeServiceProxyLocked ends what is carried.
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

// pickBackend picks an instance of the service at an address for who calls it, another each time. Who sends datagrams stays where he was.
func (p *userspaceProxy) pickBackend(from netip.Addr, at, last netip.AddrPort) (proxyTarget, bool) {
	now := p.snapshot.Load()
	v := now.services[at.Addr()]
	if v == nil || !slices.Contains(v.Ports, at.Port()) {
		return proxyTarget{}, false
	}
	allowed := func(to netip.AddrPort) bool { return to.Addr().Is4() && !now.calls.Refuses(from, to) }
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
