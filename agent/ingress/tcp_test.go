package ingress

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/cluster/cluster/cluster/route"
)

// startTCPEcho starts a TCP backend that sends a greeting and echoes each line.
func startTCPEcho(t *testing.T, greeting string, config *tls.Config) route.Endpoint {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := endpointOf(l.Addr())
	if config != nil {
		l = tls.NewListener(l, config)
	}
	var all sync.WaitGroup
	t.Cleanup(func() { l.Close(); all.Wait() })
	all.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer c.Close()
				fmt.Fprintln(c, greeting)
				io.Copy(c, c)
				fmt.Fprintln(c, "bye")
			})
		}
	})
	return at
}

// sendLineAndReadAll sends a line and returns everything received until EOF.
func sendLineAndReadAll(t *testing.T, c interface {
	net.Conn
	CloseWrite() error
}) string {
	t.Helper()
	fmt.Fprintln(c, "hello")
	c.CloseWrite()
	text, err := io.ReadAll(c)
	if err != nil {
		t.Error(err)
	}
	return strings.Join(strings.Fields(string(text)), " ")
}

func (h *harness) addTCPRoute(name, rule string, entry string, t *route.TLS, s route.Service) {
	h.config.Table.Routers = append(h.config.Table.Routers, route.Router{Name: name, Protocol: route.TCP, Rule: rule, Priority: len(rule), Entries: []string{entry}, TLS: t, Service: name})
	h.config.Table.Services[name] = s
}

func TestTCPRoutingBySNI(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Entries = append(w.config.Entries, Listener{Name: "db", Protocol: route.TCP, Addresses: loopback}, Listener{Name: "mixed", Protocol: route.TCP, Addresses: loopback},
		Listener{Name: "none", Protocol: route.TCP, Addresses: loopback})
	pair := a.sign(t, route.SourceFile, "own.example.org")
	httpsPort, err := tls.X509KeyPair(pair.Chain, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceFile, "ended.example.org", "shop.example.org")}
	w.addTCPRoute("plain", "HostSNI(`*`)", "db", nil, serviceOf(startTCPEcho(t, "plain", nil)))
	w.addTCPRoute("beside", "HostSNI(`*`)", "mixed", nil, serviceOf(startTCPEcho(t, "beside", nil)))
	w.addTCPRoute("own", "HostSNI(`own.example.org`)", "mixed", &route.TLS{Passthrough: true}, serviceOf(startTCPEcho(t, "own", &tls.Config{Certificates: []tls.Certificate{httpsPort}})))
	w.addTCPRoute("ended", "HostSNI(`ended.example.org`)", "https", &route.TLS{}, serviceOf(startTCPEcho(t, "ended", nil)))
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("shop"))))
	w.apply()

	open := func(entry string) *net.TCPConn {
		c, err := net.Dial("tcp", w.addr(entry))
		if err != nil {
			t.Fatal(err)
		}
		return c.(*net.TCPConn)
	}
	if text := sendLineAndReadAll(t, open("db")); text != "plain hello bye" {
		t.Errorf("without TLS: %q, want \"plain hello bye\"", text)
	}
	if text := sendLineAndReadAll(t, open("mixed")); text != "beside hello bye" {
		t.Errorf("without TLS on a port with SNI routes: %q, want \"beside hello bye\"", text)
	}
	for entry, name := range map[string]string{"mixed": "own", "https": "ended"} {
		c, err := w.dialTLS(entry, &tls.Config{ServerName: name + ".example.org"})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if text := sendLineAndReadAll(t, c); text != name+" hello bye" {
			t.Errorf("%s: %q, want %q", name, text, name+" hello bye")
		}
	}
	if resp, text := w.get("https://shop.example.org"); resp.StatusCode != http.StatusOK || text != "shop" {
		t.Errorf("HTTP at the same port: %s %q, want 200 \"shop\"", resp.Status, text)
	}
	c, err := net.Dial("tcp", w.addr("none"))
	if err == nil {
		_, err = io.ReadAll(c)
	}
	if err == nil {
		t.Error("a port without a service accepted the connection")
	}
}

// The client sends a large amount over TCP and HTTP while the backend does not read for several
// seconds.
func TestBackendMayPauseBeforeReading(t *testing.T) {
	t.Parallel()
	const size, rest = 32 << 20, 7 * time.Second
	w := newHarness(t)
	w.config.Entries = append(w.config.Entries, Listener{Name: "db", Protocol: route.TCP, Addresses: loopback})
	count := func(to io.Writer, from io.Reader) {
		<-time.After(rest)
		n, err := io.Copy(io.Discard, from)
		fmt.Fprint(to, n, " ", err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	defer l.Close()
	all.Go(func() {
		if c, err := l.Accept(); err == nil {
			count(c, c)
			c.Close()
		}
	})
	w.addTCPRoute("db", "HostSNI(`*`)", "db", nil, serviceOf(endpointOf(l.Addr())))
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) { count(w, r.Body) })))
	w.apply()
	want := fmt.Sprint(size, " <nil>")
	db, shop := w.dialRaw("db"), w.client("http", "h1")
	all.Go(func() {
		resp, err := shop.Post("http://shop.example.org", "", bytes.NewReader(make([]byte, size)))
		if err != nil {
			t.Errorf("over HTTP: %v", err)
			return
		}
		defer resp.Body.Close()
		if text, err := io.ReadAll(resp.Body); string(text) != want {
			t.Errorf("over HTTP the backend read %q (%v), want %q", text, err, want)
		}
	})
	if _, err := db.Write(make([]byte, size)); err != nil {
		t.Errorf("over TCP: %v", err)
	}
	db.(*net.TCPConn).CloseWrite()
	if text, err := io.ReadAll(db); string(text) != want {
		t.Errorf("over TCP the backend read %q (%v), want %q", text, err, want)
	}
}

// The ingress connects to the backend with TLS.
func TestProxyProtocolHeaderPrecedesTLS(t *testing.T) {
	w := newHarness(t)
	pair := newTestCA(t).sign(t, route.SourceFile, "db.example.org")
	httpsPort, err := tls.X509KeyPair(pair.Chain, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	defer l.Close()
	all.Go(func() {
		raw, err := l.Accept()
		if err != nil {
			return
		}
		defer raw.Close()
		in := bufio.NewReader(raw)
		h, err := proxyproto.Read(in)
		if err != nil {
			t.Errorf("before TLS: %v", err)
			return
		}
		c := tls.Server(bufferedConn{raw, in}, &tls.Config{Certificates: []tls.Certificate{httpsPort}})
		fmt.Fprint(c, h.SourceAddr)
		c.Close()
	})
	w.config.Entries = append(w.config.Entries, Listener{Name: "db", Protocol: route.TCP, Addresses: loopback})
	w.addTCPRoute("db", "HostSNI(`*`)", "db", nil, route.Service{Scheme: "https", ProxyProtocol: 2, Endpoints: []route.Endpoint{endpointOf(l.Addr())}})
	w.apply()
	c := w.dialRaw("db")
	if text, err := io.ReadAll(c); string(text) != c.LocalAddr().String() {
		t.Errorf("client address at the backend = %q (%v), want %s", text, err, c.LocalAddr())
	}
}

// bufferedConn is a connection that reads through a reader with buffered data.
type bufferedConn struct {
	net.Conn
	in io.Reader
}

func (c bufferedConn) Read(b []byte) (int, error) { return c.in.Read(b) }

// The slow-client timeout must not apply to TCP routes, even if the ingress terminates TLS.
func TestTCPClientsMayPause(t *testing.T) {
	t.Parallel()
	b := defaultLimits()
	b.slowTimeout = shortTimeout
	w := newHarnessWithLimits(t, b)
	a := w.enableHTTPS()
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceFile, "db.example.org")}
	const size = 32 << 20 // more than the socket buffers hold
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	defer all.Wait()
	defer l.Close()
	all.Go(func() {
		if c, err := l.Accept(); err == nil {
			c.Write(make([]byte, size))
			c.Close()
		}
	})
	w.addTCPRoute("db", "HostSNI(`db.example.org`)", "https", &route.TLS{}, serviceOf(endpointOf(l.Addr())))
	w.apply()
	c, err := w.dialTLS("https", &tls.Config{ServerName: "db.example.org"})
	if err != nil {
		t.Fatal(err)
	}
	<-time.After(6 * b.slowTimeout)
	if n, err := io.Copy(io.Discard, c); n != size || err != nil {
		t.Errorf("received %d bytes, %v; want %d", n, err, size)
	}
}

func TestPostgresSSLRequest(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Entries = append(w.config.Entries, Listener{Name: "pg", Protocol: route.TCP, Addresses: loopback})
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceFile, "db.example.org")}
	w.addTCPRoute("db", "HostSNI(`db.example.org`)", "pg", &route.TLS{}, serviceOf(startTCPEcho(t, "db", nil)))
	w.apply()
	c, err := net.Dial("tcp", w.addr("pg"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Write(postgresSSLRequest)
	yes := make([]byte, 1)
	if _, err := io.ReadFull(c, yes); err != nil || yes[0] != 'S' {
		t.Fatalf("response = %q (%v), want \"S\"", yes, err)
	}
	if text := sendLineAndReadAll(t, tls.Client(c, &tls.Config{ServerName: "db.example.org", RootCAs: a.pool})); text != "db hello bye" {
		t.Errorf("got %q, want \"db hello bye\"", text)
	}
}

func TestProxyProtocolFromTrustedProxies(t *testing.T) {
	w := newHarness(t)
	w.config.Entries = append(w.config.Entries, Listener{Name: "db", Protocol: route.TCP, Proxied: true, Addresses: loopback})
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get(realIP)) })))
	heard := make(chan string, 1)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			h, err := proxyproto.Read(bufio.NewReader(c))
			if err != nil {
				heard <- err.Error()
			} else {
				heard <- fmt.Sprintf("%d %s", h.Version, h.SourceAddr)
			}
			c.Close()
		}
	}()
	w.addTCPRoute("db", "HostSNI(`*`)", "db", nil, route.Service{ProxyProtocol: 2, Endpoints: []route.Endpoint{endpointOf(l.Addr())}})
	from, to := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 4711}, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 80}
	for _, trusted := range []bool{false, true} {
		if trusted {
			w.config.Proxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
		}
		w.apply()
		for version := byte(1); version <= 2; version++ {
			c, err := net.Dial("tcp", w.addr("http"))
			if err != nil {
				t.Fatal(err)
			}
			proxyproto.HeaderProxyFromAddrs(version, from, to).WriteTo(c)
			fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Fatal(err)
			}
			text, _ := io.ReadAll(resp.Body)
			if trusted && string(text) != "192.0.2.7" || !trusted && resp.StatusCode != http.StatusBadRequest {
				t.Errorf("version %d, trusted %v: %s %q; want the client's address if trusted, and otherwise 400", version, trusted, resp.Status, text)
			}
			c.Close()
		}
	}
	c, err := net.Dial("tcp", w.addr("db"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	proxyproto.HeaderProxyFromAddrs(1, from, to).WriteTo(c)
	if got := <-heard; got != "2 192.0.2.7:4711" {
		t.Errorf("PROXY header at the backend = %q, want \"2 192.0.2.7:4711\"", got)
	}
}

func TestUDPProxy(t *testing.T) {
	w := newHarness(t)
	w.config.Entries = append(w.config.Entries, Listener{Name: "dns", Protocol: route.UDP})
	echo := func(name string) (route.Endpoint, *net.UDPConn) {
		c, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		go func() {
			b := make([]byte, 2000)
			for {
				n, from, err := c.ReadFrom(b)
				if err != nil {
					return
				}
				c.WriteTo(append([]byte(name+" "), b[:n]...), from)
			}
		}()
		return endpointOf(c.LocalAddr()), c
	}
	first, _ := echo("first")
	second, _ := echo("second")
	w.config.Table.Routers = []route.Router{{Name: "dns", Protocol: route.UDP, Priority: 1, Entries: []string{"dns"}, Service: "dns"}}
	w.config.Table.Services["dns"] = serviceOf(first)
	w.apply()
	at := netip.MustParseAddrPort(w.addr("dns")).Port()
	c, err := net.Dial("udp", fmt.Sprintf("127.0.0.2:%d", at)) // the reply must come from this address too
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ask := func(text string) string {
		fmt.Fprint(c, text)
		b := make([]byte, 2000)
		n, err := c.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		return string(b[:n])
	}
	for _, text := range []string{"a", "b"} {
		if got := ask(text); got != "first "+text {
			t.Errorf("got %q, want %q", got, "first "+text)
		}
	}
	if r := w.state().Routes[0]; r.Total != 1 || r.Open != 1 {
		t.Errorf("counts for one client = %+v, want 1 total and 1 open", r.Requests)
	}
	w.config.Table.Services["dns"] = serviceOf(second)
	w.apply()
	if got := ask("c"); got != "second c" {
		t.Errorf("after removing the first endpoint: %q, want \"second c\"", got)
	}
}
