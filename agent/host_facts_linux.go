// This file wires up the measurements of `cluster doctor`, and their periodic checks.

package agent

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/internal/hostfacts"
	"github.com/cluster/cluster/agent/internal/netdoctor"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
)

// newFactCollector returns the collector of the node's facts. All other components must be open.
func (a *agent) newFactCollector() *hostfacts.Collector {
	now := time.Now
	if a.server != nil { // the clock that the server reports to the others
		now = a.server.HostTime
	}
	return hostfacts.New(hostfacts.Config{
		Agent: &a.cfg, Self: a.id, Version: a.version, IsServer: a.server != nil, Now: now, Clock: a.clock, Dir: a.dir, Identity: a.identity,
		Directory: a.directory, Gossip: a.gossip, Dialer: a.dialer, Transport: a.transport,
		Client: a.client, Networks: a.networks, Tunnel: a.overlay.Tunnel(), ProbeTunnel: netdoctor.ProbeTunnel, Ingress: a.ingress.Controller,
		FailedLookups: func() uint64 { return a.dnsServer.Counters().Failed + a.networks.FailedLookups() },
		ServerClocks:  a.serverClocks, FsyncTime: a.server.FsyncTime,
	})
}

// serverClocks returns the current time of those servers that report it.
func (a *agent) serverClocks(ctx context.Context, servers []cluster.ID) (clocks []time.Time) {
	responses, _ := server.QueryAllProgress(ctx, a.dialer, servers, 0)
	for _, p := range responses {
		if p.Clock != 0 {
			clocks = append(clocks, time.Unix(0, p.Clock))
		}
	}
	return clocks
}

// currentFaults returns the node's faults. Critical ones come first, because a record holds only a few.
func (a *agent) currentFaults() []cluster.NodeFault {
	var critical, others []cluster.NodeFault
	for _, fault := range slices.Concat(a.faults.Faults(), a.networks.Faults(), a.hostChecks.Faults()) {
		if fault.Critical {
			critical = append(critical, fault)
		} else {
			others = append(others, fault)
		}
	}
	return append(critical, others...)
}
