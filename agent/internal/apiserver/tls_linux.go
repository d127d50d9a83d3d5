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
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// site is what the API shows to who speaks HTTPS: the operator's certificate, and one of the cluster's authority.
type site struct {
	given *tls.Certificate // nil: there is none
	// issue makes a certificate of the authority; nil: this node is no server, and keepSite asks one for own.
	issue  func(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error)
	names  []string // by which people may call this machine
	logger *slog.Logger

	mu     sync.Mutex // guards what follows
	own    *tls.Certificate
	failed bool // the newest attempt to make one did
}

// givenCertificate is the operator's own for the API, nil if the configuration names none.
func givenCertificate(c *config.Agent) (*tls.Certificate, error) {
	if !c.HTTPS() || c.TLS.CertFile == "" {
		return nil, nil
	}
	pair, err := tls.LoadX509KeyPair(c.TLS.CertFile, c.TLS.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("read the API certificate (tls.cert_file, tls.key_file): %w", err)
	}
	return &pair, nil
}

// callersAuthorities are those whose certificates callers must show, nil if they need none.
func callersAuthorities(c *config.Agent) (*x509.CertPool, error) {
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

// openSite prepares HTTPS. Files that cannot be read keep no node from its work: a reload would have refused them. Without the operator's
// certificate there is that of the cluster; without the authorities of callers nobody is let in.
func openSite(c *config.Agent, logger *slog.Logger) (*site, *tls.Config) {
	s := &site{logger: logger}
	tlsConfig := s.tls()
	var err error
	if s.given, err = givenCertificate(c); err != nil {
		logger.Error("serving HTTPS with a certificate from the cluster CA instead", "err", err)
	}
	callers, err := callersAuthorities(c)
	if err != nil {
		logger.Error("all HTTPS requests will be rejected", "err", err)
		tlsConfig.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, err }
	}
	if callers != nil {
		tlsConfig.ClientAuth, tlsConfig.ClientCAs = tls.RequireAndVerifyClientCert, callers
	}
	return s, tlsConfig
}

// tls is the configuration of who shows the site's certificates.
func (s *site) tls() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}, GetCertificate: s.choose}
}

// choose is the certificate for a handshake. Who knows the cluster by its authority asks for pki.ServerName, and gets one of that.
func (s *site) choose(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if s.given != nil && (s.issue == nil || hello.ServerName != pki.ServerName) {
		return s.given, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.issue == nil {
		if s.own == nil {
			return nil, errors.New("no server has issued an API certificate to this node yet")
		}
		return s.own, nil
	}
	at, now := ipOf(hello.Conn.LocalAddr()), time.Now()
	if s.own != nil && !pki.Due(s.own.Leaf, now) && (!at.IsValid() || slices.ContainsFunc(s.own.Leaf.IPAddresses, net.IP(at.AsSlice()).Equal)) {
		return s.own, nil
	}
	made, err := s.issue(s.names, siteAddresses(at), now)
	if err != nil && !s.failed {
		s.logger.Warn("cannot issue an API certificate; retrying on the next request", "err", err)
	}
	if s.failed = err != nil; !s.failed {
		s.own = made
	}
	if s.own == nil {
		return nil, err
	}
	return s.own, nil
}

// siteInterval is between two looks whether a node that is no server needs a certificate for its API, and siteRest follows one that it
// did not get.
const siteInterval, siteRest = time.Minute, 5 * time.Second

// keepSite has the servers give this node, which is none, a certificate for its API, and another in time, until ctx ends.
func (s *Server) RenewCertificate(ctx context.Context, servers *api.Client, identity *link.Identity) error {
	for failing := false; ctx.Err() == nil; {
		err := s.renewSite(ctx, servers, identity)
		if err != nil && !failing && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot get an API certificate from the servers; retrying. Until then, HTTPS requires tls.cert_file", "err", err)
		}
		rest := siteInterval
		if failing = err != nil; failing {
			rest = siteRest
		}
		select {
		case <-time.After(rest):
		case <-ctx.Done():
		}
	}
	return nil
}

func (s *Server) renewSite(ctx context.Context, servers *api.Client, identity *link.Identity) error {
	s.site.mu.Lock()
	own := s.site.own
	s.site.mu.Unlock()
	if own != nil && !pki.Due(own.Leaf, time.Now()) {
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
	certificate, err := servers.SiteFor(ctx, identity.ID(), public)
	if err != nil {
		return err
	}
	if own, err = pki.SiteOf(certificate, identity.Authority(), key); err != nil {
		return err
	}
	s.site.mu.Lock()
	defer s.site.mu.Unlock()
	s.site.own = own
	return nil
}

// siteAddresses are those that a certificate is for: this machine's, at among them.
func siteAddresses(at netip.Addr) []net.IP {
	var all []net.IP
	for _, address := range append(advertise.HostAddrs(), at) {
		if ip := net.IP(address.AsSlice()); address.IsValid() && !address.IsLinkLocalUnicast() && !slices.ContainsFunc(all, ip.Equal) {
			all = append(all, ip)
		}
	}
	return all
}

// siteNames are what people may call this machine, which is a server, beside its addresses. advertised is where others are told to find it.
func siteNames(c *config.Agent, advertised ...string) []string {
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
		for _, one := range []string{name, short} {
			if !slices.Contains(names, one) {
				names = append(names, one)
			}
		}
	}
	return names
}

// CheckTLS returns an error if the configured API certificate or client CA file cannot be read.
func CheckTLS(c *config.Agent) error {
	_, certErr := givenCertificate(c)
	_, caErr := callersAuthorities(c)
	return errors.Join(certErr, caErr)
}

// UseCA makes a server issue its own API certificate with the cluster CA, valid also for the host
// names in the advertised addresses. It must be called before Serve, and does nothing without HTTPS.
func (s *Server) UseCA(issue func([]string, []net.IP, time.Time) (*tls.Certificate, error), advertised ...string) {
	if s.site != nil {
		s.site.issue, s.site.names = issue, siteNames(s.cfg.Agent, advertised...)
	}
}

// NeedsCertificate reports whether HTTPS is enabled and the operator provided no usable certificate.
func (s *Server) NeedsCertificate() bool { return s.site != nil && s.site.given == nil }
