// This file defines the DNS server's configuration and limits.

package dns

import (
	"cmp"
	"net"
	"net/netip"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Zone is the default DNS zone of the cluster.
const Zone = "cluster.internal"

// Config configures a DNS server.
type Config struct {
	// Listen lists the addresses (host:port) to serve over UDP and TCP. All must be free.
	// Server.Listen can add more later.
	Listen []string
	// Packets and Streams are open sockets to serve in addition to Listen. The server closes them.
	Packets []net.PacketConn
	Streams []net.Listener

	// Left returns the sockets for an address that were inherited from a previous process, or nil
	// values if there are none. Queries that queued on them are answered first. Left can be nil.
	Left func(address string) (net.Listener, []net.PacketConn)
	// Listens, if not nil, is called after each address is bound or released.
	Listens func()

	Zone string        // defaults to cluster.internal
	TTL  time.Duration // in whole seconds, at most 5; 0 means one second, and a negative value means zero
	Node cluster.ID    // this node, whose endpoints are listed first

	// Catalog returns the current catalog. It is called concurrently for each packet or batch and
	// must not block. A nil catalog is empty.
	Catalog func() *cluster.Catalog

	// Consul enables Consul's names, such as web.service.consul, and chooses their namespaces. If it
	// is nil, they are forwarded like any external name.
	Consul NamespaceFunc

	// Aliases returns the resolver for the named networks of a client, or nil if it has none. Its
	// names take precedence over all others. It is called for each query and must not block. Aliases
	// can be nil.
	Aliases func(client netip.Addr) AliasResolver

	// Upstreams returns the resolvers (host:port) for forwarding external names, best first; see
	// the function Upstreams. It is called concurrently. If it is nil or returns none, external
	// names are refused.
	Upstreams func() []string

	// Near reports whether a client may query external names. If nil, only loopback, this host's
	// addresses and its container networks may, so the server is not an open resolver.
	Near func(netip.Addr) bool
}

// Server limits.
const (
	maxTTL           = 5 * time.Second
	maxForwards      = 512 // concurrent forwarded queries
	maxConns         = 512 // TCP connections
	maxConnsPerHost  = 64  // TCP connections per client address
	maxPackedAnswers = 4096
	idleTimeout      = 10 * time.Second // between queries on a TCP connection
	writeTimeout     = 5 * time.Second
	maxQuerySize     = 4096 // bytes, over TCP or UDP
)

func (c *Config) setDefaults() {
	c.Zone = cmp.Or(c.Zone, Zone)
	c.TTL = cmp.Or(c.TTL, time.Second)
	c.TTL = min(max(c.TTL, 0), maxTTL)
	if c.Upstreams == nil {
		c.Upstreams = func() []string { return nil }
	}
}
