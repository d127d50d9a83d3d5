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

// here is the machine's own network namespace.
const here = "/proc/self/ns/net"

// doctorPatience is how long an answer may take.
const doctorPatience = 2 * time.Second

// answerer answers with a word that nobody else knows, in a network namespace.
type answerer struct {
	listener net.Listener
	word     string
	serving  sync.WaitGroup
}

func answer(namespace string, port uint16) (*answerer, error) {
	a := &answerer{word: rand.Text()}
	err := network.Inside(namespace, func() (err error) {
		a.listener, err = net.Listen("tcp", fmt.Sprintf(":%d", port))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen in the test allocation: %w", err)
	}
	a.serving.Go(func() {
		for {
			c, err := a.listener.Accept()
			if err != nil {
				return
			}
			c.SetDeadline(time.Now().Add(doctorPatience))
			io.WriteString(c, a.word)
			c.Close()
		}
	})
	return a, nil
}

func (a *answerer) close() {
	a.listener.Close()
	a.serving.Wait()
}

// reached is nil if who calls from the namespace gets its answer.
func (a *answerer) reached(ctx context.Context, from string, at netip.AddrPort) error {
	c, err := dialInside(ctx, from, "tcp", at.String())
	if err != nil {
		return err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(doctorPatience))
	text, err := io.ReadAll(c)
	if err != nil {
		return said(err)
	}
	if string(text) != a.word {
		return errors.New("an unexpected peer responded")
	}
	return nil
}

// dialInside connects from a network namespace.
func dialInside(ctx context.Context, namespace, protocol, address string) (c net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	err = network.Inside(namespace, func() (err error) {
		c, err = (&net.Dialer{FallbackDelay: -1}).DialContext(ctx, protocol, address)
		return err
	})
	return c, said(err)
}

// knocks reports whether somebody answers who connects from the namespace, be it by refusing.
func knocks(ctx context.Context, namespace string, at netip.AddrPort) bool {
	c, err := dialInside(ctx, namespace, "tcp", at.String())
	if err == nil {
		c.Close()
	}
	return err == nil || errors.Is(err, errRefused)
}

var errRefused = errors.New("refused")

// said is in short why there was no answer.
func said(err error) error {
	late, is := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ECONNREFUSED):
		return errRefused
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return errors.New("no route")
	case is && late.Timeout(), errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New("no response")
	}
	return err
}

// resolves is nil if the server answers who asks from the namespace. Its zone has a name for every address.
func resolves(ctx context.Context, namespace, server string) error {
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, protocol, _ string) (net.Conn, error) {
		return dialInside(ctx, namespace, protocol, server)
	}}
	_, err := resolver.LookupNetIP(ctx, "ip4", "c0000201.addr.node.cluster.internal.")
	if about, is := errors.AsType[*net.DNSError](err); is && about.IsNotFound {
		return nil
	} else if is && about.IsTimeout {
		return errors.New("no response")
	}
	return said(err)
}

// smallEcho is the size of a packet that passes everywhere, with its head.
const smallEcho = 100

// echo sends a packet of that size to an address, from a network namespace, and waits for it to come back. One that was lost is sent again.
func echo(ctx context.Context, namespace string, to netip.Addr, size int) (took time.Duration, err error) {
	protocol, kind, back, head := "ip4:icmp", icmp.Type(ipv4.ICMPTypeEcho), byte(ipv4.ICMPTypeEchoReply), ipv4.HeaderLen
	if to.Is6() {
		protocol, kind, back, head = "ip6:ipv6-icmp", ipv6.ICMPTypeEchoRequest, byte(ipv6.ICMPTypeEchoReply), ipv6.HeaderLen
	}
	data := make([]byte, size-head-4) // behind kind, code and checksum
	rand.Read(data)
	packet, err := (&icmp.Message{Type: kind, Body: &icmp.RawBody{Data: data}}).Marshal(nil) // the checksum of IPv6 is the kernel's
	if err != nil {
		return 0, err
	}
	c, err := dialInside(ctx, namespace, protocol, to.String())
	if err != nil {
		return 0, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Now()) })()
	answer := make([]byte, size+60) // with what the kernel puts before it
	for range 3 {
		sent := time.Now()
		if _, err := c.Write(packet); err != nil {
			return 0, said(err)
		}
		c.SetReadDeadline(sent.Add(doctorPatience / 4))
		for {
			n, _, err := c.(*net.IPConn).ReadFrom(answer)
			if err != nil {
				break
			}
			if n == len(packet) && answer[0] == back && bytes.Equal(answer[4:n], data) {
				return time.Since(sent), nil
			}
		}
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
	}
	return 0, errors.New("no response")
}

// largestEcho is about how large packets may be that come back, where those of a size do not.
func largestEcho(ctx context.Context, namespace string, to netip.Addr, not int) int {
	passes := smallEcho
	for not-passes > 16 && ctx.Err() == nil {
		size := (passes + not) / 2
		if _, err := echo(ctx, namespace, to, size); err == nil {
			passes = size
		} else {
			not = size
		}
	}
	return passes
}
