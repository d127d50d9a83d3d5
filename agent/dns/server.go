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

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
)

// Server answers on some addresses. Open makes one, Run answers, and both ends of its life are in the hands of who has
// opened it.
type Server struct {
	config       Config
	zone         *zone
	forwarder    *forwarder
	mayRecurse   func(netip.Addr) bool
	sharedCounts atomicCounters // of all but the goroutines that read packets

	listenMu      sync.Mutex // guards what is listened on
	packets       []*packetConn
	streams       []net.Listener
	socketsByAddr map[string][]syscall.Conn           // what Listen opened, by its address
	serveSockets  func([]*packetConn, []net.Listener) // has them answered, while Run does; else nil
	closed        bool

	mu         sync.Mutex
	conns      map[netip.Addr]int // TCP connections of each client
	totalConns int                // of them
}

// packetConn is a UDP socket and what its reader counts.
type packetConn struct {
	batchConn
	local  net.Addr
	counts atomicCounters
}

// Open listens. The server must be run, or closed.
func Open(config Config) (*Server, error) {
	config.setDefaults()
	zone, err := newZone(config.Zone, config.Node, uint32(config.TTL.Seconds()))
	if err != nil {
		return nil, err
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

// readersPerAddress is how many sockets share an address, so that several cores answer.
func readersPerAddress() int { return min(runtime.GOMAXPROCS(0), 4) }

// Listen answers on a further address (host:port), by UDP and TCP, at once or when the server is run. It may be called by
// several goroutines, also while the server runs.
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

// Sockets are all that is listened on, by the addresses that were asked for, TCP before UDP.
func (s *Server) Sockets() map[string][]syscall.Conn {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	all := make(map[string][]syscall.Conn, len(s.socketsByAddr))
	for address, sockets := range s.socketsByAddr {
		all[address] = slices.Clone(sockets)
	}
	return all
}

// listenLocked opens TCP first: two servers may share a UDP port, and would share the questions, but never a TCP port.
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
		packets, err = listenPackets(stream.Addr().String(), readersPerAddress()) // with the port, should any do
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
		s.packets = append(s.packets, &packetConn{batchConn: newBatchConn(conn), local: conn.LocalAddr()})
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

// ownAddrFunc reports whether a resolver's address is one that we answer on ourselves.
func (s *Server) ownAddrFunc(host *hostInfo) func(netip.AddrPort) bool {
	return func(upstream netip.AddrPort) bool {
		to := upstream.Addr().Unmap()
		for _, at := range s.listenAddrs() {
			if at.Port() == upstream.Port() && (at.Addr() == to || at.Addr().IsUnspecified() && (to.IsUnspecified() || host.isOwn(to))) {
				return true
			}
		}
		return false
	}
}

// listenAddrs are the addresses of all sockets.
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

// Addresses are those that are listened on by TCP, UDP being the same, in the order of the configuration.
func (s *Server) Addresses() []net.Addr {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	all := make([]net.Addr, len(s.streams))
	for i, stream := range s.streams {
		all[i] = stream.Addr()
	}
	return all
}

// Counters says what was done so far.
func (s *Server) Counters() Counters {
	var sum Counters
	s.sharedCounts.addTo(&sum)
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	for _, conn := range s.packets {
		conn.counts.addTo(&sum)
	}
	return sum
}

// Close ends a server that is not run.
func (s *Server) Close() error {
	s.listenMu.Lock()
	defer s.listenMu.Unlock()
	s.closed = true
	var errs []error
	for _, conn := range s.packets {
		errs = append(errs, conn.close())
	}
	for _, stream := range s.streams {
		errs = append(errs, stream.Close())
	}
	return errors.Join(errs...)
}

// Run answers until the context ends, which is no error. When it returns all goroutines have ended and all addresses
// are free again.
func (s *Server) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	var forwards errgroup.Group
	forwards.SetLimit(maxForwards)
	serveSockets := func(packets []*packetConn, streams []net.Listener) {
		for _, conn := range packets {
			group.Go(func() error {
				if err := s.serveUDP(ctx, conn, &forwards); err != nil {
					return fmt.Errorf("serve DNS on %s: %w", conn.local, err)
				}
				return nil
			})
		}
		for _, stream := range streams {
			group.Go(func() error {
				if err := s.accept(ctx, stream); err != nil {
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
	group.Go(func() error { // as long as others may be added, so that nobody adds to a group that has ended
		<-ctx.Done()
		s.listenMu.Lock()
		defer s.listenMu.Unlock()
		s.serveSockets = nil
		return nil
	})
	stop := context.AfterFunc(ctx, func() { s.Close() })
	err := group.Wait()
	if stop() {
		s.Close()
	}
	return errors.Join(err, forwards.Wait())
}

// refuse appends the answer to a question for a name that is not ours, from a client that may not ask it here.
func (s *Server) refuse(out []byte, q *query, c *atomicCounters) []byte {
	c.refused.Add(1)
	return appendError(out, q, dns.RcodeRefused)
}
