// This file has the TCP, DNS and ICMP probes.

package netdoctor

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/cluster/cluster/agent/network"
)

// hostNetns is the host's network namespace.
const hostNetns = "/proc/self/ns/net"

// probeTimeout limits the wait for a response.
const probeTimeout = 2 * time.Second

// tokenServer sends a random token to every connection in a network namespace.
type tokenServer struct {
	listener net.Listener
	token    string
	wg       sync.WaitGroup
}

func startTokenServer(namespace string, port uint16) (*tokenServer, error) {
	a := &tokenServer{token: rand.Text()}
	err := network.InNamespace(namespace, func() (err error) {
		a.listener, err = net.Listen("tcp", fmt.Sprintf(":%d", port))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen in the test allocation: %w", err)
	}
	a.wg.Go(func() {
		for {
			c, err := a.listener.Accept()
			if err != nil {
				return
			}
			c.SetDeadline(time.Now().Add(probeTimeout))
			io.WriteString(c, a.token)
			c.Close()
		}
	})
	return a, nil
}

func (s *tokenServer) close() {
	s.listener.Close()
	s.wg.Wait()
}

// checkReachable returns nil if a connection from the namespace to the address receives the token.
func (s *tokenServer) checkReachable(ctx context.Context, from string, at netip.AddrPort) error {
	c, err := dialFrom(ctx, from, "tcp", at.String())
	if err != nil {
		return err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(probeTimeout))
	text, err := io.ReadAll(c)
	if err != nil {
		return shortError(err)
	}
	if string(text) != s.token {
		return errors.New("an unexpected peer responded")
	}
	return nil
}

// dialFrom connects from inside a network namespace.
func dialFrom(ctx context.Context, namespace, protocol, address string) (c net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err = network.InNamespace(namespace, func() (err error) {
		c, err = (&net.Dialer{FallbackDelay: -1}).DialContext(ctx, protocol, address)
		return err
	})
	return c, shortError(err)
}

// respondsToTCP reports whether a connection from the namespace is accepted or refused, rather than
// dropped.
func respondsToTCP(ctx context.Context, namespace string, at netip.AddrPort) bool {
	c, err := dialFrom(ctx, namespace, "tcp", at.String())
	if err == nil {
		c.Close()
	}
	return err == nil || errors.Is(err, errRefused)
}

var errRefused = errors.New("refused")

// shortError reduces common network errors to a few words.
func shortError(err error) error {
	netErr, ok := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ECONNREFUSED):
		return errRefused
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return errors.New("no route")
	case ok && netErr.Timeout(), errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New("no response")
	}
	return err
}

// checkResolver returns nil if the DNS server responds to a query from the namespace. The cluster
// zone has a name for every address.
func checkResolver(ctx context.Context, namespace, server string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, protocol, _ string) (net.Conn, error) {
		return dialFrom(ctx, namespace, protocol, server)
	}}
	_, err := resolver.LookupNetIP(ctx, "ip4", "c0000201.addr.node.cluster.internal.")
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.IsNotFound {
		return nil
	} else if ok && dnsErr.IsTimeout {
		return errors.New("no response")
	}
	return shortError(err)
}

// smallPingSize is a packet size in bytes, including headers, that fits any path.
const smallPingSize = 100

// ping sends an ICMP echo request of the given size from a network namespace and returns the
// round-trip time. It tries three times.
func ping(ctx context.Context, namespace string, to netip.Addr, size int) (rtt time.Duration, err error) {
	protocol, kind, replyType, headerLen := "ip4:icmp", icmp.Type(ipv4.ICMPTypeEcho), byte(ipv4.ICMPTypeEchoReply), ipv4.HeaderLen
	if to.Is6() {
		protocol, kind, replyType, headerLen = "ip6:ipv6-icmp", ipv6.ICMPTypeEchoRequest, byte(ipv6.ICMPTypeEchoReply), ipv6.HeaderLen
	}
	data := make([]byte, size-headerLen-4) // after type, code and checksum
	rand.Read(data)
	packet, err := (&icmp.Message{Type: kind, Body: &icmp.RawBody{Data: data}}).Marshal(nil) // the kernel computes the IPv6 checksum
	if err != nil {
		return 0, err
	}
	c, err := dialFrom(ctx, namespace, protocol, to.String())
	if err != nil {
		return 0, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Now()) })()
	buf := make([]byte, size+60) // with room for the IP header
	for range 3 {
		sent := time.Now()
		if _, err := c.Write(packet); err != nil {
			return 0, shortError(err)
		}
		c.SetReadDeadline(sent.Add(probeTimeout / 4))
		for {
			n, _, err := c.(*net.IPConn).ReadFrom(buf)
			if err != nil {
				break
			}
			if n == len(packet) && buf[0] == replyType && bytes.Equal(buf[4:n], data) {
				return time.Since(sent), nil
			}
		}
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
	}
	return 0, errors.New("no response")
}

// maxPingSize estimates the path MTU by binary search, given a size that fails.
func maxPingSize(ctx context.Context, namespace string, to netip.Addr, fails int) int {
	passes := smallPingSize
	for fails-passes > 16 && ctx.Err() == nil {
		size := (passes + fails) / 2
		if _, err := ping(ctx, namespace, to, size); err == nil {
			passes = size
		} else {
			fails = size
		}
	}
	return passes
}
