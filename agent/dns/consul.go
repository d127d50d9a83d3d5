// This file answers Consul's DNS names from the catalog.

package dns

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/cluster"
)

// consulDomain is the top-level domain of Consul's names.
const consulDomain = "consul"

// NamespaceQuery asks which namespace a client means by a service name.
type NamespaceQuery struct {
	Catalog *cluster.Catalog
	Client  netip.Addr
	Local   bool   // the client is this host, or a container on it
	Service string // lowercase
}

// NamespaceFunc returns the lowercase namespace for a query, or "" if there is none. It is called
// concurrently and must not block. If its data is outdated, it also returns a function that waits
// briefly for newer data. The server calls that, and then asks once more.
type NamespaceFunc func(NamespaceQuery) (namespace string, wait func(context.Context))

// The kinds of Consul names, by the label that follows the service or node.
const (
	consulService = "service"
	consulVirtual = "virtual"
	consulNode    = "node"
)

// consulName is a parsed name in Consul's domain.
type consulName struct {
	kind                string
	cluster.ServiceName          // Namespace is "" if the name has none
	protocol            bool     // Tag is "tcp" or "udp" in the form of RFC 2782
	node                []string // the labels before "node"
	datacenter          string
}

// parseConsulName parses the labels before the domain. It reports false for other kinds of names,
// such as prepared queries.
func parseConsulName(labels []string) (n consulName, ok bool) {
	for range 2 { // NAMESPACE.ns and DATACENTER.dc, in either order
		last := len(labels) - 1
		switch {
		case last >= 3 && labels[last] == "ns" && n.Namespace == "":
			n.Namespace, labels = labels[last-1], labels[:last-1]
		case last >= 3 && labels[last] == "dc" && n.datacenter == "":
			n.datacenter, labels = labels[last-1], labels[:last-1]
		}
	}
	isKind := func(label string) bool {
		return label == consulService || label == consulVirtual || label == consulNode
	}
	isRFC2782 := func(name []string) bool {
		return len(name) == 2 && len(name[0]) > 1 && name[0][0] == '_' && len(name[1]) > 1 && name[1][0] == '_'
	}
	if last := len(labels) - 1; last >= 2 && n.datacenter == "" && !isKind(labels[last]) {
		n.datacenter, labels = labels[last], labels[:last]
	}
	if isRFC2782(labels) { // this form may omit "service"
		labels = append(slices.Clip(labels), consulService)
	}
	last := len(labels) - 1
	if last < 1 || !isKind(labels[last]) {
		return n, false
	}
	n.kind, labels = labels[last], labels[:last]
	switch {
	case n.kind == consulNode:
		n.node = labels
	case n.kind == consulService && isRFC2782(labels):
		n.Service, n.Tag = labels[0][1:], labels[1][1:]
		n.protocol = n.Tag == "tcp" || n.Tag == "udp"
	default:
		n.Service, n.Tag = labels[last-1], strings.Join(labels[:last-1], ".")
	}
	return n, n.kind != consulVirtual || n.Tag == ""
}

// lookupConsul returns the answer to a name in Consul's domain. It returns nil if the cluster does not
// know the name, or if it has set q.wait. r.key must hold the name and the query type.
func (r *responder) lookupConsul(q *query, client netip.Addr) *packedAnswer {
	name := r.key[:len(q.name)]
	labels := splitLabels(name)
	n, ok := parseConsulName(labels[:len(labels)-1])
	if !ok || n.datacenter != "" && r.catalog.Datacenter(n.datacenter) == nil {
		return nil
	}
	declared := false // the service exists, though the catalog may lack it
	if n.kind != consulNode && n.Namespace == "" {
		namespace, wait := r.zone.consulNamespace(NamespaceQuery{r.catalog, client, r.mayRecurse(client), n.Service})
		if wait != nil && q.wait == nil {
			q.wait = wait
			return nil
		}
		if namespace == "" {
			return nil
		}
		n.Namespace, declared = namespace, true
	}
	key := string(r.key) + n.Namespace
	if found, ok := r.answers[key]; ok {
		return found
	}
	found := r.zone.consul.consulAnswer(r.catalog, n, declared, question{name, q.qtype, r.serial})
	if found != nil && found.rcode == 0 {
		r.cache(key, found)
	}
	return found
}

// consulAnswer packs the answer to a name whose namespace is known. It returns nil if the service or
// node does not exist.
func (z *zone) consulAnswer(c *cluster.Catalog, n consulName, declared bool, q question) *packedAnswer {
	a := &packedAnswer{}
	if n.kind == consulNode {
		if !z.addNode(a, c, n.node, q) {
			return nil
		}
		return z.complete(a, true, q)
	}
	find := c.RegisteredService
	if n.kind == consulVirtual {
		find = c.Service
	}
	endpoints, known := find(cluster.ServiceName{Namespace: n.Namespace, Service: n.Service})
	if !known && !declared {
		return nil
	}
	exists := true
	if n.Tag != "" && !(n.protocol && n.Tag == "tcp") {
		if tagged, hasTag := find(n.ServiceName); hasTag || !n.protocol {
			endpoints, exists = tagged, hasTag
		}
	}
	if nodes := c.Datacenter(n.datacenter); n.datacenter != "" && n.kind == consulService {
		endpoints = slices.DeleteFunc(slices.Clone(endpoints), func(e *cluster.CatalogEndpoint) bool {
			_, found := slices.BinarySearchFunc(nodes, e.Node, cluster.ID.Compare)
			return !found
		})
	}
	z.addEndpoints(a, c, endpoints, q)
	return z.complete(a, exists, q)
}

// isUnknownConsulName reports whether an upstream's response denies a name in Consul's domain.
func isUnknownConsulName(response *dns.Msg, name string) bool {
	return response.Rcode == dns.RcodeNameError && strings.HasSuffix(name, "."+consulDomain+".")
}
