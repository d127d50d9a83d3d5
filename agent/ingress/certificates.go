// This file selects the TLS certificate for a handshake by server name (SNI), and answers ACME
// tls-alpn-01 challenges.

package ingress

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	// acmeALPNProtocol is the ALPN protocol of the ACME tls-alpn-01 challenge.
	acmeALPNProtocol = "acme-tls/1"
	// acmeOrderTimeout is how long a handshake waits for a name's first certificate to be issued.
	acmeOrderTimeout = 8 * time.Second
	// internalCertTimeout is how long a handshake waits for an on-demand certificate from the
	// internal CA.
	internalCertTimeout = 3 * time.Second
	// certMissTTL is how long handshakes stop waiting for a name after a wait for its certificate
	// timed out.
	certMissTTL = time.Minute
)

// servedCert is a certificate that is parsed and ready to serve.
type servedCert struct {
	route.Certificate
	tls *tls.Certificate
}

// isTrusted reports whether browsers currently trust the certificate.
func (s *servedCert) isTrusted(now time.Time) bool {
	return s != nil && s.Source != route.SourceInternal && now.Before(s.Ends)
}

// internalLifetime is how long an internal certificate lasts from its issue (leafLifetime in package
// certificate). Its validity can start earlier.
const internalLifetime = 30 * 24 * time.Hour

// needsRenewal reports whether an internal certificate is in the last third of its lifetime. Client
// requests trigger its renewal, because on-demand names do not appear in any rule.
func (s *servedCert) needsRenewal(now time.Time) bool {
	return s.Source == route.SourceInternal && s.Ends.Sub(now) < min(s.Ends.Sub(s.tls.Leaf.NotBefore), internalLifetime)/3
}

// compareCerts orders the certificates for a name: unexpired ones first, then by source, then the
// latest expiry first.
func compareCerts(a, b *servedCert, now time.Time) int {
	expiredRank := func(s *servedCert) int {
		if now.Before(s.Ends) {
			return 0
		}
		return 1
	}
	source := func(s *servedCert) int {
		return slices.Index([]string{route.SourceFile, route.SourceACME, route.SourceInternal}, s.Source)
	}
	return cmp.Or(cmp.Compare(expiredRank(a), expiredRank(b)), cmp.Compare(source(a), source(b)), b.Ends.Compare(a.Ends))
}

// setCertificates indexes the certificates by name. It reuses those that the previous table has
// already parsed.
func (t *routingTable) setCertificates(all []route.Certificate, before *routingTable) {
	t.certificates, t.challengeCerts, t.parsedCerts = map[string][]*servedCert{}, map[string]*servedCert{}, make(map[string]*servedCert, len(all))
	for _, c := range all {
		key := string(c.Chain) + string(c.Key)
		s := before.parsedCerts[key]
		if s == nil {
			pair, err := tls.X509KeyPair(c.Chain, c.Key)
			if err != nil {
				t.problems = append(t.problems, route.Problem{Place: "certificate for " + strings.Join(c.Names, ", "), Text: err.Error(), Severe: true})
				continue
			}
			s = &servedCert{tls: &pair}
		}
		s = &servedCert{Certificate: c, tls: s.tls}
		if s.Ends.IsZero() {
			s.Ends = s.tls.Leaf.NotAfter
		}
		t.parsedCerts[key] = s
		for _, name := range c.Names {
			name = strings.ToLower(name)
			if c.Answers {
				t.challengeCerts[name] = s
				continue
			}
			if addr, err := netip.ParseAddr(name); err == nil && c.Source == route.SourceACME {
				t.orderedAddrs = append(t.orderedAddrs, addr)
			}
			t.certificates[name] = append(t.certificates[name], s)
		}
	}
}

// bestCert returns the best certificate for a host name, or nil if there is none.
func (t *routingTable) bestCert(name string) *servedCert {
	var best *servedCert
	now := time.Now()
	_, parent, _ := strings.Cut(name, ".")
	for _, all := range [][]*servedCert{t.certificates[name], t.certificates["*."+parent]} {
		for _, s := range all {
			if best == nil || compareCerts(s, best, now) < 0 {
				best = s
			}
		}
	}
	return best
}

// addressCert returns the certificate for a client that connected to the local address without a
// server name, or nil. Behind NAT the client used another address, presumably the one that has an
// ACME certificate.
func (t *routingTable) addressCert(local netip.Addr) *servedCert {
	if s := t.bestCert(local.String()); s != nil {
		return s
	}
	for _, addr := range t.orderedAddrs {
		if addr.Is4() == local.Is4() {
			return t.bestCert(addr.String())
		}
	}
	return nil
}

// issuesOnDemand reports whether the agent issues a certificate for the name when a client requests
// it.
func (t *routingTable) issuesOnDemand(name string) bool {
	return slices.ContainsFunc(t.onDemandDomains, func(domain string) bool { return strings.HasSuffix(name, "."+domain) }) && t.matchesHostRegexp(name)
}

// getCertificate implements tls.Config.GetCertificate.
func (p *process) getCertificate(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := strings.ToLower(strings.TrimSuffix(h.ServerName, "."))
	t := p.table.Load()
	if slices.Equal(h.SupportedProtos, []string{acmeALPNProtocol}) {
		deadline := time.After(challengeTimeout)
		for t.challengeCerts[name] == nil {
			select {
			case <-t.replaced:
				t = p.table.Load()
			case <-deadline:
				return nil, fmt.Errorf("no ACME challenge is pending for %q", name)
			case <-h.Context().Done():
				return nil, h.Context().Err()
			}
		}
		return t.challengeCerts[name].tls, nil
	}
	if s := t.bestCert(name); s != nil {
		if s.needsRenewal(time.Now()) && slices.Contains(s.Names, name) {
			p.pending.addName(name)
		}
		return s.tls, nil
	}
	if name == "" { // clients send no SNI when they connect to an IP address
		if localAddr, ok := h.Conn.LocalAddr().(*net.TCPAddr); ok {
			if s := t.addressCert(localAddr.AddrPort().Addr().Unmap().WithZone("")); s != nil {
				return s.tls, nil
			}
		}
		return p.fallbackCert, nil
	}
	p.pending.addName(name)
	if since, missed := p.certMisses.Load(name); missed && time.Since(since.(time.Time)) < certMissTTL {
		return p.fallbackCert, nil
	}
	timeout, signed := acmeOrderTimeout, t.issuesOnDemand(name)
	if signed {
		timeout = internalCertTimeout
	}
	deadline := time.After(timeout)
	_, parent, _ := strings.Cut(name, ".")
	for t.ordering[name] || t.ordering["*."+parent] || t.issuesOnDemand(name) {
		select {
		case <-t.replaced:
			t = p.table.Load()
		case <-deadline:
			if signed { // not cached: clients can invent any number of such names
				return p.fallbackCert, nil
			}
			p.certMisses.Store(name, time.Now()) // bounded by the number of ordered names
			return p.fallbackCert, nil
		case <-h.Context().Done():
			return nil, h.Context().Err()
		}
		if s := t.bestCert(name); s != nil {
			return s.tls, nil
		}
	}
	return p.fallbackCert, nil
}

// newFallbackCert creates the self-signed certificate for names that have none. No client trusts
// it, but users see a warning instead of a failed connection.
func newFallbackCert() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	number, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return nil, err
	}
	const name = "no certificate for this name"
	c := x509.Certificate{SerialNumber: number, Subject: pkix.Name{CommonName: name}, DNSNames: []string{"ingress.invalid"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(10, 0, 0), KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	der, err := x509.CreateCertificate(rand.Reader, &c, &c, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}
