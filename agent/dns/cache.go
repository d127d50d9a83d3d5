// This file implements the LRU cache for forwarded DNS responses.

package dns

import (
	"container/list"
	"slices"
	"time"

	"github.com/miekg/dns"
)

// Limits of the forwarding cache.
const (
	maxCached           = 4096
	maxCachedBytes      = 8 << 20
	maxCacheTTL         = time.Hour
	maxNegativeCacheTTL = 5 * time.Minute // for NXDOMAIN and NODATA
)

// responseCache is an LRU cache of upstream responses that honors their TTLs. Its owner must
// synchronize access.
type responseCache struct {
	entries map[cacheKey]*list.Element
	order   *list.List // of *cacheEntry, most recently used first
	bytes   int
}

type cacheEntry struct {
	key      cacheKey
	response *dns.Msg
	size     int
	storedAt time.Time
	expires  time.Time
}

func newCache() *responseCache {
	return &responseCache{entries: map[cacheKey]*list.Element{}, order: list.New()}
}

// get returns the cached response and its age in seconds.
func (c *responseCache) get(key cacheKey, now time.Time) (*dns.Msg, uint32, bool) {
	at, ok := c.entries[key]
	if !ok {
		return nil, 0, false
	}
	e := at.Value.(*cacheEntry)
	if !now.Before(e.expires) {
		c.remove(at)
		return nil, 0, false
	}
	c.order.MoveToFront(at)
	return e.response, uint32(max(now.Sub(e.storedAt), 0) / time.Second), true
}

func (c *responseCache) remove(at *list.Element) {
	e := c.order.Remove(at).(*cacheEntry)
	delete(c.entries, e.key)
	c.bytes -= e.size
}

// add caches a response if its TTL allows. The response must not be modified afterwards.
func (c *responseCache) add(key cacheKey, answer *dns.Msg, now time.Time) {
	ttl := cacheTTL(answer)
	if ttl <= 0 {
		return
	}
	if at, ok := c.entries[key]; ok {
		c.remove(at)
	}
	e := &cacheEntry{key, answer, 8*answer.Len() + 512, now, now.Add(ttl)} // unpacked records are several times larger
	c.entries[key] = c.order.PushFront(e)
	c.bytes += e.size
	for c.order.Len() > maxCached || c.bytes > maxCachedBytes && c.order.Len() > 1 {
		c.remove(c.order.Back())
	}
}

// cacheTTL returns how long a response may be cached. A negative response uses its SOA record (RFC
// 2308), and is not cached without one.
func cacheTTL(m *dns.Msg) time.Duration {
	if m.Truncated {
		return 0
	}
	if m.Rcode == dns.RcodeNameError || len(m.Answer) == 0 || !hasRequestedType(m) {
		for _, r := range m.Ns {
			if soa, ok := r.(*dns.SOA); ok {
				return min(time.Duration(min(soa.Hdr.Ttl, soa.Minttl))*time.Second, minTTL(m.Answer, maxNegativeCacheTTL))
			}
		}
		return 0
	}
	return minTTL(m.Ns, minTTL(m.Answer, maxCacheTTL))
}

// hasRequestedType reports whether the response has a record of the queried type, and not just a
// CNAME.
func hasRequestedType(m *dns.Msg) bool {
	qtype := m.Question[0].Qtype
	return slices.ContainsFunc(m.Answer, func(r dns.RR) bool {
		return r.Header().Rrtype == qtype || qtype == dns.TypeANY
	})
}

// minTTL returns the lowest TTL of the records, capped at limit.
func minTTL(records []dns.RR, limit time.Duration) time.Duration {
	for _, r := range records {
		limit = min(limit, time.Duration(r.Header().Ttl)*time.Second)
	}
	return limit
}
