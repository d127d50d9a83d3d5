package doctor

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

// hostNetns is the machine's own network namespace.
const hostNetns = "/proc/self/ns/net"

// probeTimeout is how long an answer may take.
const probeTimeout = 2 * time.Second

// tokenServer answers with a word that nobody else knows, in a network namespace.
type tokenServer struct {
	listener net.Listener
	token    string
	wg       sync.WaitGroup
}

func startTokenServer(namespace string, port uint16) (*tokenServer, error) {
	a := &tokenServer{token: rand.Text()}
	err := network.Inside(namespace, func() (err error) {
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

// checkReachable is nil if who calls from the namespace gets its answer.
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

// dialFrom connects from a network namespace.
func dialFrom(ctx context.Context, namespace, protocol, address string) (c net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err = network.Inside(namespace, func() (err error) {
		c, err = (&net.Dialer{FallbackDelay: -1}).DialContext(ctx, protocol, address)
		return err
	})
	return c, shortError(err)
}

// respondsToTCP reports whether somebody answers who connects from the namespace, be it by refusing.
func respondsToTCP(ctx context.Context, namespace string, at netip.AddrPort) bool {
	c, err := dialFrom(ctx, namespace, "tcp", at.String())
	if err == nil {
		c.Close()
	}
	return err == nil || errors.Is(err, errRefused)
}

var errRefused = errors.New("refused")

// shortError is in short why there was no answer.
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

// checkResolver is nil if the server answers who asks from the namespace. Its zone has a name for every address.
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

// smallPingSize is the size of a packet that passes everywhere, with its head.
const smallPingSize = 100

// ping sends a packet of that size to an address, from a network namespace, and waits for it to come back. One that was lost is sent again.
func ping(ctx context.Context, namespace string, to netip.Addr, size int) (rtt time.Duration, err error) {
	protocol, kind, replyType, headerLen := "ip4:icmp", icmp.Type(ipv4.ICMPTypeEcho), byte(ipv4.ICMPTypeEchoReply), ipv4.HeaderLen
	if to.Is6() {
		protocol, kind, replyType, headerLen = "ip6:ipv6-icmp", ipv6.ICMPTypeEchoRequest, byte(ipv6.ICMPTypeEchoReply), ipv6.HeaderLen
	}
	data := make([]byte, size-headerLen-4) // behind kind, code and checksum
	rand.Read(data)
	packet, err := (&icmp.Message{Type: kind, Body: &icmp.RawBody{Data: data}}).Marshal(nil) // the checksum of IPv6 is the kernel's
	if err != nil {
		return 0, err
	}
	c, err := dialFrom(ctx, namespace, protocol, to.String())
	if err != nil {
		return 0, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Now()) })()
	buf := make([]byte, size+60) // with what the kernel puts before it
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

// maxPingSize is about how large packets may be that come back, where those of a size do not.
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
