package dns

import (
	"encoding/binary"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/cluster"
)

// Counters says what a server has done since it was opened.
type Counters struct {
	Queries   uint64 // packets that asked something, of any name
	Malformed uint64 // packets that were no question, answered or not
	Refused   uint64 // names that are not ours, asked for by clients that may not, or with nobody to ask
	Forwarded uint64 // questions put to other resolvers
	Cached    uint64 // questions of others answered from memory
	Failed    uint64 // questions that no other resolver has answered
	Truncated uint64 // answers over UDP that did not fit
	Dropped   uint64 // questions, connections and answers given up for want of room, or because sending failed
}

// atomicCounters are Counters of one goroutine, or of some that are in no hurry.
type atomicCounters struct {
	queries, malformed, refused, forwarded, cached, failed, truncated, dropped atomic.Uint64

	_ [64]byte // others count in other cache lines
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

// responder answers packets one after another, for one goroutine. It keeps what it has packed until the catalog changes.
type responder struct {
	zone       *zone
	catalog    *cluster.Catalog
	answers    map[string]*packedAnswer // by name in lower case, and kind
	serial     uint32
	rotation   uint32
	counts     *atomicCounters
	key        []byte
	mayRecurse func(netip.Addr) bool
}

func newResponder(z *zone, c *atomicCounters, mayRecurse func(netip.Addr) bool) *responder {
	return &responder{zone: z, answers: map[string]*packedAnswer{}, counts: c, mayRecurse: mayRecurse, key: make([]byte, 0, maxName+2), rotation: uint32(time.Now().UnixNano())}
}

// setCatalog makes the catalog the one that is answered from.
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

// emptyCatalog is the catalog of a node that knows nobody yet.
var emptyCatalog = cluster.NewCatalog(nil)

// queryAction is what becomes of a packet.
type queryAction uint8

const (
	actionDrop    queryAction = iota
	actionReply               // the answer is written
	actionForward             // it asks for a name that is not ours
)

// reply appends the answer to a packet to out. Answers have up to limit bytes, 0 is what the client says that it takes.
// The query refers to the packet.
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
	found := r.lookup(&q)
	if found == nil {
		return out, q, actionForward
	}
	if limit == 0 {
		limit = min(int(q.size), maxUDPSize)
	}
	r.rotation++
	at := len(out)
	out = found.write(out, &q, writeOptions{limit, r.rotation, false})
	if out[at+2]&(bitTruncated>>8) != 0 {
		r.counts.truncated.Add(1)
	}
	if q.flags&bitRecursionDesired != 0 && r.mayRecurse(client) {
		out[at+3] |= bitRecursionAvailable
	}
	return out, q, actionReply
}

// lookup is the packed answer to the question, nil if the name is not ours.
func (r *responder) lookup(q *query) *packedAnswer {
	r.key = appendLower(r.key[:0], q.name)
	name := len(r.key)
	r.key = binary.BigEndian.AppendUint16(r.key, q.qtype)
	if found, ok := r.answers[string(r.key)]; ok {
		return found
	}
	found := r.zone.answer(r.catalog, question{r.key[:name], q.qtype, r.serial})
	if found != nil && found.rcode == 0 { // there is no end to names that do not exist
		if len(r.answers) >= maxPackedAnswers {
			clear(r.answers)
		}
		r.answers[string(r.key)] = found
	}
	return found
}
