// This file serves DNS over TCP.

package dns

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/internal/timeutil"
)

// accept accepts TCP connections until ctx is done, serves them until drain is done, and waits for
// them to close.
func (s *Server) accept(ctx, drain context.Context, listener net.Listener) error {
	var group errgroup.Group
	defer group.Wait()
	for failures := 0; ctx.Err() == nil; {
		conn, err := listener.Accept()
		if err != nil && ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return err
		}
		if err != nil { // temporary, such as too many open files
			if failures++; failures > maxFailures {
				return err
			}
			timeutil.Sleep(ctx, time.Duration(failures)*10*time.Millisecond)
			continue
		}
		failures = 0
		client := addressOf(conn.RemoteAddr())
		if !s.acquireConn(client) {
			s.sharedCounts.dropped.Add(1)
			conn.Close()
			continue
		}
		group.Go(func() error {
			defer s.releaseConn(client)
			s.serveTCP(drain, conn, client)
			return nil
		})
	}
	return nil
}

// acquireConn counts a client's connection, or returns false if a limit is reached.
func (s *Server) acquireConn(client netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.totalConns >= maxConns || s.conns[client] >= maxConnsPerHost {
		return false
	}
	s.totalConns++
	s.conns[client]++
	return true
}

func (s *Server) releaseConn(client netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.totalConns--
	if s.conns[client]--; s.conns[client] == 0 {
		delete(s.conns, client)
	}
}

// serveTCP answers a connection's queries sequentially. It disconnects clients that are slow to
// send or read.
func (s *Server) serveTCP(ctx context.Context, conn net.Conn, client netip.Addr) {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	a := newResponder(s.zone, &s.sharedCounts, s.mayRecurse)
	in := bufio.NewReader(conn)
	var packet, out []byte
	for {
		if err := conn.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
			return
		}
		var size [2]byte
		if _, err := io.ReadFull(in, size[:]); err != nil {
			return
		}
		n := int(binary.BigEndian.Uint16(size[:]))
		if n > maxQuerySize {
			s.sharedCounts.malformed.Add(1)
			return
		}
		packet = append(packet[:0], make([]byte, n)...)
		if _, err := io.ReadFull(in, packet); err != nil {
			return
		}
		a.setCatalog(s.config.Catalog())
		out = append(out[:0], 0, 0)
		reply, q, action := a.reply(out, packet, client, dns.MaxMsgSize)
		switch {
		case action == actionDrop:
			return
		case action == actionForward:
			reply = append(out, s.answerSlowly(ctx, &q, client, dns.MaxMsgSize)...)
		}
		out = reply
		binary.BigEndian.PutUint16(out, uint16(len(out)-2))
		if err := conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return
		}
		if _, err := conn.Write(out); err != nil {
			return
		}
	}
}
