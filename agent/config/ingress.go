// This file defines and validates the ingress block, including its ACME settings.

package config

import (
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Ingress runs the built-in reverse proxy and load balancer on this node. It routes external
// requests to services according to their tags. Usually `cluster ingress enable` configures it for
// all nodes. A node with this block, even an empty `ingress { }`, ignores all of those settings. See
// [Ingress](../guides/ingress.md).
type Ingress struct {
	// Whether this node runs the ingress. `false` excludes it from `cluster ingress enable`.
	Enabled Role `hcl:"enabled" default:"'true' if an 'ingress' block is present"`
	// The space-separated IP addresses that the ingress listens on.
	Bind string `hcl:"bind_addr" default:"all addresses, or the agent's 'bind_addr' if it is a loopback address"`
	// The HTTP port. `0` disables it.
	HTTP int `hcl:"http"`
	// The HTTPS port. `0` disables it.
	HTTPS int `hcl:"https"`
	// Additional ports, by the names that services use in `entrypoints`.
	Entries map[string]Entry `hcl:"entry"`
	ACME    ACME             `hcl:"acme"`
	// Custom certificates, by arbitrary names.
	Certificates map[string]CertificateFiles `hcl:"certificate"`
	// Domains for which the cluster's internal CA issues certificates, in addition to
	// `cluster.internal`. To make browsers trust them, see `cluster ingress certificate trust`.
	Domains []string `hcl:"domains"`
	// A virtual IP on the local network, such as `192.168.1.10/24`. One of the nodes with this
	// setting holds it at a time, and it fails over to another if that node fails.
	Address string `hcl:"address" default:"none"`
	// The network interface for the virtual IP.
	Interface string `hcl:"interface" default:"the interface with an address in the same subnet"`
	// The addresses and CIDR ranges of proxies in front of the ingress that are trusted to report
	// the client's address.
	TrustedProxies []string `hcl:"trusted_proxies"`
	// The access log file, with one line per request. Log rotation is built in: at 100 MB the file
	// is renamed to `FILE.1`, and so on up to `FILE.4`.
	AccessLog string `hcl:"access_log" default:"none"`
}

func (i *Ingress) present() {
	if i.Enabled == RoleUnset {
		i.Enabled = RoleOn
	}
}

// Entry defines an additional ingress port. Services refer to it by name in `entrypoints`.
type Entry struct {
	// The port number.
	Port int `hcl:"port"`
	// `http`, `https`, `tcp` or `udp`. A `tcp` port can route connections by their TLS server name
	// (SNI).
	Protocol string `hcl:"protocol" default:"as required by the services that use the port, except 'https'"`
	// Expects a PROXY protocol header with the client's address on each connection. The header is
	// trusted only from `trusted_proxies`.
	ProxyProtocol bool `hcl:"proxy_protocol"`
}

// ACME orders publicly trusted TLS certificates from a certificate authority (CA), by default Let's
// Encrypt. By ordering certificates you agree to the CA's terms of service. See [TLS
// certificates](../guides/tls-certificates.md).
type ACME struct {
	// Whether certificates are ordered.
	Enabled Role `hcl:"enabled" default:"'true' if an 'acme' block is present"`
	// The account's contact address. Let's Encrypt sends no expiry notices: monitor
	// `cluster_ingress_certificate_expiry_timestamp_seconds` instead.
	Email string `hcl:"email"`
	// The URL of the CA's ACME directory.
	Authority string `hcl:"authority"`
	// A PEM file with the CA certificates to verify `authority` with, for a private ACME server.
	AuthorityCA string `hcl:"authority_ca" default:"the host's trust store"`
	// The challenge type: `http-01` uses port 80, `tls-alpn-01` uses port 443, and `dns-01` uses a
	// DNS record that `hook` creates. Wildcard certificates require `dns-01`.
	Challenge string `hcl:"challenge" default:"'dns-01' if 'hook' is set, otherwise 'http-01' and 'tls-alpn-01' in turn"`
	// An executable that creates and removes TXT records for `dns-01`. It is run as `HOOK
	// present|cleanup NAME TEXT`.
	Hook string `hcl:"hook"`
	// How long to wait for the TXT record of `dns-01` to reach all authoritative DNS servers. After
	// that, the CA is asked to validate it anyway. `0` disables the wait.
	PropagationTimeout time.Duration `hcl:"propagation_timeout"`
	// The space-separated DNS resolvers, as IP addresses with an optional port, that look up CNAME
	// and NS records for `dns-01`. Set public ones if the LAN has its own view of the domain.
	Resolvers string `hcl:"resolvers" default:"the host's resolvers"`
	// Passes `_acme-challenge.NAME` to `hook` even if it is a CNAME, instead of its target.
	IgnoreCNAME bool `hcl:"ignore_cname"`
	// The certificate profile to order, such as Let's Encrypt's `tlsserver` or `shortlived`.
	Profile string `hcl:"profile" default:"the CA's default"`
	// The key ID for external account binding (EAB), which some CAs require.
	KeyID string `hcl:"key_id"`
	// The HMAC key for `key_id`, exactly as the CA provides it.
	HMAC string `hcl:"hmac"`
}

func (a *ACME) present() {
	if a.Enabled == RoleUnset {
		a.Enabled = RoleOn
	}
}

// CertificateFiles adds a custom TLS certificate and its private key, in PEM format. The files are
// reloaded when they change.
type CertificateFiles struct {
	// The certificate, followed by its intermediate certificates.
	CertFile string `hcl:"cert_file"`
	// The certificate's private key.
	KeyFile string `hcl:"key_file"`
}

// IngressAddresses returns the addresses that the ingress listens on. An empty result means all
// addresses.
func (c *Agent) IngressAddresses() (all []netip.Addr) {
	hosts := strings.Fields(c.Ingress.Bind)
	if len(hosts) == 0 && isLoopback(c.Bind) && c.Ingress.Address == "" {
		hosts = []string{c.Bind}
	}
	for _, host := range hosts {
		if at, err := netip.ParseAddr(host); err == nil && !at.IsUnspecified() {
			all = append(all, at)
		}
	}
	return all
}

// challengeTypes lists the supported ACME challenge types.
var challengeTypes = []string{"http-01", "tls-alpn-01", "dns-01"}

func (c *Agent) checkIngress() error {
	i := &c.Ingress
	if !i.Enabled.On() {
		return nil
	}
	if !c.Client.Enabled.On() {
		return fmt.Errorf("ingress requires client { enabled = true }: servers distribute certificates only to client nodes; drain the node if it should not run jobs")
	}
	if err := i.checkEntries(); err != nil {
		return err
	}
	for _, host := range strings.Fields(i.Bind) {
		if _, err := netip.ParseAddr(host); err != nil {
			return fmt.Errorf("ingress.bind_addr has %.40q: expected IP addresses such as 192.0.2.7", host)
		}
	}
	if i.Bind != "" && i.Address != "" {
		return fmt.Errorf("ingress.address requires listening on all addresses: remove ingress.bind_addr")
	}
	for _, name := range slices.Sorted(maps.Keys(i.Certificates)) {
		if files := i.Certificates[name]; !filepath.IsAbs(files.CertFile) || !filepath.IsAbs(files.KeyFile) {
			return fmt.Errorf("ingress.certificate.%.40s: cert_file and key_file must be absolute paths, such as /etc/ssl/shop.pem", name)
		}
	}
	for _, domain := range i.Domains {
		if !isPlainName(strings.TrimPrefix(domain, "*."), 253, ".-_") {
			return fmt.Errorf("ingress.domains has %.40q: expected names such as home.example", domain)
		}
	}
	if p, err := netip.ParsePrefix(i.Address); i.Address != "" && (err != nil || p.Addr().IsUnspecified() || p.Addr().IsLoopback()) {
		return fmt.Errorf("ingress.address is %.40q: expected an unused address of the local network in CIDR notation, such as 192.168.1.10/24", i.Address)
	}
	for _, proxy := range i.TrustedProxies {
		_, err := netip.ParseAddr(proxy)
		if _, prefixErr := netip.ParsePrefix(proxy); err != nil && prefixErr != nil {
			return fmt.Errorf("ingress.trusted_proxies has %.40q: expected addresses or ranges such as 10.0.0.0/8", proxy)
		}
	}
	if i.AccessLog != "" && !filepath.IsAbs(i.AccessLog) {
		return fmt.Errorf("ingress.access_log is %.200q: expected an absolute file path, such as /var/log/cluster/access.log", i.AccessLog)
	}
	return i.ACME.check()
}

func (i *Ingress) checkEntries() error {
	used := map[string]string{}
	ports := []struct {
		name string
		Entry
	}{{"ingress.http", Entry{Port: i.HTTP}}, {"ingress.https", Entry{Port: i.HTTPS}}}
	for _, name := range slices.Sorted(maps.Keys(i.Entries)) {
		if !isPlainName(name, 64, "._-") {
			return fmt.Errorf("ingress.entry has the name %.40q: expected up to 64 letters, digits, dots, dashes and underscores", name)
		}
		e := i.Entries[name]
		if e.Port == 0 {
			return fmt.Errorf("ingress.entry.%s has no port: set one, such as port = 5432", name)
		}
		if !slices.Contains([]string{"", "http", "https", "tcp", "udp"}, e.Protocol) {
			return fmt.Errorf("ingress.entry.%s.protocol is %.40q: expected http, https, tcp or udp", name, e.Protocol)
		}
		ports = append(ports, struct {
			name string
			Entry
		}{"ingress.entry." + name, e})
	}
	for _, p := range ports {
		if p.Port < 0 || p.Port > 65535 {
			return fmt.Errorf("%s is port %d: expected 1 to 65535", p.name, p.Port)
		}
		key := fmt.Sprint(p.Protocol == "udp", p.Port)
		if other := used[key]; other != "" && p.Port != 0 {
			return fmt.Errorf("%s and %s both have port %d: the ports must differ", other, p.name, p.Port)
		}
		used[key] = p.name
	}
	return nil
}

// maxPropagationTimeout is well below the lifetime of an ACME order.
const maxPropagationTimeout = 6 * time.Hour

func (a *ACME) check() error {
	if !a.Enabled.On() {
		return nil
	}
	to, err := url.Parse(a.Authority)
	switch {
	case err != nil || to.Scheme != "https" || to.Host == "":
		return fmt.Errorf("ingress.acme.authority is %.200q: expected the HTTPS URL of an ACME directory", a.Authority)
	case a.Challenge != "" && !slices.Contains(challengeTypes, a.Challenge):
		return fmt.Errorf("ingress.acme.challenge is %.40q: expected %s", a.Challenge, strings.Join(challengeTypes, ", "))
	case a.Challenge == "dns-01" && !filepath.IsAbs(a.Hook):
		return fmt.Errorf("ingress.acme.hook is %.200q: dns-01 requires the absolute path of an executable that updates DNS records", a.Hook)
	case a.AuthorityCA != "" && !filepath.IsAbs(a.AuthorityCA):
		return fmt.Errorf("ingress.acme.authority_ca is %.200q: expected an absolute file path", a.AuthorityCA)
	case a.Email != "" && !strings.Contains(a.Email, "@"):
		return fmt.Errorf("ingress.acme.email is %.100q: expected an address such as you@example.org", a.Email)
	case (a.KeyID == "") != (a.HMAC == ""):
		return fmt.Errorf("ingress.acme: key_id and hmac must be set together")
	case a.PropagationTimeout < 0 || a.PropagationTimeout > maxPropagationTimeout:
		return fmt.Errorf("ingress.acme.propagation_timeout is %v: expected 0 to %v", a.PropagationTimeout, maxPropagationTimeout)
	}
	for resolver := range strings.FieldsSeq(a.Resolvers) {
		_, err := netip.ParseAddr(resolver)
		if _, portErr := netip.ParseAddrPort(resolver); err != nil && portErr != nil {
			return fmt.Errorf("ingress.acme.resolvers has %.40q: expected IP addresses such as 192.0.2.53 or 192.0.2.53:5353", resolver)
		}
	}
	return nil
}
