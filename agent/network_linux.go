// This file wires up allocation networks, the overlay and network diagnostics.

package agent

import (
	"path/filepath"
	"slices"

	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/netdoctor"
	"github.com/cluster/cluster/cluster"
)

// openNetworks prepares the bridge networks of allocations, if the host supports them.
func (a *agent) openNetworks() (err error) {
	if a.simulated { // a simulated agent must not create real networks
		return nil
	}
	a.networks, err = allocnet.Open(allocnet.Config{
		Self: a.id, Dir: a.dir, API: a.serverClient.API(), Directory: a.directory, Endpoints: a.endpoints, Sockets: a.dnsSockets, Logger: a.logger,
		Readiness: func(alloc cluster.ID) cluster.NetworkReadiness { return a.client.NetworkReadiness(alloc) }, Changed: a.recordChanged,
		Phase: func(alloc cluster.ID) (standby, stopping bool) { return a.client.NetworkPhase(alloc) }, PortUser: a.portUser,
	})
	return err
}

// portUser names the part of the agent or the allocation that has a port of this node, or returns "".
func (a *agent) portUser(port cluster.TransportPort) string {
	own := []int{a.cfg.Ports.Serf, a.cfg.Ports.DNS, a.cfg.Ports.HTTP, a.cfg.Ports.RPC}
	if port.UDP {
		own = []int{a.cfg.Ports.Serf, a.cfg.Ports.DNS, a.cfg.Ports.Tunnel}
	}
	if slices.Contains(own, int(port.Port)) {
		return "the agent"
	}
	for _, n := range a.cfg.Client.HostNetworks {
		if reserved, _ := cluster.ParsePorts(n.ReservedPorts); reserved.Has(int(port.Port)) {
			return "the reserved_ports of a host network"
		}
	}
	if alloc := a.client.AllocWithPort(port); alloc != nil {
		return "allocation " + alloc.ID.Short()
	}
	return a.client.Self().NodePortUser(port)
}

// openOverlay prepares the WireGuard tunnel to the allocations of other nodes.
func (a *agent) openOverlay() {
	s, ok := a.supervisor.(drivers.Supervisor)
	if !ok {
		return
	}
	a.overlay = allocnet.NewOverlay(allocnet.OverlayConfig{
		Networks: a.networks, Dir: a.dir.Tunnel(), Port: uint16(a.cfg.Ports.Tunnel), Supervisor: s.Client, Dialer: a.dialer,
		PublicAddr:          a.reachability.PublicAddr,
		IngressNeedsOverlay: func() bool { return a.ingress.Controller().NeedsOverlay() },
		RemoveOnExit:        func() bool { return a.cfg.Dev || a.hasLeft() },
	})
}

// newDoctor returns the network diagnostics. All other components must be open.
func (a *agent) newDoctor() *netdoctor.Doctor {
	return netdoctor.New(netdoctor.Config{
		Self: a.id, Name: a.cfg.Name, IsClient: a.client != nil, ScratchDir: filepath.Join(string(a.dir), "rehearsal"),
		Networks: a.networks, Tunnel: a.overlay.Tunnel(), Members: a.directory.Members,
		TaskAddr: a.advertised.Tasks, PublicAddr: a.reachability.PublicAddr,
		DNSAddress: a.cfg.DNSAddress(), TunnelPort: a.cfg.Ports.Tunnel, Logger: a.logger,
	})
}
