package gossip

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/gossip/gossiptest"
)

var (
	localAddr  = netip.MustParseAddrPort("10.0.0.1:4648")
	remoteAddr = netip.MustParseAddrPort("10.0.0.2:4648")
)

// Inbound streams are limited in number and lifetime.
func TestInboundStreamsAreLimited(t *testing.T) {
	gossiptest.Bubble(t, func(t *testing.T) {
		n := gossiptest.New(1)
		other := n.Open(remoteAddr)
		d := newTransportShim(n.Open(localAddr), newTestNATRoutes(t))
		d.start(func() {})
		defer d.Shutdown()
		go func() {
			for range d.StreamCh() {
			}
		}()
		var open []net.Conn
		for range maxStreams + 20 {
			conn, err := other.DialTimeout(localAddr.String(), time.Second)
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, conn)
			synctest.Wait()
		}
		d.mu.Lock()
		inbound, refused := d.inbound, d.refused
		d.mu.Unlock()
		if inbound != maxStreams || refused != 20 {
			t.Errorf("got %d streams are open, %d refused; want %d and 20", inbound, refused, maxStreams)
		}
		time.Sleep(streamLifetime + time.Second)
		d.mu.Lock()
		inbound = d.inbound
		d.mu.Unlock()
		if inbound != 0 {
			t.Errorf("%d streams are open after the timeout, want none", inbound)
		}
		if _, err := open[0].Read(make([]byte, 1)); err == nil {
			t.Error("a stream is still open after the timeout")
		}
		close(d.streams)
	})
}

func TestStreamReadIsLimited(t *testing.T) {
	gossiptest.Bubble(t, func(t *testing.T) {
		n := gossiptest.New(1)
		other := n.Open(remoteAddr)
		d := newTransportShim(n.Open(localAddr), newTestNATRoutes(t))
		d.start(func() {})
		conn, err := other.DialTimeout(localAddr.String(), time.Second)
		if err != nil {
			t.Fatal(err)
		}
		s := <-d.StreamCh()
		go func() {
			for b := make([]byte, 1<<16); ; {
				if _, err := conn.Write(b); err != nil {
					return
				}
			}
		}()
		got, err := io.Copy(io.Discard, s)
		if got != maxStreamRead || err == nil {
			t.Errorf("read %d bytes: %v, want %d bytes and an error", got, err, maxStreamRead)
		}
		d.Shutdown()
	})
}
