// This file opens the node's DNS server.

package nodedns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/internal/jobservices"
	"github.com/cluster/cluster/agent/internal/rawfd"
	"github.com/cluster/cluster/cluster"
)

const resolvConf = "/etc/resolv.conf"

// Upstreams returns a function that lists the host's own DNS resolvers.
func Upstreams() func() []string { return dns.Upstreams(resolvConf) }

// Config configures a [Server].
type Config struct {
	Address  string // host:port to listen on
	Self     cluster.ID
	Catalog  func() *cluster.Catalog
	Consul   dns.NamespaceFunc    // nil if Consul's names are forwarded
	Declared *jobservices.Watcher // run along with the server; may be nil
	Sockets  *Sockets             // nil if no supervisor holds sockets across restarts
}

// Server is the node's DNS server.
type Server struct {
	*dns.Server
	cfg Config
}

// Open listens on the configured address, reusing the previous agent's sockets if there are any.
func Open(c Config) (*Server, error) {
	dnsConfig := dns.Config{
		Listen: []string{c.Address}, Node: c.Self, Catalog: c.Catalog, Consul: c.Consul, Upstreams: Upstreams(),
		Left: c.Sockets.Take, Listens: c.Sockets.Sync,
	}
	server, err := dns.Open(dnsConfig)
	if errors.Is(err, syscall.EADDRINUSE) && c.Sockets != nil { // an inherited socket on one address may block the wildcard address
		ctx, cancel := context.WithTimeout(context.Background(), holdTimeout)
		err = c.Sockets.Reset(ctx)
		cancel()
		if err == nil {
			server, err = dns.Open(dnsConfig)
		}
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("listen for DNS on %s: the port is in use: stop the process that uses it, or choose another port with `ports { dns = … }`", c.Address)
	}
	if err != nil {
		return nil, err
	}
	c.Sockets.Add(server)
	return &Server{Server: server, cfg: c}, nil
}

// Run serves queries, and runs Config.Declared, until ctx is done.
func (s *Server) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.cfg.Declared != nil {
		group.Go(func() { s.cfg.Declared.Run(ctx) })
	}
	return s.Server.Run(ctx)
}

// EnsureListening listens on address too, unless the configured address already covers it.
func (s *Server) EnsureListening(address string) error {
	if Covers(s.cfg.Address, address) {
		return nil
	}
	return s.Listen(address)
}

// Covers reports whether a listener on listenAddr also receives the traffic for address.
func Covers(listenAddr, address string) bool {
	at, err := netip.ParseAddrPort(listenAddr)
	to, parseErr := netip.ParseAddrPort(address)
	return err == nil && parseErr == nil && at.Port() == to.Port() && (at.Addr().IsUnspecified() || at.Addr().Unmap() == to.Addr().Unmap())
}

// SocketsFor returns sockets for the DNS server of allocations, preferably inherited ones. If s
// listens on the same port on all addresses, it opens a second socket with SO_REUSEPORT. The kernel
// prefers the socket with the specific address.
func (s *Server) SocketsFor(address string) (net.Listener, []net.PacketConn) {
	stream, packets := s.cfg.Sockets.Take(address)
	if stream != nil || !Covers(s.cfg.Address, address) {
		return stream, packets
	}
	// Both sockets need SO_REUSEPORT. The first gets it only now, after binding, so that two agents
	// never share a port.
	for _, sockets := range s.Sockets() {
		for _, socket := range sockets {
			if raw, err := socket.SyscallConn(); err == nil {
				_ = setReusePort("", "", raw) // on failure, the next Listen reports an error
			}
		}
	}
	config := net.ListenConfig{Control: setReusePort}
	stream, err := config.Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, packets // the caller tries again and reports the error
	}
	return stream, packets
}

// setReusePort sets SO_REUSEPORT. It can be used as net.ListenConfig.Control.
func setReusePort(_, _ string, c syscall.RawConn) error {
	return rawfd.Control(c, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
}
