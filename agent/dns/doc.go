// Package dns implements the DNS server for service discovery. It answers cluster names from the
// local catalog, without a server or leader, and forwards all other queries from local clients to
// the host's resolvers.
//
// The zone, cluster.internal by default, has these names:
//
//	<service>.cluster.internal                   A, AAAA, SRV in the default namespace
//	<service>.<namespace>.ns.cluster.internal    the same in another namespace
//	<tag>.tag.<service>[.<namespace>.ns]….       only endpoints with that tag
//	_<service>._tcp[.<namespace>.ns]….           SRV in RFC 2782 form; _udp is the same
//	ingress.cluster.internal and its subdomains  A and AAAA of the ingress nodes, if any
//	<name or ID>.node.cluster.internal           the node's address
//	<address in hex>.addr.node.cluster.internal  that cluster address, as an SRV target
//
// With Config.Consul it also answers these names of Consul. They can have <datacenter>,
// <datacenter>.dc or <namespace>.ns before "consul". Those of unknown services, nodes and datacenters
// are forwarded.
//
//	[<tag>.]<service>.service.consul    A, AAAA, SRV of the registered addresses, never a virtual IP
//	_<service>._<tag>[.service].consul  the same in RFC 2782 form; _tcp selects all endpoints
//	<service>.virtual.consul            as in the zone: the virtual IP, if the catalog has one
//	<name>.node.consul                  as in the zone
//
// With Config.Aliases it also answers the aliases of the client's named networks.
//
// The addresses of nodes and endpoints have PTR records. Endpoints on the local node come first,
// and the order rotates between responses for round-robin load balancing.
//
// The goroutine that reads a query for the zone answers it directly. It uses an answer that was
// packed on the first such query after the last catalog change.
package dns
