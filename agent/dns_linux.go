package agent

import (
	"time"

	"github.com/cluster/cluster/agent/internal/nodedns"
)

// namesPatience is how long a new agent lets questions wait until it has heard of all nodes again.
const namesPatience = time.Second

// openNames opens the node's DNS server, and the ones for containers and for allocation networks.
func (r *running) openNames() (err error) {
	if r.nameless {
		return nil
	}
	r.names, err = nodedns.Open(nodedns.Config{Address: r.agent.DNSAddress(), Self: r.id, Catalog: r.directory.Catalog, Sockets: r.held})
	if err != nil {
		return err
	}
	r.open = append(r.open, closing(func() { r.names.Close() }))
	if r.resolver != nil && r.agent.Ports.DNS != 0 {
		r.resolver.Enable(r.nodeAddress, r.names.EnsureListening)
	}
	if r.networks != nil && r.agent.Ports.DNS != 0 {
		return r.networks.OpenDNS(r.names.SocketsFor)
	}
	return nil
}
