// This file answers the aliases of named networks, which depend on the client.

package dns

import (
	"net/netip"
	"strings"

	"github.com/miekg/dns"
)

// AliasResolver resolves the names that only one client knows. Its methods must not block.
type AliasResolver interface {
	// Resolve returns the addresses of a lowercase name without a final dot. If pinFirst is set, the
	// first address stays first in every response.
	Resolve(name string) (addresses []netip.Addr, pinFirst, known bool)
	// Reverse returns the name of an address, or "".
	Reverse(netip.Addr) string
}

// aliasAnswer packs the answer to a question about an alias, or returns nil if it is about another
// name. An alias with dots can be a public name too, so only its addresses are overridden.
func (z *zone) aliasAnswer(aliases AliasResolver, q question) *packedAnswer {
	labels, a := splitLabels(q.name), &packedAnswer{}
	if address, ok := reverseAddress(labels); ok && q.qtype == dns.TypePTR {
		content, ok := appendName(nil, strings.Split(aliases.Reverse(address), ".")...)
		if !ok {
			return nil
		}
		a.answers.add(dns.TypePTR, z.ttl, append(content, 0)...)
		return a
	}
	name, mayBePublic := strings.Join(labels, "."), len(labels) > 1 && q.qtype != dns.TypeA && q.qtype != dns.TypeAAAA
	if resolver, ok := aliases.(recordResolver); ok {
		if r, known := resolver.Lookup(name); known && (!mayBePublic || r.Domain != "" || r.Target != "" || q.qtype == dns.TypeSRV) {
			return z.recordsAnswer(r, q)
		}
	}
	if mayBePublic {
		return nil
	}
	addresses, pinFirst, known := aliases.Resolve(name)
	if !known {
		return nil
	}
	if z.addAddresses(a, addresses, q); pinFirst {
		a.numLocal = 1
	}
	if len(a.answers.ends) == 0 {
		a.authority.appendOwner()
		a.authority.addAfterOwner(dns.TypeSOA, negativeTTL, z.soa(q.serial))
	}
	return a
}
