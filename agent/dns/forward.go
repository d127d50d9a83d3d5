package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	attemptTimeout  = 1500 * time.Millisecond // of one question to one resolver
	upstreamBackoff = 10 * time.Second        // for which a resolver that does not answer is asked last
	maxUpstreams    = 4
)

// forwarder asks other resolvers, each question once at a time, and remembers their answers.
type forwarder struct {
	upstreams func() []string
	isOwnAddr func(netip.AddrPort) bool
	counts    *atomicCounters

	mu           sync.Mutex
	cache        *responseCache
	inFlight     map[cacheKey]*pendingQuery
	backoffUntil map[string]time.Time // until when, of resolvers that did not answer
}

// cacheKey is what an answer of others depends on.
type cacheKey struct {
	name             string // in lower case, as text
	qtype            uint16
	dnssec           bool
	checkingDisabled bool // disabled
}

// pendingQuery is a question under way. The answer is there when done is closed, nil if there is none.
type pendingQuery struct {
	done   chan struct{}
	answer *dns.Msg
}

func newForwarder(upstreams func() []string, isOwnAddr func(netip.AddrPort) bool, c *atomicCounters) *forwarder {
	return &forwarder{upstreams: upstreams, isOwnAddr: isOwnAddr, counts: c, cache: newCache(), inFlight: map[cacheKey]*pendingQuery{}, backoffUntil: map[string]time.Time{}}
}

// answer is the packet that answers the question, of at most limit bytes. It says what went wrong, if it did.
func (f *forwarder) answer(ctx context.Context, q *query, limit int) []byte {
	name, _, err := dns.UnpackDomainName(q.name, 0)
	if err != nil {
		return appendError(nil, q, dns.RcodeFormatError)
	}
	if q.flags&bitRecursionDesired == 0 { // who does not want us to ask others gets nothing from our memory either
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
	packet, err := q.pack(found, name, age, limit)
	if err != nil {
		f.counts.failed.Add(1)
		return appendError(nil, q, dns.RcodeServerFailure)
	}
	return packet
}

// pack is the answer of others as the answer to this question, grown older by some seconds.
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

// withReducedTTL copies the records, but for OPT, with what is left of their time. The name asked for is written as it was asked.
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

// errNoUpstream says that there is no resolver to ask.
var errNoUpstream = errors.New("forward DNS query: this host has no upstream resolver")

// resolve gives the answer from memory, or from whoever is asked, and how many seconds it is old.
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

// queryUpstreams puts the question to one resolver after another, twice, until one has an answer.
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

// orderedUpstreams lists the resolvers to ask: never ourselves, and those that did not answer lately at the end.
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

// recordResult remembers whether a resolver answers.
func (f *forwarder) recordResult(upstream string, err error, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var timeout net.Error
	if errors.As(err, &timeout) { // it did not answer; a refusal is about the name
		f.backoffUntil[upstream] = now.Add(upstreamBackoff)
		for other, until := range f.backoffUntil {
			if now.After(until) {
				delete(f.backoffUntil, other)
			}
		}
	} else {
		delete(f.backoffUntil, upstream)
	}
}

// exchange asks one resolver: by UDP from a port that nobody knows and with an ID that nobody knows, again by TCP if the
// answer is cut short, and again without EDNS if that is what the resolver does not understand.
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

// send sends the question once. An answer with another ID is waited past, one to another question is none.
func send(ctx context.Context, m *dns.Msg, network, upstream string) (*dns.Msg, error) {
	client := dns.Client{Net: network, UDPSize: maxUDPSize, Timeout: attemptTimeout}
	r, _, err := client.ExchangeContext(ctx, m, upstream)
	if err != nil && !(r != nil && r.Truncated && network == "udp") { // a record may be cut in its middle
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
