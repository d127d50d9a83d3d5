// This file resolves service names without a DNS query.

package nodedns

import (
	"net/netip"
	"strings"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// ResolveService returns the endpoints of the service with a name such as queue.cluster.internal or
// queue.shop.ns.cluster.internal. It returns nil for names outside the cluster zone.
func ResolveService(c *cluster.Catalog, host string) (found []netip.AddrPort) {
	name, inZone := strings.CutSuffix(strings.ToLower(strings.TrimSuffix(host, ".")), "."+dns.Zone)
	if !inZone {
		return nil
	}
	wanted := cluster.ServiceName{Namespace: cluster.DefaultNamespace, Service: name}
	if qualified, hasNamespace := strings.CutSuffix(name, ".ns"); hasNamespace {
		wanted.Service, wanted.Namespace, _ = strings.Cut(qualified, ".")
	}
	endpoints, _ := c.Service(wanted)
	for _, e := range endpoints {
		at := e.Address
		if !at.IsValid() {
			at = e.NodeAddress
		}
		if at.IsValid() && e.Port != 0 {
			found = append(found, netip.AddrPortFrom(at, e.Port))
		}
	}
	return found
}
