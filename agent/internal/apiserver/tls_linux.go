// This file selects, issues and renews the API's TLS certificate.

package apiserver

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// certSource provides the API's TLS certificate: the operator's, or one from the cluster CA.
type certSource struct {
	configured *tls.Certificate // the operator's certificate; nil if there is none
	// issue creates a certificate with the cluster CA. It is nil on a node that is not a server,
	// where RenewCertificate requests one instead.
	issue  func(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error)
	names  []string // DNS names of this host
	clock  *hostclock.Clock
	logger *slog.Logger

	mu     sync.Mutex // guards the fields below
	issued *tls.Certificate
	failed bool // the latest attempt to issue a certificate failed
}

// loadCertificate loads the operator's API certificate. It returns nil if none is configured.
func loadCertificate(c *config.Agent) (*tls.Certificate, error) {
	if !c.HTTPS() || c.TLS.CertFile == "" {
		return nil, nil
	}
	pair, err := tls.LoadX509KeyPair(c.TLS.CertFile, c.TLS.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("read the API certificate (tls.cert_file, tls.key_file): %w", err)
	}
	return &pair, nil
}

// loadClientCAs loads the CAs for client certificates. It returns nil if none are required.
func loadClientCAs(c *config.Agent) (*x509.CertPool, error) {
	if !c.HTTPS() || !c.TLS.VerifyClient {
		return nil, nil
	}
	text, err := os.ReadFile(c.TLS.CAFile)
	if err != nil {
		return nil, fmt.Errorf("read the client CA certificates (tls.ca_file): %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("read the client CA certificates (tls.ca_file): %s contains no PEM certificate", c.TLS.CAFile)
	}
	return pool, nil
}

// newCertSource prepares HTTPS. Unreadable files do not stop the node, since a reload would have
// rejected them. Without the operator's certificate it falls back to the cluster CA, and without
// the client CAs it rejects every handshake.
func newCertSource(c *config.Agent, logger *slog.Logger) (*certSource, *tls.Config) {
	s := &certSource{logger: logger}
	tlsConfig := s.tlsConfig()
	var err error
	if s.configured, err = loadCertificate(c); err != nil {
		logger.Error("serving HTTPS with a certificate from the cluster CA instead", "err", err)
	}
	clientCAs, err := loadClientCAs(c)
	if err != nil {
		logger.Error("all HTTPS requests will be rejected", "err", err)
		tlsConfig.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, err }
	}
	if clientCAs != nil {
		tlsConfig.ClientAuth, tlsConfig.ClientCAs = tls.RequireAndVerifyClientCert, clientCAs
	}
	return s, tlsConfig
}

// tlsConfig returns a server configuration that takes its certificates from cs.
func (cs *certSource) tlsConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}, GetCertificate: cs.getCertificate}
}

// getCertificate selects the certificate for a handshake. On a server, a caller that trusts the
// cluster CA asks for pki.ServerName and gets a certificate from that CA.
func (cs *certSource) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if cs.configured != nil && (cs.issue == nil || hello.ServerName != pki.ServerName) {
		return cs.configured, nil
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.issue == nil {
		if cs.issued == nil {
			return nil, errors.New("no server has issued an API certificate to this node yet")
		}
		return cs.issued, nil
	}
	at, now := ipOf(hello.Conn.LocalAddr()), cs.clock.Now()
	if cs.issued != nil && !pki.Due(cs.issued.Leaf, now) && (!at.IsValid() || slices.ContainsFunc(cs.issued.Leaf.IPAddresses, net.IP(at.AsSlice()).Equal)) {
		return cs.issued, nil
	}
	issued, err := cs.issue(cs.names, certIPs(at), now)
	if err != nil && !cs.failed {
		cs.logger.Warn("cannot issue an API certificate; retrying on the next request", "err", err)
	}
	if cs.failed = err != nil; !cs.failed {
		cs.issued = issued
	}
	if cs.issued == nil {
		return nil, err
	}
	return cs.issued, nil
}

// certCheckInterval is how often a client-only node checks whether its API certificate is due, and
// certRetryDelay is the delay after a failed request.
const certCheckInterval, certRetryDelay = time.Minute, 5 * time.Second

// RenewCertificate obtains and renews the API certificate of a node that is not a server, until ctx
// is done. Call it only if NeedsCertificate reports true.
func (s *Server) RenewCertificate(ctx context.Context, servers *api.Client, identity *link.Identity) error {
	for failing := false; ctx.Err() == nil; {
		err := s.renewIfDue(ctx, servers, identity)
		if err != nil && !failing && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot get an API certificate from the servers; retrying. Until then, HTTPS requires tls.cert_file", "err", err)
		}
		delay := certCheckInterval
		if failing = err != nil; failing {
			delay = certRetryDelay
		}
		timeutil.Sleep(ctx, delay)
	}
	return nil
}

func (s *Server) renewIfDue(ctx context.Context, servers *api.Client, identity *link.Identity) error {
	s.certs.mu.Lock()
	cert := s.certs.issued
	s.certs.mu.Unlock()
	if cert != nil && !pki.Due(cert.Leaf, s.cfg.Clock.Now()) {
		return nil
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		return err
	}
	certificate, err := servers.IssueAPICert(ctx, identity.ID(), public)
	if err != nil {
		return err
	}
	if cert, err = pki.APIKeyPair(certificate, identity.Authority(), key); err != nil {
		return err
	}
	s.certs.mu.Lock()
	defer s.certs.mu.Unlock()
	s.certs.issued = cert
	return nil
}

// certIPs returns the IP addresses for a certificate: those of the host, and at.
func certIPs(at netip.Addr) []net.IP {
	var all []net.IP
	for _, address := range append(advertise.HostAddrs(), at) {
		if ip := net.IP(address.AsSlice()); address.IsValid() && !address.IsLinkLocalUnicast() && !slices.ContainsFunc(all, ip.Equal) {
			all = append(all, ip)
		}
	}
	return all
}

// certDNSNames returns the DNS names for a server's certificate, including the host names in the
// advertised addresses.
func certDNSNames(c *config.Agent, advertised ...string) []string {
	names := []string{"localhost", pki.ServerName, "client.global.nomad"}
	hostname, _ := os.Hostname()
	candidates := []string{c.Name, hostname}
	for _, at := range advertised {
		host, _ := config.SplitAddress(at)
		candidates = append(candidates, host)
	}
	for _, name := range candidates {
		name = strings.ToLower(strings.TrimRight(name, "."))
		short, _, _ := strings.Cut(name, ".")
		if _, err := netip.ParseAddr(name); err == nil || name == "" {
			continue
		}
		names = lists.AppendUnique(names, name, short)
	}
	return names
}

// CheckTLS returns an error if the configured API certificate or client CA file cannot be read.
func CheckTLS(c *config.Agent) error {
	_, certErr := loadCertificate(c)
	_, caErr := loadClientCAs(c)
	return errors.Join(certErr, caErr)
}

// UseCA makes a server issue its own API certificate with the cluster CA, valid also for the host
// names in the advertised addresses. It must be called before Serve, and does nothing without HTTPS.
func (s *Server) UseCA(issue func([]string, []net.IP, time.Time) (*tls.Certificate, error), advertised ...string) {
	if s.certs != nil {
		s.certs.issue, s.certs.names = issue, certDNSNames(s.cfg.Agent, advertised...)
	}
}

// NeedsCertificate reports whether HTTPS is enabled and the operator provided no usable certificate.
func (s *Server) NeedsCertificate() bool { return s.certs != nil && s.certs.configured == nil }
