// This file wires up DNS.

package agent

import (
	"context"
	"net/netip"
	"time"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/jobservices"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// dnsStartupTimeout is how long a new agent delays DNS queries until gossip has reported all known
// nodes.
const dnsStartupTimeout = time.Second

// openDNS opens the node's DNS server, and the ones for containers and for allocation networks.
func (a *agent) openDNS() (err error) {
	if a.simulated {
		return nil
	}
	names, err := a.newDeclaredWatcher()
	if err != nil {
		return err
	}
	if a.networks != nil {
		a.networks.SetDeclared(names)
	}
	consul := a.consulNamespaces(names)
	a.dnsServer, err = nodedns.Open(nodedns.Config{Address: a.cfg.DNSAddress(), Self: a.id, Catalog: a.directory.Catalog,
		Consul: consul, Declared: names, Sockets: a.dnsSockets})
	if err != nil {
		return err
	}
	a.closers = append(a.closers, closerFunc(func() { a.dnsServer.Close() }))
	if a.containerDNS != nil && a.cfg.Ports.DNS != 0 {
		a.containerDNS.Enable(a.nodeAddress, a.dnsServer.EnsureListening)
		a.containerDNS.AllowSharing(a.dnsServer, network.NewSharedDNSPort(allocnet.LinkPrefix(a.id)))
		a.closers = append(a.closers, closerFunc(a.removeDNSRules))
	}
	if a.networks != nil && a.cfg.Ports.DNS != 0 {
		return a.networks.OpenDNS(a.dnsServer.SocketsFor, consul)
	}
	return nil
}

// removeDNSRules removes the redirection of containers' DNS queries, unless another agent will follow.
func (a *agent) removeDNSRules() {
	if !a.cfg.Dev && !a.hasLeft() {
		return
	}
	if err := a.containerDNS.RemoveRules(); err != nil {
		a.logger.Warn("cannot remove the firewall rules for the DNS queries of containers; they have no effect without an agent", "err", err)
	}
}

// newDeclaredWatcher prepares the watch of the service names in registered jobs.
func (a *agent) newDeclaredWatcher() (*jobservices.Watcher, error) {
	client, err := api.New(api.Config{HTTP: a.localListener.HTTPClient()})
	if err != nil {
		return nil, err
	}
	return jobservices.New(jobservices.Config{File: a.dir.DeclaredServices(), Logger: a.logger,
		Query: func(ctx context.Context, q api.Query) (*api.SelfDeclaredServicesResponse, error) {
			return client.DeclaredServices(ctx, a.id, q)
		}}), nil
}

// consulNamespaces returns the function that chooses the namespace for Consul's DNS names, or nil if
// they are disabled.
func (a *agent) consulNamespaces(names *jobservices.Watcher) dns.NamespaceFunc {
	if !a.cfg.ConsulDNS {
		return nil
	}
	namespaces := &nodedns.ConsulNamespaces{Source: names, Logger: a.logger,
		AllocAt: func(address netip.Addr) *cluster.Allocation {
			if a.networks == nil {
				return nil
			}
			id, _ := a.networks.AllocAt(address)
			return a.client.Alloc(id)
		},
		HostAllocs: func() []*cluster.Allocation {
			if a.client == nil {
				return nil
			}
			return a.client.HostNetworkAllocs()
		}}
	return namespaces.Namespace
}
