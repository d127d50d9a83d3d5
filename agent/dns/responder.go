// This file answers DNS queries for the cluster's zone and caches the packed answers.

package dns

import (
	"encoding/binary"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/cluster"
)

// Counters holds a server's totals since it was opened.
type Counters struct {
	Queries   uint64 // queries for any name
	Malformed uint64 // invalid packets, whether answered or not
	Refused   uint64 // external names, if the client may not recurse or there is no upstream
	Forwarded uint64 // queries sent upstream
	Cached    uint64 // external queries answered from the cache
	Failed    uint64 // queries that no upstream answered
	Truncated uint64 // truncated UDP responses
	Dropped   uint64 // queries, connections and responses dropped at a limit or on a send error
}

// atomicCounters holds the Counters of one goroutine, or of several that are off the hot path.
type atomicCounters struct {
	queries, malformed, refused, forwarded, cached, failed, truncated, dropped atomic.Uint64

	_ [64]byte // padding against false sharing
}

func (c *atomicCounters) addTo(sum *Counters) {
	sum.Queries += c.queries.Load()
	sum.Malformed += c.malformed.Load()
	sum.Refused += c.refused.Load()
	sum.Forwarded += c.forwarded.Load()
	sum.Cached += c.cached.Load()
	sum.Failed += c.failed.Load()
	sum.Truncated += c.truncated.Load()
	sum.Dropped += c.dropped.Load()
}

// responder answers queries sequentially for one goroutine. It caches packed answers until the
// catalog changes.
type responder struct {
	zone       *zone
	catalog    *cluster.Catalog
	answers    map[string]*packedAnswer // by lowercase name, query type and, for Consul's names, namespace
	serial     uint32
	rotation   uint32
	counts     *atomicCounters
	key        []byte
	mayRecurse func(netip.Addr) bool
}

func newResponder(z *zone, c *atomicCounters, mayRecurse func(netip.Addr) bool) *responder {
	return &responder{zone: z, answers: map[string]*packedAnswer{}, counts: c, mayRecurse: mayRecurse, key: make([]byte, 0, maxName+2), rotation: uint32(time.Now().UnixNano())}
}

// setCatalog sets the catalog to answer from.
func (r *responder) setCatalog(c *cluster.Catalog) {
	if c == nil {
		c = emptyCatalog
	}
	if r.catalog != c {
		r.catalog = c
		r.serial = uint32(time.Now().Unix())
		clear(r.answers)
	}
}

// emptyCatalog stands in for a nil catalog.
var emptyCatalog = cluster.NewCatalog(nil)

// queryAction says how to handle a packet.
type queryAction uint8

const (
	actionDrop    queryAction = iota
	actionReply               // the response is ready
	actionForward             // the name is not ours, or the query must wait
)

// reply appends the response to a packet to out. limit is the maximum response size; 0 uses the
// size that the client advertises. The returned query aliases packet.
func (r *responder) reply(out, packet []byte, client netip.Addr, limit int) ([]byte, query, queryAction) {
	q, rcode, ok := parseQuery(packet)
	if !ok {
		r.counts.malformed.Add(1)
		return out, q, actionDrop
	}
	r.counts.queries.Add(1)
	switch {
	case rcode != 0:
		r.counts.malformed.Add(1)
	case q.edns && q.version != 0:
		rcode = dns.RcodeBadVers
	case q.class != dns.ClassINET, q.qtype == dns.TypeAXFR, q.qtype == dns.TypeIXFR:
		rcode = dns.RcodeRefused
	}
	if rcode != 0 {
		return appendError(out, &q, rcode), q, actionReply
	}
	found := r.lookup(&q, client)
	if found == nil {
		return out, q, actionForward
	}
	out = r.write(out, &q, found, client, limit)
	return out, q, actionReply
}

// write appends the response with our answer to out. limit is as in reply.
func (r *responder) write(out []byte, q *query, found *packedAnswer, client netip.Addr, limit int) []byte {
	if limit == 0 {
		limit = min(int(q.size), maxUDPSize)
	}
	r.rotation++
	at := len(out)
	out = found.write(out, q, writeOptions{limit, r.rotation, false})
	if out[at+2]&(bitTruncated>>8) != 0 {
		r.counts.truncated.Add(1)
	}
	if q.flags&bitRecursionDesired != 0 && r.mayRecurse(client) {
		out[at+3] |= bitRecursionAvailable
	}
	return out
}

// lookup returns the packed answer to the query, or nil if the name is not ours, or if q.wait or
// q.target was set.
func (r *responder) lookup(q *query, client netip.Addr) *packedAnswer {
	r.key = appendLower(r.key[:0], q.name)
	name := len(r.key)
	if r.zone.aliases != nil {
		if aliases := r.zone.aliases(client); aliases != nil {
			if found := r.zone.aliasAnswer(aliases, question{r.key, q.qtype, r.serial}); found != nil {
				if q.target = found.target; q.target != "" {
					return nil
				}
				return found
			}
		}
	}
	r.key = binary.BigEndian.AppendUint16(r.key, q.qtype)
	if found, ok := r.answers[string(r.key)]; ok {
		return found
	}
	if consul := r.zone.consul; consul != nil && consul.contains(r.key[:name]) && !r.zone.contains(r.key[:name]) {
		return r.lookupConsul(q, client)
	}
	found := r.zone.answer(r.catalog, question{r.key[:name], q.qtype, r.serial})
	if found != nil && found.rcode == 0 { // do not cache NXDOMAIN: there are unlimited such names
		r.cache(string(r.key), found)
	}
	return found
}

func (r *responder) cache(key string, found *packedAnswer) {
	if len(r.answers) >= maxPackedAnswers {
		clear(r.answers)
	}
	r.answers[key] = found
}
