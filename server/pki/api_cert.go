package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

// ServerName is what tools of the ecosystem call any server of a cluster. Who asks for it in a handshake gets a certificate of the
// cluster's authority, also from a server that has one of its operator's own.
const ServerName = "server.global.nomad"

// ErrForeign says that a server of another cluster answers, or none.
var ErrForeign = errors.New("it does not belong to the expected cluster")

// Site makes a key and a certificate for offering the API to people at the names and addresses. It names no node, so that no node takes
// it for one's. The key is in this process alone: whoever has the disk of a server cannot pass for its API.
func (a *Authority) Site(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate API key: %w", err)
	}
	der, err := a.SiteFor(&key.PublicKey, names, addresses, now)
	if err != nil {
		return nil, err
	}
	return SiteOf(der, a.Certificate, key)
}

// SiteFor is the certificate (DER) of Site for a key that another machine has made.
func (a *Authority) SiteFor(public *ecdsa.PublicKey, names []string, addresses []net.IP, now time.Time) ([]byte, error) {
	der, err := a.sign(&x509.Certificate{
		Subject:     pkix.Name{CommonName: "API of " + a.Certificate.Subject.CommonName},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		DNSNames:    names, IPAddresses: addresses,
	}, public, now)
	if err != nil {
		return nil, fmt.Errorf("issue API certificate: %w", err)
	}
	return der, nil
}

// SiteOf is what is shown with the key for which SiteFor has made the certificate.
func SiteOf(der []byte, authority *x509.Certificate, key *ecdsa.PrivateKey) (*tls.Certificate, error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read API certificate: %w", err)
	}
	if public, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(&key.PublicKey) {
		return nil, errors.New("read API certificate: it does not match the key")
	}
	return &tls.Certificate{Certificate: [][]byte{der, authority.Raw}, PrivateKey: key, Leaf: leaf}, nil
}

// SiteTLS is the configuration of who asks the API of servers and knows nothing but the authority's fingerprint. Neither names nor times
// play a part: a server is reached at addresses that it does not know itself, as behind a router, and clocks may be years off. Only servers
// have such certificates, and none keeps the key.
func SiteTLS(authority [sha256.Size]byte) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		ServerName:         ServerName,
		InsecureSkipVerify: true, // VerifyConnection checks the chain
		VerifyConnection: func(s tls.ConnectionState) error {
			chain := s.PeerCertificates
			if len(chain) != 2 || Fingerprint(chain[1]) != authority {
				return ErrForeign
			}
			if err := errors.Join(chain[1].CheckSignatureFrom(chain[1]), chain[0].CheckSignatureFrom(chain[1])); err != nil {
				return fmt.Errorf("verify server: %w", err)
			}
			if _, _, isNode := Identity(chain[0]); isNode || !slices.Contains(chain[0].DNSNames, ServerName) {
				return errors.New("verify server: its certificate is not an API certificate")
			}
			return nil
		},
	}
}
