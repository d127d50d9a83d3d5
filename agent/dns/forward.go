// This file implements DNS forwarding to upstream resolvers.

package dns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	attemptTimeout  = 1500 * time.Millisecond // per query and upstream
	upstreamBackoff = 10 * time.Second        // how long an unresponsive upstream is tried last
	maxUpstreams    = 4
)

// forwarder forwards queries to upstream resolvers. It coalesces identical queries and caches the
// responses.
type forwarder struct {
	upstreams func() []string
	isOwnAddr func(netip.AddrPort) bool
	counts    *atomicCounters

	mu           sync.Mutex
	cache        *responseCache
	inFlight     map[cacheKey]*pendingQuery
	backoffUntil map[string]time.Time // for unresponsive upstreams
}

// cacheKey holds the parts of a query that determine an upstream's response.
type cacheKey struct {
	name             string // lowercase, in presentation form
	qtype            uint16
	dnssec           bool
	checkingDisabled bool
}

// pendingQuery is a forwarded query in flight. answer is set when done is closed, and is nil on
// failure.
type pendingQuery struct {
	done   chan struct{}
	answer *dns.Msg
}

func newForwarder(upstreams func() []string, isOwnAddr func(netip.AddrPort) bool, c *atomicCounters) *forwarder {
	return &forwarder{upstreams: upstreams, isOwnAddr: isOwnAddr, counts: c, cache: newCache(), inFlight: map[cacheKey]*pendingQuery{}, backoffUntil: map[string]time.Time{}}
}

// answer returns the response to a query, at most limit bytes long. Failures are returned as DNS
// error responses.
func (f *forwarder) answer(ctx context.Context, q *query, limit int) []byte {
	name, _, err := dns.UnpackDomainName(q.name, 0)
	if err != nil {
		return appendError(nil, q, dns.RcodeFormatError)
	}
	if q.flags&bitRecursionDesired == 0 { // non-recursive queries must not read the cache either
		f.counts.refused.Add(1)
		return appendError(nil, q, dns.RcodeRefused)
	}
	key := cacheKey{dns.CanonicalName(name), q.qtype, q.dnssec, q.flags&bitCheckingDisabled != 0}
	found, age, err := f.resolve(ctx, key)
	switch {
	case errors.Is(err, errNoUpstream):
		f.counts.refused.Add(1)
		return appendError(nil, q, dns.RcodeRefused)
	case err != nil:
		f.counts.failed.Add(1)
		return appendError(nil, q, dns.RcodeServerFailure)
	}
	if isUnknownConsulName(found, key.name) { // a job may register it at any moment, so clients must not cache this
		age = math.MaxUint32
	}
	packet, err := q.pack(found, name, age, limit)
	if err != nil {
		f.counts.failed.Add(1)
		return appendError(nil, q, dns.RcodeServerFailure)
	}
	return packet
}

// pack encodes an upstream response as the response to q, with TTLs reduced by age seconds.
func (q *query) pack(found *dns.Msg, name string, age uint32, limit int) ([]byte, error) {
	m := &dns.Msg{MsgHdr: dns.MsgHdr{
		Id: q.id, Response: true, RecursionDesired: true, RecursionAvailable: true, Rcode: found.Rcode,
		AuthenticatedData: found.AuthenticatedData, CheckingDisabled: q.flags&bitCheckingDisabled != 0,
	}}
	m.Question = []dns.Question{{Name: name, Qtype: q.qtype, Qclass: q.class}}
	m.Answer, m.Ns, m.Extra = withReducedTTL(found.Answer, name, age), withReducedTTL(found.Ns, name, age), withReducedTTL(found.Extra, name, age)
	if q.edns {
		m.SetEdns0(maxUDPSize, q.dnssec)
	}
	m.Compress = true
	m.Truncate(limit)
	return m.Pack()
}

// withReducedTTL copies the records, except OPT, and subtracts age from their TTLs. The queried
// name keeps the client's letter case.
func withReducedTTL(records []dns.RR, name string, age uint32) []dns.RR {
	var all []dns.RR
	for _, r := range records {
		header := r.Header()
		if header.Rrtype == dns.TypeOPT {
			continue
		}
		r = dns.Copy(r)
		header = r.Header()
		header.Ttl -= min(age, header.Ttl)
		if strings.EqualFold(header.Name, name) {
			header.Name = name
		}
		all = append(all, r)
	}
	return all
}

var errNoUpstream = errors.New("forward DNS query: this host has no upstream resolver")

// resolve returns the response from the cache or an upstream, and its age in seconds.
func (f *forwarder) resolve(ctx context.Context, key cacheKey) (*dns.Msg, uint32, error) {
	f.mu.Lock()
	if found, age, ok := f.cache.get(key, time.Now()); ok {
		f.mu.Unlock()
		f.counts.cached.Add(1)
		return found, age, nil
	}
	pending, ok := f.inFlight[key]
	if !ok {
		pending = &pendingQuery{done: make(chan struct{})}
		f.inFlight[key] = pending
	}
	f.mu.Unlock()
	if ok {
		select {
		case <-pending.done:
		case <-ctx.Done():
			return nil, 0, ctx.Err()
		}
		if pending.answer == nil {
			return nil, 0, errors.New("forward DNS query: the same query failed recently")
		}
		return pending.answer, 0, nil
	}
	answer, err := f.queryUpstreams(ctx, key)
	f.mu.Lock()
	defer f.mu.Unlock()
	pending.answer = answer
	delete(f.inFlight, key)
	close(pending.done)
	if err == nil {
		f.cache.add(key, answer, time.Now())
	}
	return answer, 0, err
}

// queryUpstreams tries the upstreams in order, in up to two passes, until one answers.
func (f *forwarder) queryUpstreams(ctx context.Context, key cacheKey) (*dns.Msg, error) {
	all := f.orderedUpstreams(time.Now())
	if len(all) == 0 {
		return nil, errNoUpstream
	}
	f.counts.forwarded.Add(1)
	var last error
	for range 2 {
		for _, upstream := range all {
			m, err := exchange(ctx, key, upstream)
			f.recordResult(upstream, err, time.Now())
			if err == nil {
				return m, nil
			}
			if last = err; ctx.Err() != nil {
				return nil, last
			}
		}
	}
	return nil, last
}

// orderedUpstreams returns the upstreams to try. It omits this server and puts recently
// unresponsive ones last.
func (f *forwarder) orderedUpstreams(now time.Time) []string {
	var ready, backedOff []string
	configured := f.upstreams()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, upstream := range configured {
		at, err := netip.ParseAddrPort(upstream)
		switch {
		case err != nil || f.isOwnAddr(at):
		case now.Before(f.backoffUntil[upstream]):
			backedOff = append(backedOff, upstream)
		default:
			ready = append(ready, upstream)
		}
	}
	all := append(ready, backedOff...)
	return all[:min(len(all), maxUpstreams)]
}

// recordResult updates an upstream's backoff after a query.
func (f *forwarder) recordResult(upstream string, err error, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, ok := errors.AsType[net.Error](err); ok { // no response; a refusal only concerns the name
		f.backoffUntil[upstream] = now.Add(upstreamBackoff)
		maps.DeleteFunc(f.backoffUntil, func(_ string, until time.Time) bool { return now.After(until) })
	} else {
		delete(f.backoffUntil, upstream)
	}
}

// exchange queries one upstream over UDP, with a random port and ID. It retries without EDNS if the
// upstream rejects that, and over TCP if the response is truncated.
func exchange(ctx context.Context, key cacheKey, upstream string) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	m := &dns.Msg{}
	m.SetQuestion(key.name, key.qtype)
	m.CheckingDisabled = key.checkingDisabled
	m.SetEdns0(maxUDPSize, key.dnssec)
	r, err := send(ctx, m, "udp", upstream)
	if err == nil && (r.Rcode == dns.RcodeFormatError || r.Rcode == dns.RcodeBadVers) {
		m.Extra = nil
		m.Id = dns.Id()
		r, err = send(ctx, m, "udp", upstream)
	}
	if err == nil && r.Truncated {
		r, err = send(ctx, m, "tcp", upstream)
	}
	if err != nil {
		return nil, err
	}
	if r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError {
		return nil, fmt.Errorf("query %s for %s: it returned %s", upstream, key.name, dns.RcodeToString[r.Rcode])
	}
	return r, nil
}

// send sends a query once. It skips responses with another ID, and fails on a response to another
// question.
func send(ctx context.Context, m *dns.Msg, network, upstream string) (*dns.Msg, error) {
	client := dns.Client{Net: network, UDPSize: maxUDPSize, Timeout: attemptTimeout}
	r, _, err := client.ExchangeContext(ctx, m, upstream)
	if err != nil && !(r != nil && r.Truncated && network == "udp") { // truncation can split a record
		return nil, fmt.Errorf("query %s for %s: %w", upstream, m.Question[0].Name, err)
	}
	if !r.Response || r.Id != m.Id {
		return nil, fmt.Errorf("query %s for %s: the message is not a response", upstream, m.Question[0].Name)
	}
	refused := len(r.Question) == 0 && r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError
	if !refused && (len(r.Question) != 1 || !strings.EqualFold(r.Question[0].Name, m.Question[0].Name) || r.Question[0].Qtype != m.Question[0].Qtype) {
		return nil, fmt.Errorf("query %s for %s: the response does not match the query", upstream, m.Question[0].Name)
	}
	return r, nil
}
