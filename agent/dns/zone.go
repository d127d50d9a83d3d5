// This file builds the A, AAAA, SRV and PTR records for service discovery from the catalog.

package dns

import (
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/cluster"
)

// negativeTTL is how many seconds resolvers may cache a negative response.
const negativeTTL = 1

// zone builds answers for the cluster's names from a catalog. It is pure logic without I/O.
type zone struct {
	wire   []byte   // the lowercase zone name in wire form
	labels []string // the same name as labels
	self   cluster.ID
	ttl    uint32 // seconds

	// consul is Consul's domain, and consulNamespace is Config.Consul. Both are nil if that is.
	consul          *zone
	consulNamespace NamespaceFunc

	aliases func(netip.Addr) AliasResolver // Config.Aliases
}

func newZone(name string, self cluster.ID, ttl uint32) (*zone, error) {
	all := strings.Split(strings.ToLower(strings.Trim(name, ".")), ".")
	wire, ok := appendName(nil, all...)
	if !ok || len(wire) > maxName/2 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read DNS zone %.80q: expected a name such as cluster.internal", name)
	}
	return &zone{wire: append(wire, 0), labels: all, self: self, ttl: ttl}, nil
}

// contains reports whether a lowercase name in wire form is in the zone.
func (z *zone) contains(name []byte) bool {
	at := len(name) - len(z.wire)
	if at < 0 || string(name[at:]) != string(z.wire) {
		return false
	}
	for i := 0; i <= at; i += 1 + int(name[i]) { // the suffix must start at a label boundary
		if i == at {
			return true
		}
	}
	return false
}

// question holds the inputs for packing an answer.
type question struct {
	name   []byte // in wire form and lower case
	qtype  uint16
	serial uint32
}

// answer packs the catalog's answer to a question. It returns nil if the name is not ours.
func (z *zone) answer(c *cluster.Catalog, q question) *packedAnswer {
	all := splitLabels(q.name)
	if !z.contains(q.name) {
		return z.reverseAnswer(c, all, q)
	}
	a := &packedAnswer{}
	return z.complete(a, z.fill(a, c, all[:len(all)-len(z.labels)], q), q)
}

// complete adds the response code, and the SOA record of a negative answer.
func (z *zone) complete(a *packedAnswer, known bool, q question) *packedAnswer {
	switch {
	case !known:
		a.rcode = dns.RcodeNameError
	case q.qtype == dns.TypeANY && len(a.answers.ends) == 0:
		a.answers.add(dns.TypeHINFO, z.ttl, []byte("\x07RFC8482\x00")...)
	}
	if len(a.answers.ends) == 0 {
		a.authority.data = pointerToZone(a.authority.data, q, z)
		a.authority.addAfterOwner(dns.TypeSOA, negativeTTL, z.soa(q.serial))
	}
	return a
}

// pointerToZone appends a compression pointer to the zone suffix of the question's name.
func pointerToZone(to []byte, q question, z *zone) []byte {
	return binary.BigEndian.AppendUint16(to, 0xc000|uint16(headerSize+len(q.name)-len(z.wire)))
}

func (z *zone) soa(serial uint32) []byte {
	content := z.nsName()
	content, _ = appendName(content, "hostmaster")
	content = append(content, z.wire...)
	for _, n := range []uint32{serial, 60, 10, 3600, negativeTTL} {
		content = binary.BigEndian.AppendUint32(content, n)
	}
	return content
}

// nsName returns the target of the zone's NS record, which is this node.
func (z *zone) nsName() []byte {
	name, _ := appendName(nil, z.self.String(), "node")
	return append(name, z.wire...)
}

// ingressLabel resolves to the ingress nodes, as do its subdomains. A service with that name takes
// precedence for the name itself, but not for the subdomains.
const ingressLabel = "ingress"

// fill adds the records for a name, given as its labels without the zone, and reports whether the
// name exists. A name also exists if only its subdomains do (RFC 8020).
func (z *zone) fill(a *packedAnswer, c *cluster.Catalog, name []string, q question) bool {
	if len(name) == 0 {
		z.addApex(a, c, q)
		return true
	}
	last := len(name) - 1
	if name[last] == "node" {
		return last == 0 || z.addNode(a, c, name[:last], q)
	}
	namespace, hasNamespace := cluster.DefaultNamespace, name[last] == "ns"
	if hasNamespace {
		if last == 0 {
			return true
		}
		namespace, name = name[last-1], name[:last-1]
		if len(name) == 0 {
			return c.Namespace(namespace)
		}
		last = len(name) - 1
	}
	wanted, proto := parseServiceName(name)
	if at := c.Ingresses(); last > 0 && wanted.Service == "" && !proto && name[last] == ingressLabel && len(at) > 0 && !hasNamespace {
		z.addAddresses(a, at, q)
		return true
	}
	if wanted.Service == "" {
		return proto && len(name) == 1 && c.Namespace(namespace)
	}
	wanted.Namespace = namespace
	endpoints, known := c.Service(wanted)
	if at := c.Ingresses(); last == 0 && name[0] == ingressLabel && len(at) > 0 && !known && !hasNamespace {
		z.addAddresses(a, at, q)
		return true
	}
	if proto && q.qtype != dns.TypeSRV {
		return known
	}
	if last > 0 && name[0] == "tag" && wanted.Tag == "" {
		return known // tag.<service> exists only as the parent of tags
	}
	z.addEndpoints(a, c, endpoints, q)
	return known
}

// parseServiceName parses the labels before the namespace. proto reports whether they end in _tcp
// or _udp, as in RFC 2782.
func parseServiceName(name []string) (s cluster.ServiceName, proto bool) {
	last := len(name) - 1
	if name[last] == "_tcp" || name[last] == "_udp" {
		if last == 1 && len(name[0]) > 1 && name[0][0] == '_' {
			s.Service = name[0][1:]
		}
		return s, true
	}
	switch {
	case last == 0:
		s.Service = name[0]
	case name[last-1] == "tag":
		s.Service, s.Tag = name[last], strings.Join(name[:last-1], ".")
	}
	return s, false
}

func (z *zone) addApex(a *packedAnswer, c *cluster.Catalog, q question) {
	switch q.qtype {
	case dns.TypeSOA:
		a.answers.add(dns.TypeSOA, z.ttl, z.soa(q.serial)...)
	case dns.TypeNS:
		a.answers.add(dns.TypeNS, z.ttl, z.nsName()...)
		addresses, _ := c.Node(z.self.String())
		for _, address := range addresses {
			z.addGlue(a, q, address, z.self.String(), "node")
		}
	}
}

// addGlue adds an address record for a name in the zone to the additional section.
func (z *zone) addGlue(a *packedAnswer, q question, address netip.Addr, name ...string) {
	a.extra.data, _ = appendName(a.extra.data, name...)
	a.extra.data = pointerToZone(a.extra.data, q, z)
	a.extra.addAfterOwner(addressType(address), z.ttl, address.AsSlice())
}

func (z *zone) addNode(a *packedAnswer, c *cluster.Catalog, name []string, q question) bool {
	addresses, known := c.Node(strings.Join(name, "."))
	if !known && name[len(name)-1] == "addr" {
		if len(name) == 1 {
			return true
		}
		raw, err := hex.DecodeString(name[0])
		address, ok := netip.AddrFromSlice(raw)
		if err != nil || !ok || len(name) != 2 {
			return false
		}
		known = c.HasAddress(address)
		addresses = []netip.Addr{address}
	}
	if !known {
		return false
	}
	z.addAddresses(a, addresses, q)
	return true
}

// addAddresses adds the addresses that match the query type.
func (z *zone) addAddresses(a *packedAnswer, all []netip.Addr, q question) {
	for _, address := range all {
		if q.qtype == addressType(address) {
			a.answers.add(q.qtype, z.ttl, address.AsSlice()...)
		}
	}
}

// addEndpoints adds A, AAAA or SRV records for the endpoints, with those on this node first.
func (z *zone) addEndpoints(a *packedAnswer, c *cluster.Catalog, endpoints []*cluster.CatalogEndpoint, q question) {
	if q.qtype != dns.TypeA && q.qtype != dns.TypeAAAA && q.qtype != dns.TypeSRV {
		return
	}
	seen := make(map[netip.AddrPort]bool, len(endpoints))
	glued := map[netip.Addr]bool{}
	add := func(e *cluster.CatalogEndpoint) {
		at := netip.AddrPortFrom(e.Address, e.Port)
		if q.qtype != dns.TypeSRV {
			at = netip.AddrPortFrom(e.Address, 0)
		}
		if seen[at] || (q.qtype != dns.TypeSRV && q.qtype != addressType(e.Address)) {
			return
		}
		seen[at] = true
		if q.qtype != dns.TypeSRV {
			a.answers.add(q.qtype, z.ttl, e.Address.AsSlice()...)
			return
		}
		target := z.srvTarget(c, e)
		content := binary.BigEndian.AppendUint16([]byte{0, 1}, max(e.Weight, 1)) // after the priority
		content = binary.BigEndian.AppendUint16(content, e.Port)
		content, _ = appendName(content, target...)
		a.answers.add(dns.TypeSRV, z.ttl, append(content, z.wire...)...)
		if !glued[e.Address] {
			glued[e.Address] = true
			z.addGlue(a, q, e.Address, target...)
		}
	}
	for _, e := range endpoints {
		if e.Node == z.self {
			add(e)
		}
	}
	a.numLocal = len(a.answers.ends)
	for _, e := range endpoints {
		add(e)
	}
}

// srvTarget returns the SRV target for an endpoint, relative to the zone. It is the node's name if
// that resolves to exactly the endpoint's address, and otherwise the address in hex.
func (z *zone) srvTarget(c *cluster.Catalog, e *cluster.CatalogEndpoint) []string {
	name := append(strings.Split(e.NodeName, "."), "node")
	addresses, _ := c.Node(e.NodeName)
	if _, ok := appendName(slices.Clone(z.wire), name...); ok && len(e.NodeName) < maxName/3 && len(addresses) == 1 && addresses[0] == e.Address {
		return name
	}
	return []string{hex.EncodeToString(e.Address.AsSlice()), "addr", "node"}
}

// maxPTRNodes limits the node names in a PTR answer.
const maxPTRNodes = 8

// reverseAnswer answers a reverse lookup of a cluster address. It returns nil for any other name.
func (z *zone) reverseAnswer(c *cluster.Catalog, name []string, q question) *packedAnswer {
	address, ok := reverseAddress(name)
	if !ok {
		return nil
	}
	nodes, services, known := c.Address(address)
	if !known {
		return nil
	}
	a := &packedAnswer{}
	if q.qtype != dns.TypePTR {
		a.authority.appendOwner()
		a.authority.addAfterOwner(dns.TypeSOA, negativeTTL, z.soa(q.serial))
		return a
	}
	for _, node := range nodes[:min(len(nodes), maxPTRNodes)] {
		z.addPTR(a, append(strings.Split(node, "."), "node"))
	}
	for _, s := range services {
		if s.Namespace == cluster.DefaultNamespace {
			z.addPTR(a, []string{s.Service})
		} else {
			z.addPTR(a, []string{s.Service, s.Namespace, "ns"})
		}
	}
	return a
}

// addPTR adds a PTR record, unless the name cannot be encoded.
func (z *zone) addPTR(a *packedAnswer, name []string) {
	content, ok := appendName(nil, name...)
	if ok && len(content)+len(z.wire) <= maxName {
		a.answers.add(dns.TypePTR, z.ttl, append(content, z.wire...)...)
	}
}

// reverseAddress returns the address for a name in in-addr.arpa or ip6.arpa.
func reverseAddress(name []string) (netip.Addr, bool) {
	n := len(name)
	if n < 6 || name[n-1] != "arpa" {
		return netip.Addr{}, false
	}
	digits := slices.Clone(name[:n-2])
	slices.Reverse(digits)
	switch {
	case name[n-2] == "in-addr" && len(digits) == 4:
		address, err := netip.ParseAddr(strings.Join(digits, "."))
		return address, err == nil
	case name[n-2] == "ip6" && len(digits) == 32:
		raw, err := hex.DecodeString(strings.Join(digits, ""))
		address, ok := netip.AddrFromSlice(raw)
		return address, err == nil && ok
	}
	return netip.Addr{}, false
}
