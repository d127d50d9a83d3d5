// This file tests the WireGuard port of a node that has no tunnel yet. On request, the node listens
// there for a few seconds and acknowledges the packets of the node that asked.

package hostfacts

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

const (
	echoPath = "/v1/internal/udp-echo"
	// echoLifetime limits how long one request keeps the port, and so how long it can delay a tunnel.
	echoLifetime = 15 * time.Second
	// A probe is a token and padding. Its acknowledgement is the token and the probe's size, so it is
	// never larger.
	tokenSize = 16
	ackSize   = tokenSize + 2
	// wireGuardHeader is the part of the tunnel's overhead that is inside the UDP payload.
	wireGuardHeader = 32
)

var (
	errNoEcho    = errors.New("the peer offers no UDP echo")
	errPortInUse = errors.New("the peer's tunnel port is in use")
)

type echoToken [tokenSize]byte

// echoOffer is the response at echoPath. It is valid until the caller ends the request.
type echoOffer struct {
	Port  uint16
	Token echoToken
}

// echoServer shares one socket between the requests in progress. The zero value is closed.
type echoServer struct {
	mu     sync.Mutex
	conn   *net.UDPConn // nil if there are no tokens
	tokens map[echoToken]bool
	wait   func() // waits for the reader of conn
}

// RegisterPeer adds the route at which other nodes ask this one to listen. It must be served only
// to members. The status is 409 if the port is in use, and 404 if the node has no fixed tunnel port.
func (c *Collector) RegisterPeer(mux *http.ServeMux) {
	mux.HandleFunc("GET "+echoPath, func(w http.ResponseWriter, request *http.Request) {
		if c.isTunnelActive() {
			w.WriteHeader(http.StatusConflict)
			return
		}
		if c.cfg.Tunnel == nil || c.cfg.Agent.Ports.Tunnel == 0 {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		offer, release, err := c.echo.acquire(c.cfg.Agent.Ports.Tunnel)
		if err != nil {
			w.WriteHeader(http.StatusConflict)
			return
		}
		defer release()
		json.NewEncoder(w).Encode(offer) // both fail only if the caller has disconnected
		http.NewResponseController(w).Flush()
		timeutil.Sleep(request.Context(), echoLifetime)
	})
}

// isTunnelActive reports whether the node has a tunnel, or is trying to set one up.
func (c *Collector) isTunnelActive() bool {
	if c.cfg.Tunnel == nil {
		return false
	}
	state, err := c.cfg.Tunnel.State()
	return err != nil || state.There || state.Problem != ""
}

// acquire listens on the port, and acknowledges packets with the offer's token until release.
func (s *echoServer) acquire(port int) (offer echoOffer, release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		if s.conn, err = net.ListenUDP("udp", &net.UDPAddr{Port: port}); err != nil {
			return offer, nil, err
		}
		s.tokens = map[echoToken]bool{}
	}
	conn := s.conn
	offer.Port = conn.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	rand.Read(offer.Token[:])
	s.tokens[offer.Token] = true
	var reader sync.WaitGroup
	if len(s.tokens) == 1 {
		reader.Go(func() { s.serve(conn) })
		s.wait = reader.Wait
	}
	return offer, func() { s.release(offer.Token) }, nil
}

func (s *echoServer) release(token echoToken) {
	s.mu.Lock()
	wait := func() {}
	if delete(s.tokens, token); len(s.tokens) == 0 {
		s.conn.Close()
		s.conn, wait = nil, s.wait
	}
	s.mu.Unlock()
	wait()
}

// serve acknowledges packets until the socket is closed.
func (s *echoServer) serve(conn *net.UDPConn) {
	packet := make([]byte, 2048)
	for {
		n, from, err := conn.ReadFromUDPAddrPort(packet)
		if err != nil {
			return
		}
		s.mu.Lock()
		known := n >= ackSize && s.tokens[echoToken(packet)]
		s.mu.Unlock()
		if known {
			conn.WriteToUDPAddrPort(binary.BigEndian.AppendUint16(packet[:tokenSize], uint16(n)), from) // the sender retries
		}
	}
}

// probeEcho has the peer listen on its tunnel port, and probes that. An error means that the port was
// not tested; a failed test is in the facts.
func (c *Collector) probeEcho(ctx context.Context, peer cluster.ID) (api.PortFacts, error) {
	ctx, cancel := context.WithTimeout(ctx, echoLifetime)
	defer cancel()
	address := c.gossipIP(peer)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, link.URL(peer)+echoPath, nil)
	if err != nil || !address.IsValid() {
		return api.PortFacts{}, errNoEcho
	}
	unanswered := time.AfterFunc(probeTries*attemptTimeout, cancel)
	response, err := c.cfg.Transport.RoundTrip(request)
	unanswered.Stop()
	if err != nil {
		return api.PortFacts{}, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusConflict {
		return api.PortFacts{}, errPortInUse
	}
	var offer echoOffer
	if response.StatusCode != http.StatusOK || json.NewDecoder(response.Body).Decode(&offer) != nil {
		return api.PortFacts{}, errNoEcho
	}
	to := netip.AddrPortFrom(address, offer.Port)
	size, err := largestEcho(ctx, to, offer.Token)
	return wireGuardFacts(offer.Port, size, tunnel.Peer{Endpoint: to}.Overhead(), err), ctx.Err()
}

// largestEcho returns the size of the largest tunnel packet that would arrive, up to [tunnel.MTU],
// in steps of 16 bytes. Each round sends the full size, and if that fails all smaller ones.
func largestEcho(ctx context.Context, to netip.AddrPort, token echoToken) (largest int, err error) {
	conn, err := net.ListenUDP("udp", nil) // not connected: a host with several addresses may reply from another
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	const step = 16
	packet, ack := make([]byte, tunnel.MTU+wireGuardHeader), make([]byte, ackSize)
	copy(packet, token[:])
	for round := 0; round < probeTries && largest < tunnel.MTU && ctx.Err() == nil; round++ {
		for size := tunnel.MTU; size == tunnel.MTU || round > 0 && size > largest; size -= step {
			if _, sendErr := conn.WriteToUDPAddrPort(packet[:size+wireGuardHeader], to); sendErr != nil {
				err = sendErr
			}
		}
		conn.SetReadDeadline(time.Now().Add(attemptTimeout))
		for largest < tunnel.MTU {
			n, readErr := conn.Read(ack)
			if readErr != nil {
				break
			}
			if n == ackSize && echoToken(ack) == token {
				largest = max(largest, int(binary.BigEndian.Uint16(ack[tokenSize:]))-wireGuardHeader)
			}
		}
	}
	switch {
	case largest > 0:
		return largest, nil
	case err != nil:
		return 0, shortError(err)
	}
	return 0, errNoResponse
}
