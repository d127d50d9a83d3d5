// This file has the catalog lookups for Consul's DNS names.

package cluster

import (
	"net/netip"
	"slices"
)

// ServiceNamespaces returns the namespaces that have a service with the lowercase name, healthy or
// not, in any order.
func (c *Catalog) ServiceNamespaces(service string) (all []string) {
	for namespace := range c.namespaces {
		if c.services[ServiceName{Namespace: namespace, Service: service}] != nil {
			all = append(all, namespace)
		}
	}
	return all
}

// Datacenter returns the nodes of the datacenter with the lowercase name, sorted by ID.
func (c *Catalog) Datacenter(name string) []ID { return c.datacenters[name] }

// RegisteredService is like Service, but returns the registered addresses and ports even in a catalog
// with virtual IPs. Bridge networks cannot reach the host's loopback, so there an endpoint that is
// published on it has its address in its own network.
func (c *Catalog) RegisteredService(name ServiceName) (endpoints []*CatalogEndpoint, known bool) {
	if c.withoutVIPs == nil {
		return c.Service(name)
	}
	endpoints, known = c.withoutVIPs.Service(name)
	if slices.ContainsFunc(endpoints, func(e *CatalogEndpoint) bool { return e.Address.IsLoopback() }) {
		endpoints = withBridgeAddrs(endpoints)
	}
	return endpoints, known
}

// HasAddress reports whether an SRV record can have the address as its target. Unlike Address, it
// includes virtual IPs and the addresses in bridge networks.
func (c *Catalog) HasAddress(a netip.Addr) bool {
	if c.addresses[a] != nil {
		return true
	}
	if c.withoutVIPs == nil {
		return false
	}
	for _, o := range c.services {
		if len(o.visible) == 1 && o.visible[0].Address == a {
			return true
		}
	}
	return slices.ContainsFunc(c.all, func(e CatalogEndpoint) bool { return e.Inner.Addr() == a })
}
