// This file defines the routing configuration that the agent sends to the ingress process.

package ingress

import (
	"net/netip"

	"github.com/cluster/cluster/cluster/route"
)

// RoutingConfig is the complete routing configuration of an ingress. Each one replaces the previous
// one.
type RoutingConfig struct {
	Entries      []Listener
	Table        route.Table
	Certificates []route.Certificate `json:",omitempty"`
	Challenges   []route.Challenge   `json:",omitempty"`
	// Ordering lists the names whose first certificate is being issued. TLS handshakes wait briefly
	// for these names.
	Ordering []string `json:",omitempty"`
	// Validating lists the names that a CA may validate. http-01 requests for them wait briefly for
	// their token.
	Validating []string `json:",omitempty"`
	// Signed lists the domains with on-demand certificates. A name in them gets a certificate as
	// soon as a client requests it, if it matches a HostRegexp rule.
	Signed []string `json:",omitempty"`
	// Proxies lists the networks of trusted proxies, which may report the client's address in
	// X-Forwarded-For and related headers, or by the PROXY protocol.
	Proxies []netip.Prefix `json:",omitempty"`
	// Names is the address of the cluster's DNS server, which resolves host names in middlewares.
	// If it is empty, the host's resolver is used.
	Names string `json:",omitempty"`
	// AccessLog is the path of the access log. "" disables the log, and "stdout" selects the
	// process's standard output.
	AccessLog string `json:",omitempty"`
}

// Listener is a port on which the ingress listens (an entry point).
type Listener struct {
	Name      string
	Protocol  string       // route.HTTP, route.TCP or route.UDP; HTTP ports also serve TCP routers
	Port      uint16       // 0 selects a free port, which State reports
	Addresses []netip.Addr `json:",omitempty"` // local addresses to listen on; empty means all
	TLS       bool         `json:",omitempty"` // clients connect with TLS
	// Proxied means that trusted proxies start each connection with a PROXY protocol header. On
	// HTTP ports, where the client sends first, the header is detected without this setting.
	Proxied bool `json:",omitempty"`
}
