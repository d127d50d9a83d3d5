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
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	// acmeALPNProtocol is spoken by authorities that want to see who has a name (tls-alpn-01).
	acmeALPNProtocol = "acme-tls/1"
	// acmeOrderTimeout is how long the first clients of a name wait for its certificate.
	acmeOrderTimeout = 8 * time.Second
	// internalCertTimeout is how long they wait for one that the cluster's own authority makes because they ask.
	internalCertTimeout = 3 * time.Second
	// certMissTTL is for how long nobody waits again for one that did not come.
	certMissTTL = time.Minute
)

// servedCert is a certificate as clients get it.
type servedCert struct {
	route.Certificate
	tls *tls.Certificate
}

// isTrusted reports whether browsers trust it now.
func (s *servedCert) isTrusted(now time.Time) bool {
	return s != nil && s.Source != route.Inside && now.Before(s.Ends)
}

// needsRenewal reports whether there should be another one soon, by what clients ask for: rules do not name everything that the cluster's own authority signs.
func (s *servedCert) needsRenewal(now time.Time) bool {
	return s.Source == route.Inside && s.Ends.Sub(now) < s.Ends.Sub(s.tls.Leaf.NotBefore)/3
}

// compareCerts orders certificates for a name: those that are valid first, then by source.
func compareCerts(a, b *servedCert, now time.Time) int {
	expiredRank := func(s *servedCert) int {
		if now.Before(s.Ends) {
			return 0
		}
		return 1
	}
	source := func(s *servedCert) int {
		return slices.Index([]string{route.Given, route.Ordered, route.Inside}, s.Source)
	}
	return cmp.Or(cmp.Compare(expiredRank(a), expiredRank(b)), cmp.Compare(source(a), source(b)), b.Ends.Compare(a.Ends))
}

// setCertificates takes in those of a feed. What was read for the table before is not read again.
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
			t.certificates[name] = append(t.certificates[name], s)
		}
	}
}

// bestCert is the best one for a host name; nil if there is none.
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

// issuesOnDemand reports whether the agent gets a certificate for the name because a client asks for it.
func (t *routingTable) issuesOnDemand(name string) bool {
	return slices.ContainsFunc(t.onDemandDomains, func(domain string) bool { return strings.HasSuffix(name, "."+domain) }) && t.matchesHostRegexp(name)
}

// getCertificate is what a client is shown.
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
	if name == "" { // the client has come by an address, which nobody says by TLS
		if here, ok := h.Conn.LocalAddr().(*net.TCPAddr); ok {
			if s := t.bestCert(here.AddrPort().Addr().Unmap().WithZone("").String()); s != nil {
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
			if signed { // strangers may think of any number of them
				return p.fallbackCert, nil
			}
			p.certMisses.Store(name, time.Now()) // there are no more of them than names that were ordered for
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

// newFallbackCert makes the certificate for names that have none. No client trusts it: people see a warning rather than nothing.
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
