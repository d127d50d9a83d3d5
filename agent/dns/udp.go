// This file serves DNS over UDP.

package dns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/internal/timeutil"
)

// message is a packet and its peer. On a wildcard socket, OOB holds the local address.
type message = ipv4.Message

// batchConn reads and writes packets, in batches where the OS supports it. Only writeOne may be
// called concurrently with itself.
type batchConn interface {
	read(ms []message) (int, error)
	write(ms []message) (int, error) // writes at least one, or returns the error for the first
	writeOne(m message) error
	stopReading() // makes the current and all later reads fail; writes still work
	close() error
}

// plainConn implements batchConn for any net.PacketConn, one packet at a time.
type plainConn struct{ conn net.PacketConn }

func (c plainConn) read(ms []message) (int, error) {
	n, from, err := c.conn.ReadFrom(ms[0].Buffers[0])
	ms[0].N, ms[0].NN, ms[0].Addr = n, 0, from
	if err != nil {
		return 0, err
	}
	return 1, nil
}

func (c plainConn) write(ms []message) (int, error) { return 1, c.writeOne(ms[0]) }

func (c plainConn) writeOne(m message) error {
	_, err := c.conn.WriteTo(m.Buffers[0], m.Addr)
	return err
}

func (c plainConn) stopReading() { _ = c.conn.SetReadDeadline(time.Unix(1, 0)) }
func (c plainConn) close() error { return c.conn.Close() }

const (
	maxBatchSize = 64
	oobSize      = 64
	maxFailures  = 100 // consecutive read errors, over about five seconds
)

// batch holds a reader's buffers, of 5 kB per packet. A node has several readers, and most never
// get a burst of queries, so the buffers are allocated on demand.
type batch struct {
	in, out []message
	unused  int // the buffers that the last read left empty
}

// read receives packets into b.in and returns their number. If the last read filled the batch, it
// first doubles the batch, up to maxBatchSize.
func (b *batch) read(conn batchConn) (int, error) {
	if b.unused == 0 {
		for size := min(max(2*len(b.in), 2), maxBatchSize); len(b.in) < size; {
			b.in = append(b.in, message{Buffers: [][]byte{make([]byte, maxQuerySize)}, OOB: make([]byte, oobSize)})
			b.out = append(b.out, message{Buffers: [][]byte{make([]byte, 0, maxUDPSize)}})
		}
	}
	n, err := conn.read(b.in)
	b.unused = len(b.in) - n
	return n, err
}

// serveUDP reads queries until ctx is done, and answers all that it has read. Forwarded queries
// have time until drain is done.
func (s *Server) serveUDP(ctx, drain context.Context, conn *packetConn, forwards *errgroup.Group) error {
	a := newResponder(s.zone, &conn.counts, s.mayRecurse)
	var b batch
	failures := 0
	for ctx.Err() == nil {
		n, err := b.read(conn)
		if err != nil && ctx.Err() != nil {
			return nil
		}
		if err != nil {
			// An error can be temporary or concern an earlier packet. Give up only if it persists.
			if failures++; failures > maxFailures || errors.Is(err, net.ErrClosed) {
				return err
			}
			timeutil.Sleep(ctx, time.Duration(failures)*time.Millisecond)
			continue
		}
		failures = 0
		a.setCatalog(s.config.Catalog())
		written := 0
		for i := range n {
			if s.handlePacket(drain, a, conn, &b.in[i], &b.out[written], forwards) {
				written++
			}
		}
		for from := 0; from < written; {
			sent, err := conn.write(b.out[from:written])
			if err != nil || sent <= 0 {
				conn.counts.dropped.Add(1)
				sent = max(sent, 1)
			}
			from += sent
		}
	}
	return nil
}

// handlePacket processes one packet and reports whether out holds a response to send. Forwarded
// queries are answered by a goroutine in forwards.
func (s *Server) handlePacket(ctx context.Context, a *responder, conn *packetConn, in, out *message, forwards *errgroup.Group) bool {
	packet := in.Buffers[0][:in.N]
	client := addressOf(in.Addr)
	reply, q, action := a.reply(out.Buffers[0][:0], packet, client, 0)
	out.Addr, out.OOB = in.Addr, replyControlMessage(in.OOB[:in.NN])
	switch action {
	case actionDrop:
		return false
	case actionForward:
		if q.wait == nil && q.target == "" && !s.mayRecurse(client) {
			reply = s.refuse(reply, &q, a.counts)
			break
		}
		if s.forwardPacket(ctx, conn, q, message{Addr: in.Addr, OOB: slices.Clone(out.OOB)}, forwards) {
			return false
		}
		a.counts.dropped.Add(1)
		reply = appendError(reply, &q, dns.RcodeServerFailure)
	}
	out.Buffers[0] = reply
	return true
}

// forwardPacket forwards a query and responds asynchronously. It returns false if too many are in
// flight.
func (s *Server) forwardPacket(ctx context.Context, conn *packetConn, q query, out message, forwards *errgroup.Group) bool {
	q.name = slices.Clone(q.name)
	return forwards.TryGo(func() error {
		reply := s.answerSlowly(ctx, &q, addressOf(out.Addr), min(int(q.size), maxUDPSize))
		out.Buffers = [][]byte{reply}
		if ctx.Err() != nil {
			return nil // the server is shutting down
		}
		if err := conn.writeOne(out); err != nil {
			s.sharedCounts.dropped.Add(1)
		}
		return nil
	})
}

// addressOf returns a peer's IP address, or the zero Addr.
func addressOf(peer net.Addr) netip.Addr {
	switch peer := peer.(type) {
	case *net.UDPAddr:
		a, _ := netip.AddrFromSlice(peer.IP)
		return a.Unmap()
	case *net.TCPAddr:
		a, _ := netip.AddrFromSlice(peer.IP)
		return a.Unmap()
	}
	return netip.Addr{}
}

// forwardTimeout limits a forwarded query. Stub resolvers retry after five seconds.
const forwardTimeout = 4500 * time.Millisecond
