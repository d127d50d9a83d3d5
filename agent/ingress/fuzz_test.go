package ingress

import (
	"crypto/tls"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// FuzzPaths checks that stripping a prefix leaves a valid path with the same meaning.
func FuzzPaths(f *testing.F) {
	for _, seed := range []string{"/api/x", "/api", "/api%2Fx", "/%61pi/x?y", "/api//x", "/api/%zz", "//api", "/api/%E2%82%AC"} {
		f.Add(seed, 4)
	}
	f.Fuzz(func(t *testing.T, text string, n int) {
		u, err := url.ParseRequestURI(text)
		if err != nil || !strings.HasPrefix(u.Path, "/") || n < 0 || n > len(u.Path) {
			return
		}
		want := "/" + strings.TrimPrefix(u.Path[n:], "/")
		trimPathPrefix(u, n)
		if u.Path != want || u.EscapedPath() == "" {
			t.Errorf("%q without %d bytes is %q (%q), want %q", text, n, u.Path, u.EscapedPath(), want)
		}
		if again, err := url.PathUnescape(u.EscapedPath()); err != nil || again != u.Path {
			t.Errorf("path %q is escaped as %q, which does not decode to it: %v", u.Path, u.EscapedPath(), err)
		}
	})
}

// FuzzForwarded checks that only a trusted proxy can set the client's address with X-Forwarded-For.
func FuzzForwarded(f *testing.F) {
	f.Add("1.2.3.4, 10.0.0.1")
	f.Add("::1,,10.0.0.1 ,")
	f.Add("10.0.0.1:80, unknown")
	proxies := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	f.Fuzz(func(t *testing.T, list string) {
		untrusted, proxy := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("10.0.0.9")
		if got := lastUntrustedAddr(list, untrusted, proxies); got != untrusted {
			t.Errorf("untrusted peer with the list %q: client = %s, want the peer", list, got)
		}
		if got := lastUntrustedAddr(list, proxy, proxies); !got.IsValid() {
			t.Errorf("list %q yields no client address", list)
		}
		if got := lastUntrustedAddr(list+", 192.0.2.7", proxy, proxies); got != netip.MustParseAddr("192.0.2.7") {
			t.Errorf("trusted proxy with the list %q: client = %s, want 192.0.2.7", list, got)
		}
	})
}

// FuzzClientHello checks that peeking at a connection consumes none of its data.
func FuzzClientHello(f *testing.F) {
	client, server := net.Pipe()
	go tls.Client(client, &tls.Config{ServerName: "shop.example.org"}).Handshake()
	b := make([]byte, 4<<10)
	n, err := server.Read(b)
	if err != nil {
		f.Fatal(err)
	}
	server.Close()
	f.Add(b[:n])
	f.Add(append(postgresSSLRequest, b[:n]...))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		f.Fatal(err)
	}
	defer l.Close()
	p, err := newProcess(Config{})
	if err != nil {
		f.Fatal(err)
	}
	e := &portListener{process: p, Listener: Listener{Protocol: route.TCP}}
	f.Fuzz(func(t *testing.T, output []byte) {
		if len(output) == 0 || len(output) > 16<<10 {
			return
		}
		out, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer out.Close()
		in, err := l.AcceptTCP()
		if err != nil {
			t.Fatal(err)
		}
		c := newClientConn(in, e)
		defer in.Close()
		out.Write(output)
		out.(*net.TCPConn).CloseWrite()
		h, err := c.peekClientHello()
		if err != nil || h != nil && h.postgres {
			return
		}
		c.SetReadDeadline(time.Now().Add(time.Minute))
		got := make([]byte, 0, len(output))
		for len(got) < len(output) {
			n, err := c.Read(got[len(got):cap(got)])
			if got = got[:len(got)+n]; err != nil {
				break
			}
		}
		if string(got) != string(output) {
			t.Errorf("sent %q, but %q was passed on", output, got)
		}
	})
}
