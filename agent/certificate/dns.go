// This file implements the DNS preflight check before an order, and the hook for ACME dns-01
// challenges.

package certificate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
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

// presentTXT runs the hook to create the challenge's TXT record, and waits until the record is
// visible.
func (m *Manager) presentTXT(ctx context.Context, name, value string) error {
	if err := m.runHook(ctx, "present", name, value); err != nil {
		return err
	}
	if !m.canPreflight() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // after that, try anyway: the CA may see the record
	defer cancel()
	for {
		if values, _ := m.Resolver.LookupTXT(ctx, challengeRecordName(name)); slices.Contains(values, value) {
			return nil
		}
		select {
		case <-time.After(2 * time.Second):
		case <-ctx.Done():
			return nil
		}
	}
}

func (m *Manager) cleanupTXT(ctx context.Context, name, value string) {
	if err := m.runHook(ctx, "cleanup", name, value); err != nil {
		m.Logger.Warn("cannot remove the DNS challenge record", "name", name, "err", err)
	}
}

// challengeRecordName returns the name of the TXT record for a dns-01 challenge.
func challengeRecordName(name string) string {
	return "_acme-challenge." + strings.TrimPrefix(name, "*.") + "."
}

// runHook runs the DNS hook with the arguments of lego's "exec" provider and the environment
// variables of certbot's hooks.
func (m *Manager) runHook(ctx context.Context, verb, name, value string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, m.ACME.Hook, verb, challengeRecordName(name), value)
	cmd.Env = append(os.Environ(), "CERTBOT_DOMAIN="+strings.TrimPrefix(name, "*."), "CERTBOT_VALIDATION="+value)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	output := strings.TrimSpace(string(out))
	output = output[max(0, len(output)-300):]
	return &operatorError{fmt.Sprintf("the DNS hook failed: `%s %s %s …`: %v: %q", m.ACME.Hook, verb, challengeRecordName(name), err, output)}
}
