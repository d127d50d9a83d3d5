// This file implements the DNS preflight check before an order.

package certificate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Resolver performs DNS lookups. *net.Resolver implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupTXT(ctx context.Context, name string) ([]string, error)
}

// preflightResult is the result of looking up a name before it is ordered.
type preflightResult struct {
	absent  bool   // the name does not resolve
	problem string // the likely cause of a failure, with a remedy
}

// canPreflight reports whether local DNS lookups predict what the CA sees. A private CA may use
// other DNS servers, and does not limit failed orders.
func (m *Manager) canPreflight() bool { return m.Resolver != nil && m.ACME.AuthorityCA == "" }

// preflight checks whether the name points to an ingress, as far as this node can tell.
func (m *Manager) preflight(ctx context.Context, name string) preflightResult {
	if !m.canPreflight() {
		return preflightResult{}
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found, err := m.Resolver.LookupNetIP(ctx, "ip", name+".")
	if e, ok := errors.AsType[*net.DNSError](err); ok && e.IsNotFound {
		return preflightResult{true, fmt.Sprintf("%s does not resolve: create a DNS record that points it to an ingress node; the certificate is ordered once the record exists", name)}
	}
	if err != nil || len(found) == 0 {
		return preflightResult{}
	}
	var ingressAddrs []netip.Addr
	if m.Addresses != nil {
		ingressAddrs = m.Addresses()
	}
	return preflightResult{problem: checkAddresses(name, found, ingressAddrs)}
}

// checkAddresses explains why the CA will probably not reach an ingress at the addresses in found,
// or returns "". Behind NAT this cannot be determined, because the name points to the router.
func checkAddresses(name string, found, ingressAddrs []netip.Addr) string {
	isPrivate := func(a netip.Addr) bool { return a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast() }
	var text []string
	for i := range found {
		found[i] = found[i].Unmap()
		text = append(text, found[i].String())
		if !isPrivate(found[i]) && slices.Contains(ingressAddrs, found[i]) {
			return ""
		}
	}
	addrList := strings.Join(text, ", ")
	if !slices.ContainsFunc(found, func(a netip.Addr) bool { return !isPrivate(a) }) {
		return fmt.Sprintf("%s points to %s, which a public CA cannot reach: set hook in the acme block to use the dns-01 challenge", name, addrList)
	}
	reachable := slices.DeleteFunc(slices.Clone(ingressAddrs), isPrivate)
	if len(reachable) == 0 {
		return ""
	}
	return fmt.Sprintf("%s points to %s, which is not the address of an ingress node (they have %s): correct the DNS record, unless that address forwards to the ingress", name, addrList, reachable[0])
}
