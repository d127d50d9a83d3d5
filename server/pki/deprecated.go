package pki

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"net"
	"time"
)

// Site is the former name of [Authority.NewAPICert].
//
// Deprecated: Use [Authority.NewAPICert].
func (a *Authority) Site(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error) {
	return a.NewAPICert(names, addresses, now)
}

// SiteFor is the former name of [Authority.IssueAPICert].
//
// Deprecated: Use [Authority.IssueAPICert].
func (a *Authority) SiteFor(public *ecdsa.PublicKey, names []string, addresses []net.IP, now time.Time) ([]byte, error) {
	return a.IssueAPICert(public, names, addresses, now)
}

// SiteOf is the former name of [APIKeyPair].
//
// Deprecated: Use [APIKeyPair].
func SiteOf(der []byte, authority *x509.Certificate, key *ecdsa.PrivateKey) (*tls.Certificate, error) {
	return APIKeyPair(der, authority, key)
}

// SiteTLS is the former name of [APIClientTLS].
//
// Deprecated: Use [APIClientTLS].
func SiteTLS(authority [sha256.Size]byte) *tls.Config {
	return APIClientTLS(authority)
}
