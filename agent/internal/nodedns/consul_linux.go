// This file chooses the namespace for a Consul DNS name, by the sender of the query.

package nodedns

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// ScopeSource provides the service scope; see jobservices.Watcher.
type ScopeSource interface {
	Scope(jobIndex uint64) (scope *cluster.ServiceScope, settled bool)
	Await(ctx context.Context, jobIndex uint64)
}

// ConsulNamespaces implements dns.NamespaceFunc.
type ConsulNamespaces struct {
	Source ScopeSource
	// AllocAt returns the allocation that has the address in its own network, or nil.
	AllocAt func(netip.Addr) *cluster.Allocation
	// HostAllocs returns this node's allocations whose queries may come from any local address.
	HostAllocs func() []*cluster.Allocation
	Logger     *slog.Logger

	warned sync.Map // the service names that were logged
}

// Namespace implements dns.NamespaceFunc. It uses the servers' data only if gossip does not settle
// the query, so that a cluster with one namespace rarely needs them.
func (n *ConsulNamespaces) Namespace(q dns.NamespaceQuery) (string, func(context.Context)) {
	client, jobIndex := n.identify(q)
	running := q.Catalog.ServiceNamespaces(q.Service)
	if own := client.OwnNamespace(running); own != "" {
		return own, nil
	}
	scope, settled := n.Source.Scope(jobIndex)
	namespace := scope.NamespaceFor(client, q.Service, running)
	if !settled {
		return namespace, func(ctx context.Context) { n.Source.Await(ctx, jobIndex) }
	}
	if namespace == "" && scope != nil {
		n.explain(q.Service, scope.Owners(q.Service, running))
	}
	return namespace, nil
}

// identify returns the possible senders of a query, and the index of the newest of their jobs.
func (n *ConsulNamespaces) identify(q dns.NamespaceQuery) (client cluster.DNSClient, jobIndex uint64) {
	var allocs []*cluster.Allocation
	if alloc := n.AllocAt(q.Client); alloc != nil {
		allocs, client.Identified = []*cluster.Allocation{alloc}, true
	} else if q.Local {
		allocs = n.HostAllocs()
	}
	for _, alloc := range allocs {
		client.Callers = append(client.Callers, alloc.ServiceCaller())
		jobIndex = max(jobIndex, alloc.Job.JobModifyIndex)
	}
	return client, jobIndex
}

// explain logs, once per name, why a service that exists was not returned.
func (n *ConsulNamespaces) explain(service string, owners []string) {
	if len(owners) == 0 {
		return
	}
	if _, before := n.warned.LoadOrStore(service, true); before {
		return
	}
	why := fmt.Sprintf("the caller may not read namespace %q, or a job in its own namespace may declare the name", owners[0])
	if len(owners) > 1 {
		why = fmt.Sprintf("the namespaces %q all declare it", owners)
	}
	n.Logger.Warn("cannot choose a namespace for a Consul DNS name, so the query is forwarded; use NAME.service.NAMESPACE.ns.consul", "name", service, "why", why)
}
