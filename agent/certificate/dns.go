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

// Resolver asks name servers. *net.Resolver is one.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupTXT(ctx context.Context, name string) ([]string, error)
}

// preflightResult is what name servers say about a name before it is ordered for.
type preflightResult struct {
	absent  bool   // no name server knows it
	problem string // what will probably go wrong, and what to do
}

// canPreflight reports whether name servers here can say what the authority will see. One of the operator's own may ask others, and counts no vain orders.
func (m *Keeper) canPreflight() bool { return m.Resolver != nil && m.ACME.AuthorityCA == "" }

// preflight finds out whether the name points to an ingress, as far as that can be known here.
func (m *Keeper) preflight(ctx context.Context, name string) preflightResult {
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

// checkAddresses says why an authority that looks for the name will probably not get to one of our addresses; "" if it may. Behind a router nobody can
// know: the name points to that.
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

// presentTXT has the operator's program set the record that the authority looks for, and waits until it is there.
func (m *Keeper) presentTXT(ctx context.Context, name, value string) error {
	if err := m.runHook(ctx, "present", name, value); err != nil {
		return err
	}
	if !m.canPreflight() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // then the authority may see it nevertheless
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

func (m *Keeper) cleanupTXT(ctx context.Context, name, value string) {
	if err := m.runHook(ctx, "cleanup", name, value); err != nil {
		m.Logger.Warn("cannot remove the DNS challenge record", "name", name, "err", err)
	}
}

// challengeRecordName is where an authority looks for its proof in DNS.
func challengeRecordName(name string) string {
	return "_acme-challenge." + strings.TrimPrefix(name, "*.") + "."
}

// runHook calls the operator's program as lego's "exec" does, and tells it what certbot tells its hooks.
func (m *Keeper) runHook(ctx context.Context, verb, name, value string) error {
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
