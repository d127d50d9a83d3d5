// This file manages the DNS server's listeners and lifecycle.

package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
)

// Server is a DNS server. The caller creates it with Open and must then call Run or Close.
type Server struct {
	config       Config
	zone         *zone
	forwarder    *forwarder
	mayRecurse   func(netip.Addr) bool
	sharedCounts atomicCounters // for all goroutines except the UDP readers

	listenMu      sync.Mutex // guards the listener fields below
	packets       []*packetConn
	streams       []net.Listener
	socketsByAddr map[string][]syscall.Conn           // the sockets that Listen opened
	serveSockets  func([]*packetConn, []net.Listener) // starts serving new sockets; nil unless Run is active
	stopped       []*atomicCounters                   // of the sockets that StopListening closed
	closed        bool

	mu         sync.Mutex
	conns      map[netip.Addr]int // TCP connections per client
	totalConns int
}

// packetConn is a UDP socket with its reader's counters.
type packetConn struct {
	batchConn
	local   net.Addr
	address string // as passed to Listen; "" for Config.Packets
	counts  atomicCounters
}

// Open binds the configured addresses. The caller must call Run or Close.
func Open(config Config) (*Server, error) {
	config.setDefaults()
	zone, err := newZone(config.Zone, config.Node, uint32(config.TTL.Seconds()))
	if err != nil {
		return nil, err
	}
	zone.aliases = config.Aliases
	if zone.consulNamespace = config.Consul; config.Consul != nil {
		if zone.consul, err = newZone(consulDomain, zone.self, zone.ttl); err != nil {
			return nil, err
		}
	}
	s := &Server{config: config, zone: zone, conns: map[netip.Addr]int{}, socketsByAddr: map[string][]syscall.Conn{}}
	host := &hostInfo{}
	if s.mayRecurse = config.Near; s.mayRecurse == nil {
		s.mayRecurse = host.isLocalClient
	}
	for _, conn := range config.Packets {
		s.packets = append(s.packets, &packetConn{batchConn: newBatchConn(conn), local: conn.LocalAddr()})
	}
	s.streams = append(s.streams, config.Streams...)
	for _, address := range config.Listen {
		if err := s.Listen(address); err != nil {
			s.Close()
			return nil, err
		}
	}
	s.forwarder = newForwarder(config.Upstreams, s.ownAddrFunc(host), &s.sharedCounts)
	return s, nil
}

// readersPerAddress returns how many UDP sockets share an address, to use several cores.
func readersPerAddress() int { return min(runtime.GOMAXPROCS(0), 4) }

// Listen adds an address (host:port) to serve over UDP and TCP, immediately or once Run starts. It
// is safe to call concurrently, also while the server runs.
func (s *Server) Listen(address string) error {
	if err := s.listen(address); err != nil {
		return err
	}
	if s.config.Listens != nil {
		s.config.Listens()
	}
	return nil
}

func (s *Server) listen(address string) error {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	packets, streams := len(s.packets), len(s.streams)
	err := net.ErrClosed
	if !s.closed {
		err = s.listenLocked(address)
	}
	if err != nil {
		return fmt.Errorf("listen for DNS on %s: %w", address, err)
	}
	if s.serveSockets != nil {
		s.serveSockets(s.packets[packets:], s.streams[streams:])
	}
	return nil
}

// StopListening closes the sockets that Listen opened for an address, if there are any. Open TCP
// connections stay. It is safe to call concurrently, also while the server runs.
func (s *Server) StopListening(address string) {
	s.listenMu.Lock()
	sockets := s.socketsByAddr[address]
	delete(s.socketsByAddr, address)
	s.streams = slices.DeleteFunc(s.streams, func(stream net.Listener) bool {
		if conn, ok := stream.(syscall.Conn); !ok || !slices.Contains(sockets, conn) {
			return false
		}
		stream.Close()
		return true
	})
	s.packets = slices.DeleteFunc(s.packets, func(conn *packetConn) bool {
		if conn.address != address {
			return false
		}
		conn.close()
		s.stopped = append(s.stopped, &conn.counts)
		return true
	})
	s.listenMu.Unlock()
	if s.config.Listens != nil {
		s.config.Listens()
	}
}

// serves reports whether a socket's error matters, because StopListening has not closed it.
func (s *Server) serves(conn *packetConn, stream net.Listener) bool {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	return slices.Contains(s.packets, conn) || slices.Contains(s.streams, stream)
}

// Sockets returns the sockets that Listen opened, by requested address, with TCP before UDP.
func (s *Server) Sockets() map[string][]syscall.Conn {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	all := make(map[string][]syscall.Conn, len(s.socketsByAddr))
	for address, sockets := range s.socketsByAddr {
		all[address] = slices.Clone(sockets)
	}
	return all
}

// listenLocked binds TCP first, to detect a second server. Two servers could share a UDP port and
// split the queries, but not a TCP port.
func (s *Server) listenLocked(address string) (err error) {
	var stream net.Listener
	var packets []net.PacketConn
	if s.config.Left != nil {
		stream, packets = s.config.Left(address)
	}
	if stream == nil {
		if stream, err = net.Listen("tcp", address); err != nil {
			return errors.Join(err, closeAll(packets))
		}
	}
	if len(packets) == 0 {
		packets, err = listenPackets(stream.Addr().String(), readersPerAddress()) // use the port that TCP picked
		if err != nil {
			return errors.Join(err, stream.Close())
		}
	}
	s.streams = append(s.streams, stream)
	var sockets []syscall.Conn
	if conn, ok := stream.(syscall.Conn); ok {
		sockets = append(sockets, conn)
	}
	for _, conn := range packets {
		s.packets = append(s.packets, &packetConn{batchConn: newBatchConn(conn), local: conn.LocalAddr(), address: address})
		if conn, ok := conn.(syscall.Conn); ok {
			sockets = append(sockets, conn)
		}
	}
	s.socketsByAddr[address] = sockets
	return nil
}

func closeAll(packets []net.PacketConn) error {
	var errs []error
	for _, conn := range packets {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}

// ownAddrFunc returns a function that reports whether an upstream address is one that this server
// listens on.
func (s *Server) ownAddrFunc(host *hostInfo) func(netip.AddrPort) bool {
	return func(upstream netip.AddrPort) bool {
		to := upstream.Addr().Unmap()
		return slices.ContainsFunc(s.listenAddrs(), func(at netip.AddrPort) bool {
			return at.Port() == upstream.Port() && (at.Addr() == to || at.Addr().IsUnspecified() && (to.IsUnspecified() || host.isOwn(to)))
		})
	}
}

// listenAddrs returns the addresses of all sockets.
func (s *Server) listenAddrs() []netip.AddrPort {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	var addrs []netip.AddrPort
	for _, stream := range s.streams {
		if at, ok := stream.Addr().(*net.TCPAddr); ok {
			addrs = append(addrs, netip.AddrPortFrom(at.AddrPort().Addr().Unmap(), uint16(at.Port)))
		}
	}
	for _, conn := range s.packets {
		if at, ok := conn.local.(*net.UDPAddr); ok {
			addrs = append(addrs, netip.AddrPortFrom(at.AddrPort().Addr().Unmap(), uint16(at.Port)))
		}
	}
	return addrs
}

// Addresses returns the TCP listen addresses in configuration order. The UDP addresses are the
// same.
func (s *Server) Addresses() []net.Addr {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	all := make([]net.Addr, len(s.streams))
	for i, stream := range s.streams {
		all[i] = stream.Addr()
	}
	return all
}

// Counters returns the current totals.
func (s *Server) Counters() Counters {
	var sum Counters
	s.sharedCounts.addTo(&sum)
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	for _, conn := range s.packets {
		conn.counts.addTo(&sum)
	}
	for _, counts := range s.stopped {
		counts.addTo(&sum)
	}
	return sum
}

// Close releases the sockets of a server that is not running.
func (s *Server) Close() error {
	errs := []error{s.stopReceiving()}
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	for _, conn := range s.packets {
		errs = append(errs, conn.close())
	}
	return errors.Join(errs...)
}

// drainTimeout limits how long a stopping server waits for forwarded queries and TCP connections.
// It is short, because new queries wait for the next server meanwhile.
const drainTimeout = 250 * time.Millisecond

// Run serves until ctx is done, which is not an error. When it returns, all goroutines have stopped
// and all addresses are released.
//
// Before it returns, it answers the queries that it has read. The next agent inherits the sockets
// and answers the others, whereas a dropped query would stall its client for five seconds.
func (s *Server) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	drain, endDrain := context.WithCancel(context.WithoutCancel(ctx))
	defer endDrain()
	var forwards errgroup.Group
	forwards.SetLimit(maxForwards)
	serveSockets := func(packets []*packetConn, streams []net.Listener) {
		for _, conn := range packets {
			group.Go(func() error {
				if err := s.serveUDP(ctx, drain, conn, &forwards); err != nil && s.serves(conn, nil) {
					return fmt.Errorf("serve DNS on %s: %w", conn.local, err)
				}
				return nil
			})
		}
		for _, stream := range streams {
			group.Go(func() error {
				if err := s.accept(ctx, drain, stream); err != nil && s.serves(nil, stream) {
					return fmt.Errorf("serve DNS on %s: %w", stream.Addr(), err)
				}
				return nil
			})
		}
	}
	s.listenMu.Lock()
	s.serveSockets = serveSockets
	serveSockets(s.packets, s.streams)
	s.listenMu.Unlock()
	group.Go(func() error { // keeps the group active for as long as Listen can add to it
		<-ctx.Done()
		_ = s.stopReceiving()
		time.AfterFunc(drainTimeout, endDrain)
		return nil
	})
	defer s.Close()
	return errors.Join(group.Wait(), forwards.Wait())
}

// stopReceiving ends the reads and accepts. The UDP sockets stay open for responses.
func (s *Server) stopReceiving() error {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	if s.closed {
		return nil
	}
	s.serveSockets, s.closed = nil, true
	for _, conn := range s.packets {
		conn.stopReading()
	}
	var errs []error
	for _, stream := range s.streams {
		errs = append(errs, stream.Close())
	}
	return errors.Join(errs...)
}

// answerSlowly returns the response to a query that must be forwarded or must wait, at most limit
// bytes long.
func (s *Server) answerSlowly(ctx context.Context, q *query, client netip.Addr, limit int) []byte {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	if q.target != "" {
		return s.followAlias(ctx, q, client, limit)
	}
	if q.wait != nil {
		q.wait(ctx)
		r := newResponder(s.zone, &s.sharedCounts, s.mayRecurse)
		r.setCatalog(s.config.Catalog())
		if found := r.lookup(q, client); found != nil {
			return r.write(nil, q, found, client, limit)
		}
	}
	if !s.mayRecurse(client) {
		return s.refuse(nil, q, &s.sharedCounts)
	}
	return s.forwarder.answer(ctx, q, limit)
}

// refuse appends a REFUSED response, for a client that may not query external names.
func (s *Server) refuse(out []byte, q *query, c *atomicCounters) []byte {
	c.refused.Add(1)
	return appendError(out, q, dns.RcodeRefused)
}
