// This file implements the DNS lookups of the dns-01 challenge: CNAME delegation, and the wait for
// the TXT record to propagate to the authoritative servers.

package certificate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	dnsQueryTimeout         = 3 * time.Second
	propagationPollInterval = 2 * time.Second
	maxCNAMEChain           = 10
	maxNameServers          = 13 // authoritative servers that are queried
)

// dnsExchange sends a query to a server (host:port) and returns its response.
type dnsExchange func(ctx context.Context, query *dns.Msg, server string) (*dns.Msg, error)

// exchangeDNS is the dnsExchange that uses the network.
func exchangeDNS(ctx context.Context, query *dns.Msg, server string) (*dns.Msg, error) {
	reply, _, err := (&dns.Client{Timeout: dnsQueryTimeout}).ExchangeContext(ctx, query, server)
	if err != nil || reply.Truncated {
		reply, _, err = (&dns.Client{Net: "tcp", Timeout: dnsQueryTimeout}).ExchangeContext(ctx, query, server)
	}
	return reply, err
}

// txtLookup makes the DNS queries for one challenge. All names are fully qualified.
type txtLookup struct {
	exchange  dnsExchange
	resolvers []string // recursive resolvers; without any, nothing is looked up
	// sharesView means that the resolvers are expected to see what the CA sees. A private CA may
	// have other DNS servers than this host.
	sharesView bool
}

func (m *Manager) newTXTLookup() *txtLookup {
	l := &txtLookup{exchange: m.exchange, sharesView: m.ACME.Resolvers != "" || m.ACME.AuthorityCA == ""}
	for resolver := range strings.FieldsSeq(m.ACME.Resolvers) {
		if isAddress(resolver) {
			resolver = net.JoinHostPort(resolver, "53")
		}
		l.resolvers = append(l.resolvers, resolver)
	}
	if len(l.resolvers) == 0 && m.HostResolvers != nil {
		l.resolvers = m.HostResolvers()
	}
	return l
}

// query returns the records of the type and name from the first server that responds. A name that
// does not exist has none.
func (l *txtLookup) query(ctx context.Context, servers []string, recurse bool, name string, kind uint16) ([]dns.RR, error) {
	query := new(dns.Msg).SetQuestion(name, kind).SetEdns0(1232, false)
	query.RecursionDesired = recurse
	failure := errors.New("no DNS server is known")
	for _, server := range servers {
		reply, err := l.exchange(ctx, query, server)
		if err == nil && reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
			err = fmt.Errorf("%s returned %s", server, dns.RcodeToString[reply.Rcode])
		}
		if failure = err; err == nil {
			return slices.DeleteFunc(reply.Answer, func(rr dns.RR) bool {
				isAlias := !strings.EqualFold(rr.Header().Name, name) // the record belongs to the target of a CNAME
				return rr.Header().Rrtype != kind || isAlias && (kind == dns.TypeNS || kind == dns.TypeCNAME)
			}), nil
		}
	}
	return nil, failure
}

// cnameOf returns the lowercase target of the name's CNAME record, or "" if it has none.
func (l *txtLookup) cnameOf(ctx context.Context, name string) (string, error) {
	found, err := l.query(ctx, l.resolvers, true, name, dns.TypeCNAME)
	for _, rr := range found {
		if alias, ok := rr.(*dns.CNAME); ok {
			return strings.ToLower(alias.Target), nil
		}
	}
	return "", err
}

// followCNAME returns the name at which the TXT record must be created. If the chain cannot be
// followed to its end, it also returns the reason.
func (l *txtLookup) followCNAME(ctx context.Context, name string) (target, problem string) {
	if len(l.resolvers) == 0 {
		return name, ""
	}
	target = name
	for range maxCNAMEChain {
		next, err := l.cnameOf(ctx, target)
		switch {
		case err != nil:
			return target, fmt.Sprintf("cannot check whether %s is a CNAME: %v", target, err)
		case next == "" || l.isWildcardCNAME(ctx, target, next):
			return target, ""
		case !isPlainDNSName(next): // it becomes an argument of the hook
			return target, fmt.Sprintf("%s is a CNAME of %q, which is not a valid name", target, next)
		}
		target = next
	}
	return name, fmt.Sprintf("the CNAME records of %s form a loop, or a chain of more than %d", name, maxCNAMEChain)
}

// isWildcardCNAME reports whether the name is an alias only because a wildcard record covers it.
// That is not a delegation: the hook's TXT record takes precedence over the wildcard.
func (l *txtLookup) isWildcardCNAME(ctx context.Context, name, target string) bool {
	_, parent, _ := strings.Cut(name, ".")
	other, _ := l.cnameOf(ctx, "_wildcard-probe."+parent)
	return other == target
}

func isPlainDNSName(name string) bool {
	return name != "." && !strings.HasPrefix(name, "-") && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

// nameServers returns the addresses of the authoritative servers of the name's zone, by host name.
// The result is empty if they cannot be found.
func (l *txtLookup) nameServers(ctx context.Context, name string) map[string][]string {
	servers := map[string][]string{}
	for zone := name; strings.Count(zone, ".") > 1; _, zone, _ = strings.Cut(zone, ".") { // top-level domains hold no such records
		found, err := l.query(ctx, l.resolvers, true, zone, dns.TypeNS)
		for _, rr := range found[:min(len(found), maxNameServers)] {
			if ns, ok := rr.(*dns.NS); ok {
				if addresses := l.serverAddresses(ctx, ns.Ns); len(addresses) > 0 {
					servers[strings.TrimSuffix(ns.Ns, ".")] = addresses
				}
			}
		}
		if err != nil || len(found) > 0 {
			break
		}
	}
	return servers
}

// serverAddresses returns a DNS server's addresses as host:port, IPv4 first.
func (l *txtLookup) serverAddresses(ctx context.Context, host string) (all []string) {
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		found, _ := l.query(ctx, l.resolvers, true, host, kind) // the other type may suffice
		if len(found) > 0 {
			all = append(all, net.JoinHostPort(dns.Field(found[0], 1), "53"))
		}
	}
	return all
}

// awaitTXT waits until every authoritative server that responds has the value. Resolvers are queried
// only if none responds, because they cache the record's absence. It returns the record's TTL, or a
// description of the timeout.
func (l *txtLookup) awaitTXT(ctx context.Context, name, value string, timeout time.Duration) (ttl time.Duration, problem string) {
	if timeout <= 0 || len(l.resolvers) == 0 {
		return 0, ""
	}
	deadline := time.Now().Add(timeout)
	servers := l.nameServers(ctx, name)
	if len(servers) == 0 && !l.sharesView {
		return 0, ""
	}
	hasValue := func(rr dns.RR) bool {
		txt, ok := rr.(*dns.TXT)
		if ok = ok && strings.Join(txt.Txt, "") == value; ok {
			ttl = time.Duration(txt.Hdr.Ttl) * time.Second
		}
		return ok
	}
	for {
		var missing []string
		responded := false
		for _, host := range slices.Sorted(maps.Keys(servers)) {
			found, err := l.query(ctx, servers[host], false, name, dns.TypeTXT)
			if responded = responded || err == nil; err == nil && !slices.ContainsFunc(found, hasValue) {
				missing = append(missing, host)
			}
		}
		if !responded {
			if found, _ := l.query(ctx, l.resolvers, true, name, dns.TypeTXT); !slices.ContainsFunc(found, hasValue) {
				missing = l.resolvers
			}
		}
		if len(missing) == 0 {
			return ttl, ""
		}
		if !time.Now().Before(deadline) || !timeutil.Sleep(ctx, propagationPollInterval) {
			return ttl, fmt.Sprintf("the TXT record %s did not appear at %s within %v", name, strings.Join(missing, ", "), timeout)
		}
	}
}
