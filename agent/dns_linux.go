// This file wires up DNS.

package agent

import (
	"time"

	"github.com/cluster/cluster/agent/internal/nodedns"
)

// dnsStartupTimeout is how long a new agent delays DNS queries until gossip has reported all known
// nodes.
const dnsStartupTimeout = time.Second

// openDNS opens the node's DNS server, and the ones for containers and for allocation networks.
func (a *agent) openDNS() (err error) {
	if a.simulated {
		return nil
	}
	a.dnsServer, err = nodedns.Open(nodedns.Config{Address: a.cfg.DNSAddress(), Self: a.id, Catalog: a.directory.Catalog, Sockets: a.dnsSockets})
	if err != nil {
		return err
	}
	a.closers = append(a.closers, closerFunc(func() { a.dnsServer.Close() }))
	if a.containerDNS != nil && a.cfg.Ports.DNS != 0 {
		a.containerDNS.Enable(a.nodeAddress, a.dnsServer.EnsureListening)
	}
	if a.networks != nil && a.cfg.Ports.DNS != 0 {
		return a.networks.OpenDNS(a.dnsServer.SocketsFor)
	}
	return nil
}
