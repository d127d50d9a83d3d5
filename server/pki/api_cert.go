// This file implements the certificates of the HTTPS API.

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

// ServerName is the TLS server name that Nomad tools use for any server. A client that requests it
// gets a certificate from the cluster's CA, even if the operator has configured another.
const ServerName = "server.global.nomad"

// ErrForeign means that the peer is not a server of the expected cluster.
var ErrForeign = errors.New("it does not belong to the expected cluster")

// NewAPICert creates a key and a certificate for the HTTPS API at the given names and addresses. It has
// no node ID, so nodes do not accept it from a peer. The key exists only in memory, so a server's
// disk is not enough to impersonate its API.
func (a *Authority) NewAPICert(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate API key: %w", err)
	}
	der, err := a.IssueAPICert(&key.PublicKey, names, addresses, now)
	if err != nil {
		return nil, err
	}
	return APIKeyPair(der, a.Certificate, key)
}

// IssueAPICert is like [Authority.NewAPICert] for another host's key. It returns the certificate in
// DER.
func (a *Authority) IssueAPICert(public *ecdsa.PublicKey, names []string, addresses []net.IP, now time.Time) ([]byte, error) {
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

// APIKeyPair combines a certificate from [Authority.IssueAPICert] with its key and the CA certificate.
func APIKeyPair(der []byte, authority *x509.Certificate, key *ecdsa.PrivateKey) (*tls.Certificate, error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read API certificate: %w", err)
	}
	if public, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(&key.PublicKey) {
		return nil, errors.New("read API certificate: it does not match the key")
	}
	return &tls.Certificate{Certificate: [][]byte{der, authority.Raw}, PrivateKey: key, Leaf: leaf}, nil
}

// APIClientTLS returns the configuration for an API client that knows only the CA's fingerprint. It
// checks neither addresses nor validity times, because a server behind NAT does not know its own
// address, and clocks may be years off. Only servers have such certificates, and none stores the
// key.
func APIClientTLS(authority [sha256.Size]byte) *tls.Config {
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
