// Package backendcheck finds the allocations of a node that refuse the ingress's connections, usually
// because their route has the wrong port.
//
// The backend's own node checks, so a dead route is found before its first visitor, and the fault can
// name the ports on which the allocation does listen. The node reads the kernel's listening sockets, and
// connects only if none fits. A working application therefore sees no connections from the check.
package backendcheck

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
)

const (
	// startGrace is how long a new backend may take to listen, before it is first checked.
	startGrace = 30 * time.Second
	// listeningInterval is the time between checks of a backend that listens.
	listeningInterval = time.Minute
	// dialInterval is the time between connections to a backend whose socket is not visible.
	dialInterval = 5 * time.Minute
)

// Config has what a Checker needs from its node.
type Config struct {
	Self     cluster.ID
	Catalog  func() *cluster.Catalog
	Networks func(ctx context.Context, alloc cluster.ID) (work.AllocNetworks, error)
	// Listeners returns the listening TCP sockets of a network namespace, or of the host's for "".
	Listeners func(namespace string) ([]netip.AddrPort, error)
	Dial      func(ctx context.Context, address netip.AddrPort) error
}

// Checker checks a node's backends. It is not safe for concurrent use.
type Checker struct {
	cfg     Config
	tags    route.TagCache
	catalog *cluster.Catalog      // from which the keys of due are
	due     map[backend]time.Time // when each is checked next
}

// backend is an address of a local allocation to which an HTTP or TCP route leads.
type backend struct {
	alloc   cluster.ID
	address netip.AddrPort
}

// New returns a Checker.
func New(cfg Config) *Checker { return &Checker{cfg: cfg} }

// Faults is a faultwatch.Check. It returns one fault for each allocation with a port that refuses.
func (c *Checker) Faults(ctx context.Context, _ []cluster.NodeFault) (faults []cluster.NodeFault) {
	now := time.Now()
	if catalog := c.cfg.Catalog(); catalog != c.catalog {
		due := map[backend]time.Time{}
		for _, b := range c.localBackends(catalog) {
			due[b] = cmp.Or(c.due[b], now.Add(startGrace))
		}
		c.catalog, c.due = catalog, due
	}
	byAddress := func(a, b backend) int { return cmp.Or(a.alloc.Compare(b.alloc), a.address.Compare(b.address)) }
	for _, b := range lists.Sorted(maps.Keys(c.due), byAddress) {
		if now.Before(c.due[b]) || len(faults) > 0 && faults[len(faults)-1].Alloc == b.alloc {
			continue
		}
		fault, pause := c.check(ctx, b)
		if c.due[b] = now.Add(pause); fault.Kind != "" {
			faults = append(faults, fault)
		}
	}
	return faults
}

// localBackends builds the routing table as an ingress does, because tags can select a port, disable a
// service, or route to that of another job.
func (c *Checker) localBackends(catalog *cluster.Catalog) (backends []backend) {
	if len(catalog.Ingresses()) == 0 {
		return nil
	}
	local := map[string]cluster.ID{}
	for e := range catalog.IngressEndpoints {
		if e.Node == c.cfg.Self {
			local[e.Alloc.String()] = e.Alloc
		}
	}
	if len(local) == 0 {
		return nil
	}
	parts, _ := c.tags.Read(route.TaggedServices(catalog, []string{cluster.IngressDomain}))
	table, _ := route.BuildTable(parts, []string{route.AnyEntry})
	for _, r := range table.Routers {
		for _, e := range table.Services[r.Service].Endpoints {
			if alloc, isLocal := local[e.ID]; isLocal && r.Protocol != route.UDP {
				backends = append(backends, backend{alloc, e.Address})
			}
		}
	}
	return backends
}

// check returns the backend's fault, which is zero if it has none, and the time until its next check.
func (c *Checker) check(ctx context.Context, b backend) (_ cluster.NodeFault, pause time.Duration) {
	networks, err := c.cfg.Networks(ctx, b.alloc)
	if err != nil { // it has just stopped
		return cluster.NodeFault{}, startGrace
	}
	port := innerPort(networks, b.address)
	sockets, visible := c.listeners(networks)
	if slices.ContainsFunc(sockets, func(s netip.AddrPort) bool { return s.Port() == port && accepts(networks, s.Addr(), b.address.Addr()) }) {
		return cluster.NodeFault{}, listeningInterval
	}
	switch err := c.cfg.Dial(ctx, b.address); {
	case err == nil:
		return cluster.NodeFault{}, dialInterval
	case !errors.Is(err, syscall.ECONNREFUSED): // the cause is in the network, which other checks cover
		return cluster.NodeFault{}, listeningInterval
	}
	fault := cluster.NodeFault{Kind: cluster.FaultBackend, Alloc: b.alloc, Port: port}
	if visible && !networks.Host { // the host's sockets are mostly those of others
		fault.Text = describeListeners(sockets, networks.Upstreams)
	}
	return fault, 0
}

// listeners returns the sockets in the allocation's networks. visible is false if some are unknown.
func (c *Checker) listeners(networks work.AllocNetworks) (sockets []netip.AddrPort, visible bool) {
	var namespaces []string
	if networks.Host {
		namespaces = append(namespaces, "")
	}
	for _, n := range networks.Isolated {
		if n.Namespace != "" {
			namespaces = append(namespaces, n.Namespace)
		}
	}
	visible = len(namespaces) > 0
	for _, namespace := range namespaces {
		found, err := c.cfg.Listeners(namespace)
		sockets, visible = append(sockets, found...), visible && err == nil
	}
	return sockets, visible
}

// innerPort returns the port on which a task gets the connections to a backend's address.
func innerPort(networks work.AllocNetworks, address netip.AddrPort) uint16 {
	for _, n := range networks.Isolated {
		if slices.Contains(n.Addresses, address.Addr()) {
			return address.Port()
		}
		for _, p := range n.Published {
			if p.Host.Port() == address.Port() {
				return p.Port
			}
		}
	}
	for _, p := range networks.Ports {
		if p.Value == int32(address.Port()) && p.To > 0 && len(networks.Isolated) > 0 {
			return uint16(p.To)
		}
	}
	return address.Port()
}

// accepts reports whether a socket that is bound to an address gets the connections to a backend.
func accepts(networks work.AllocNetworks, bound, backend netip.Addr) bool {
	return bound.IsUnspecified() || bound == backend || !networks.Host && !bound.IsLoopback()
}

// describeListeners says where an allocation's tasks listen. It leaves out the sockets that the node has
// opened there: upstreams, and DNS servers on other loopback addresses.
func describeListeners(sockets []netip.AddrPort, upstreams []uint16) string {
	var open, loopback []uint16
	for _, s := range sockets {
		switch address := s.Addr(); {
		case !address.IsLoopback():
			open = append(open, s.Port())
		case !slices.Contains(upstreams, s.Port()) && (address.Is6() || address == netip.AddrFrom4([4]byte{127, 0, 0, 1})):
			loopback = append(loopback, s.Port())
		}
	}
	loopback = slices.DeleteFunc(loopback, func(port uint16) bool { return slices.Contains(open, port) })
	var parts []string
	if len(open) > 0 {
		parts = append(parts, "on "+describePorts(open))
	}
	if len(loopback) > 0 {
		parts = append(parts, "on "+describePorts(loopback)+" only for localhost")
	}
	return "it listens " + cmp.Or(strings.Join(parts, ", and "), "on no TCP port")
}

func describePorts(ports []uint16) string {
	slices.Sort(ports)
	var names []string
	for _, port := range slices.Compact(ports) {
		names = append(names, strconv.Itoa(int(port)))
	}
	if len(names) == 1 {
		return "port " + names[0]
	}
	return "ports " + strings.Join(names, ", ")
}
