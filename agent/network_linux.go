package agent

import (
	"path/filepath"

	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/doctor"
	"github.com/cluster/cluster/agent/internal/drivers"
)

// openNetworks prepares the bridge networks of allocations, if the host supports them.
func (r *running) openNetworks() (err error) {
	if r.nameless { // a simulated agent must not create real networks
		return nil
	}
	r.networks, err = allocnet.Open(allocnet.Config{
		Self: r.id, Dir: r.dir, API: r.control.API(), Directory: r.directory, Endpoints: r.endpoints, Sockets: r.held, Logger: r.logger,
	})
	return err
}

// openOverlay prepares the WireGuard tunnel to the allocations of other nodes.
func (r *running) openOverlay() {
	s, ok := r.supervisor.(drivers.Supervisor)
	if !ok {
		return
	}
	r.overlay = allocnet.NewOverlay(allocnet.OverlayConfig{
		Networks: r.networks, Dir: r.dir.Tunnel(), Port: uint16(r.agent.Ports.Tunnel), Supervisor: s.Client, Dialer: r.dialer,
		PublicAddr:          r.reachability.PublicAddr,
		IngressNeedsOverlay: func() bool { return r.wayIn.Load().NeedsOverlay() },
		RemoveOnExit:        func() bool { return r.agent.Dev || r.hasLeft() },
	})
}

// newDoctor returns the network diagnostics. All other components must be open.
func (r *running) newDoctor() *doctor.Doctor {
	return doctor.New(doctor.Config{
		Self: r.id, Name: r.agent.Name, IsClient: r.client != nil, ScratchDir: filepath.Join(string(r.dir), "rehearsal"),
		Networks: r.networks, Tunnel: r.overlay.Tunnel(), Members: r.directory.Members,
		TaskAddr: r.told.Tasks, PublicAddr: r.reachability.PublicAddr,
		DNSAddress: r.agent.DNSAddress(), TunnelPort: r.agent.Ports.Tunnel, Logger: r.logger,
	})
}
