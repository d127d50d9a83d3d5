// This file implements the UDP proxy.

package ingress

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

const (
	maxDatagramSize   = 64 << 10
	udpSessionTimeout = time.Minute // without a datagram in either direction
	maxUDPSessions    = 20_000      // per listener; each session uses a socket
)

// udpProxy holds the sessions of a UDP listener. A session binds a client to one backend.
type udpProxy struct {
	listener *portListener
	socket   *net.UDPConn
	mu       sync.Mutex
	sessions map[netip.AddrPort]*udpSession // by client address
}

type udpSession struct {
	upstream     *net.UDPConn
	backend      *backend
	backendSet   atomic.Pointer[backendSet] // the last set known to contain the backend
	lastReceived atomic.Int64               // time of the client's last datagram, in Unix nanoseconds
}

// receive forwards datagrams from clients until the socket is closed or handed over.
func (u *udpProxy) receive(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	b, oob := make([]byte, maxDatagramSize), make([]byte, 128)
	for {
		n, oobLen, _, from, err := u.socket.ReadMsgUDPAddrPort(b, oob)
		if errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded) {
			return // closed, or handed over to another process
		}
		if err != nil { // an error from an earlier reply
			continue
		}
		session := u.lookupSession(from)
		if session == nil {
			if session = u.newSession(ctx, from); session == nil {
				continue
			}
			control := replyControlMessage(oob[:oobLen])
			wg.Go(func() { u.relayReplies(ctx, from, control, session) })
		}
		session.lastReceived.Store(time.Now().UnixNano())
		session.upstream.Write(b[:n])
	}
}

// lookupSession returns the client's session, or nil if it has none or its backend was removed.
func (u *udpProxy) lookupSession(from netip.AddrPort) *udpSession {
	u.mu.Lock()
	session := u.sessions[from]
	u.mu.Unlock()
	if session == nil {
		return nil
	}
	router := u.listener.process.table.Load().udpRoute(u.listener.Name)
	if router == nil {
		session.upstream.Close()
		return nil
	}
	set := router.pool.current.Load()
	if session.backendSet.Load() == set {
		return session
	}
	if !slices.Contains(set.backends, session.backend) {
		session.upstream.Close()
		return nil
	}
	session.backendSet.Store(set)
	return session
}

func (t *routingTable) udpRoute(entry string) *compiledRoute {
	if r := t.matcher.UDP(entry); r != nil {
		return t.routes[r.Name]
	}
	return nil
}

// newSession picks a backend for a client. It returns nil if that is not possible, and the datagram
// is then dropped.
func (u *udpProxy) newSession(ctx context.Context, from netip.AddrPort) *udpSession {
	l := u.listener.process.table.Load().udpRoute(u.listener.Name)
	if l == nil {
		return nil
	}
	now := l.pool.current.Load()
	e := now.pickBackend(nil)
	if e == nil {
		if now.Wakes != nil {
			u.listener.process.pending.addGroup(*now.Wakes)
		}
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.sessions) >= maxUDPSessions {
		u.listener.refused.Add(1)
		return nil
	}
	service, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(e.Address))
	if err != nil {
		l.stats.begin()
		l.stats.end(0, true, 0)
		return nil
	}
	session := &udpSession{upstream: service, backend: e}
	session.backendSet.Store(now)
	u.sessions[from] = session
	return session
}

// relayReplies forwards the backend's datagrams to the client until the session times out.
func (u *udpProxy) relayReplies(ctx context.Context, client netip.AddrPort, control []byte, session *udpSession) {
	start, failed := time.Now(), false
	stats := new(requestStats)
	if l := u.listener.process.table.Load().udpRoute(u.listener.Name); l != nil {
		stats = l.stats
		l.pool.beginRequest()
		defer l.pool.endRequest()
	}
	stats.begin()
	session.backend.begin()
	u.listener.open.Add(1)
	defer context.AfterFunc(ctx, func() { session.upstream.Close() })()
	defer func() {
		session.upstream.Close()
		u.mu.Lock()
		if u.sessions[client] == session {
			delete(u.sessions, client)
		}
		u.mu.Unlock()
		u.listener.open.Add(-1)
		session.backend.end(0, failed, time.Since(start))
		stats.end(0, failed, time.Since(start))
	}()
	for {
		session.upstream.SetReadDeadline(time.Now().Add(udpSessionTimeout))
		err := readDatagram(session.upstream, func(b []byte) { u.socket.WriteMsgUDPAddrPort(b, control, client) })
		var netErr net.Error
		switch {
		case err == nil:
		case errors.As(err, &netErr) && netErr.Timeout():
			if time.Since(time.Unix(0, session.lastReceived.Load())) >= udpSessionTimeout {
				return
			}
		case errors.Is(err, syscall.ECONNREFUSED): // the backend is not listening
			session.backend.eject()
			failed = true
			return
		default:
			return
		}
	}
}

// datagramBuffers pools receive buffers, because most sessions are idle.
var datagramBuffers = sync.Pool{New: func() any { return new([maxDatagramSize]byte) }}

// enablePacketInfo makes the kernel report the destination address of each datagram. Replies must
// be sent from that address.
func enablePacketInfo(c *net.UDPConn) {
	ipv4.NewPacketConn(c).SetControlMessage(ipv4.FlagDst, true)
	ipv6.NewPacketConn(c).SetControlMessage(ipv6.FlagDst, true)
}

// replyControlMessage returns the control message that sets a reply's source address to the
// destination address in oob.
func replyControlMessage(oob []byte) []byte {
	var six ipv6.ControlMessage
	if six.Parse(oob) == nil && six.Dst != nil && six.Dst.To4() == nil {
		return (&ipv6.ControlMessage{Src: six.Dst}).Marshal()
	}
	var four ipv4.ControlMessage
	if four.Parse(oob) == nil && four.Dst != nil {
		return (&ipv4.ControlMessage{Src: four.Dst}).Marshal()
	}
	return nil
}
