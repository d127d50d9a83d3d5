package network

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
)

// A flood of datagrams from new senders stays within the flow limit and does not block replies for
// long.
func TestUDPFloodIsLimited(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	host.eventually("the port responds", func() bool { return host.tryQuery(hostNamespace, "udp", loopback4, 8080) != "" })
	for range 4 * maxUDPFlows {
		c, err := net.Dial("udp", "127.0.0.1:8080")
		check(t, err)
		_, err = c.Write([]byte("?"))
		check(t, err)
		c.Close()
	}
	host.eventually("the port responds again", func() bool { return host.tryQuery(hostNamespace, "udp", loopback4, 8080) != "" })
	host.mu.Lock()
	f := host.portProxies[proxySocket{AddrPort: netip.AddrPortFrom(loopback4, 8080)}]
	host.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.flows) > maxUDPFlows {
		t.Errorf("%d flows, want at most %d", len(f.flows), maxUDPFlows)
	}
}

// A client that half-closes still gets the full response, and a refused connection is reset.
func TestPortProxyPropagatesHalfCloseAndReset(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, made := host.join(Port{Port: 8080, To: 80}, Port{Port: 8081, To: 81})
	var listener net.Listener
	check(t, inNamespace(made.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":80"); return err }))
	defer listener.Close()
	c := host.mustDial(hostNamespace, "tcp", loopback4, 8080).(*net.TCPConn)
	defer c.Close()
	_, err := io.WriteString(c, "question")
	check(t, err)
	check(t, c.CloseWrite())
	accepted, err := listener.Accept()
	check(t, err)
	question, err := io.ReadAll(accepted)
	check(t, err)
	numElements := strings.Repeat("answer", 1<<20)
	go func() {
		_, _ = io.WriteString(accepted, numElements)
		accepted.Close()
	}()
	answer, err := io.ReadAll(c)
	check(t, err)
	if string(question) != "question" || string(answer) != numElements {
		t.Errorf("the backend read %q and the client %d bytes, want \"question\" and %d", question, len(answer), len(numElements))
	}
	if c := host.dial(hostNamespace, "tcp", loopback4, 8081); c != nil {
		defer c.Close()
		if n, err := c.Read(make([]byte, 1)); err == nil || err == io.EOF {
			t.Errorf("without a backend: read %d bytes, %v; want a reset", n, err)
		}
	}
}
