// This file wires up the measurements of `cluster doctor`.

package agent

import (
	"time"

	"github.com/cluster/cluster/agent/internal/hostfacts"
	"github.com/cluster/cluster/agent/internal/netdoctor"
)

// newFactCollector returns the collector of the node's facts. All other components must be open.
func (a *agent) newFactCollector() *hostfacts.Collector {
	now := time.Now
	if a.server != nil { // the clock that the server reports to the others
		now = func() time.Time { return time.Unix(0, a.server.Progress().Clock) }
	}
	return hostfacts.New(hostfacts.Config{
		Agent: &a.cfg, Self: a.id, Version: a.version, IsServer: a.server != nil, Now: now, Dir: a.dir, Identity: a.identity,
		Directory: a.directory, Gossip: a.gossip, Dialer: a.dialer, Transport: a.transport,
		Client: a.client, Networks: a.networks, Tunnel: a.overlay.Tunnel(), ProbeTunnel: netdoctor.ProbeTunnel, Ingress: a.ingress.Load,
	})
}
