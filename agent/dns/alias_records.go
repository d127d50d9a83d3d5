// This file answers the names of alias blocks and of a network's domain, which can have SRV and CNAME
// records, or not exist.

package dns

import (
	"context"
	"encoding/binary"
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/agent/internal/netaliases"
)

// recordResolver is optionally implemented by an [AliasResolver], and takes precedence over its Resolve.
type recordResolver interface {
	Lookup(name string) (r netaliases.Records, known bool)
}

// recordsAnswer packs the records for a question.
func (z *zone) recordsAnswer(r netaliases.Records, q question) *packedAnswer {
	a := &packedAnswer{}
	switch {
	case !r.Exists:
		a.rcode = dns.RcodeNameError
	case r.Target != "" && q.qtype != dns.TypeCNAME:
		a.target = r.Target
	case r.Target != "":
		a.answers.add(dns.TypeCNAME, z.ttl, wireName(r.Target)...)
	case q.qtype == dns.TypeSRV:
		z.addServices(a, r.Services)
	default:
		z.addAddresses(a, r.Addresses, q)
	}
	if len(a.answers.ends) == 0 {
		if r.Domain != "" {
			a.authority.data = wireName(r.Domain)
		} else {
			a.authority.appendOwner()
		}
		a.authority.addAfterOwner(dns.TypeSOA, negativeTTL, z.soa(q.serial))
	}
	return a
}

// addServices adds SRV records, and the addresses of their hosts.
func (z *zone) addServices(a *packedAnswer, all []netaliases.Service) {
	var glued netip.Addr // the records of one host are adjacent
	for _, s := range all {
		host := wireName(s.Host)
		if len(host) == 1 {
			continue
		}
		content := binary.BigEndian.AppendUint16([]byte{0, 1, 0, 1}, s.Port) // after the priority and the weight
		a.answers.add(dns.TypeSRV, z.ttl, append(content, host...)...)
		if s.Address.IsValid() && s.Address != glued {
			glued, a.extra.data = s.Address, append(a.extra.data, host...)
			a.extra.addAfterOwner(addressType(s.Address), z.ttl, s.Address.AsSlice())
		}
	}
}

// wireName encodes a name without a final dot. An invalid one becomes the root.
func wireName(name string) []byte {
	wire, _ := appendName(nil, strings.Split(name, ".")...)
	return append(wire, 0)
}

// maxAliasChain limits the aliases that a query follows, which can form a loop.
const maxAliasChain = 8

// followAlias returns the response to a query for an alias with a target: the CNAME records, and the
// response for the last target. A client that may not query that name gets only the former.
func (s *Server) followAlias(ctx context.Context, q *query, client netip.Addr, limit int) []byte {
	name, _, err := dns.UnpackDomainName(q.name, 0)
	if err != nil {
		return appendError(nil, q, dns.RcodeFormatError)
	}
	r := newResponder(s.zone, &s.sharedCounts, s.mayRecurse)
	r.setCatalog(s.config.Catalog())
	var chain []dns.RR
	var reply []byte
	next := *q
	for owner := name; next.target != ""; {
		if len(chain) == maxAliasChain {
			return appendError(nil, q, dns.RcodeServerFailure)
		}
		chain = append(chain, &dns.CNAME{Hdr: dns.RR_Header{Name: owner, Rrtype: dns.TypeCNAME, Class: dns.ClassINET, Ttl: s.zone.ttl}, Target: next.target + "."})
		owner, next.name, next.target = next.target+".", wireName(next.target), ""
		if found := r.lookup(&next, client); found != nil {
			reply = r.write(nil, &next, found, client, dns.MaxMsgSize)
		}
	}
	if reply == nil {
		reply = s.answerSlowly(ctx, &next, client, dns.MaxMsgSize)
	}
	var response dns.Msg
	if err = response.Unpack(reply); err == nil {
		if response.Rcode == dns.RcodeRefused {
			response.Rcode = dns.RcodeSuccess
		}
		response.Answer, response.AuthenticatedData = append(chain, response.Answer...), false
		reply, err = q.pack(&response, name, 0, limit)
	}
	if err != nil {
		return appendError(nil, q, dns.RcodeServerFailure)
	}
	return reply
}
