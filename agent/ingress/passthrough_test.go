package ingress

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/cluster/cluster/cluster/route"
)

// startH2Backend starts a backend that speaks HTTP/1.1 and HTTP/2. scheme is "h2c" or "https".
func startH2Backend(t *testing.T, scheme string, h http.HandlerFunc) route.Service {
	s := httptest.NewUnstartedServer(h)
	if scheme == "https" {
		s.EnableHTTP2, s.TLS = true, &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
		s.StartTLS()
	} else {
		s.Config.Protocols = new(http.Protocols)
		s.Config.Protocols.SetHTTP1(true)
		s.Config.Protocols.SetUnencryptedHTTP2(true)
		s.Start()
	}
	t.Cleanup(s.Close)
	return route.Service{Scheme: scheme, Endpoints: []route.Endpoint{endpointOf(s.Listener.Addr())}}
}

// startRawBackend starts a TCP backend that closes each connection when serve returns.
func startRawBackend(t *testing.T, serve func(net.Conn)) route.Endpoint {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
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
				c.SetDeadline(time.Now().Add(time.Minute))
				serve(c)
			})
		}
	})
	return endpointOf(l.Addr())
}

// connectTo opens a connection that fails after a minute, and is closed at the end of the test.
func connectTo(t *testing.T, address string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	c.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { c.Close() })
	return c
}

// readHead returns the start line and headers as they were sent.
func readHead(in *bufio.Reader) (head string) {
	for {
		line, err := in.ReadString('\n')
		if head += line; err != nil || line == "\r\n" {
			return head
		}
	}
}

// gRPC clients look for the status only in the frame that ends the stream.
func TestGRPCErrorIsOneFrame(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", startH2Backend(t, "h2c", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		w.Header()["Content-Length"] = nil
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", "5")
	}))
	w.apply()
	c := connectTo(t, w.addr("http"))
	io.WriteString(c, http2.ClientPreface)
	frames := http2.NewFramer(c, c)
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	frames.WriteSettings()
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for stream := uint32(1); stream < 2000; stream += 2 { // the fault was a race
		block.Reset()
		for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":authority", "shop.example.org"}, {":path", "/shop.Shop/Get"}, {"content-type", "application/grpc"}} {
			encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true})
		frames.WriteData(stream, true, make([]byte, 5))
		var head *http2.MetaHeadersFrame
		for head == nil {
			f, err := frames.ReadFrame()
			if err != nil {
				t.Fatal(err)
			}
			head, _ = f.(*http2.MetaHeadersFrame)
		}
		if fields := fmt.Sprint(head.Fields); !head.StreamEnded() || !strings.Contains(fields, `"grpc-status" = "5"`) || strings.Contains(fields, "content-length") {
			t.Fatalf("stream %d: ended %v, with %s; want one frame with grpc-status 5", stream, head.StreamEnded(), fields)
		}
	}
}

// The client of a bidirectional call learns the result without closing its side first.
func TestStreamEndsWhileRequestIsOpen(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", startH2Backend(t, "h2c", func(w http.ResponseWriter, r *http.Request) {
		r.Body.Read(make([]byte, 1))
		if r.URL.Path == "/crash" {
			panic(http.ErrAbortHandler)
		}
		io.WriteString(w, "one")
		http.NewResponseController(w).Flush()
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "9")
	}))
	w.apply()
	for path, want := range map[string]string{"/": "200 9", "/crash": "502 "} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		out, in := io.Pipe()
		defer context.AfterFunc(ctx, func() { in.Close() })()
		go in.Write([]byte{0})
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://shop.example.org"+path, out)
		r.Header.Set("Content-Type", "application/grpc")
		resp, err := w.client("http", "h2c").Do(r)
		if err != nil {
			t.Fatal(path, err)
		}
		_, err = io.Copy(io.Discard, resp.Body)
		if got := fmt.Sprint(resp.StatusCode, " ", resp.Trailer.Get("Grpc-Status")); got != want || err != nil {
			t.Errorf("%s: got %q (%v), want %q", path, got, err, want)
		}
		in.Close()
		resp.Body.Close()
	}
}

func TestUpgradesReachHTTP2Backends(t *testing.T) {
	w := newHarness(t)
	for _, scheme := range []string{"h2c", "https"} {
		w.addRoute(scheme, "Host(`"+scheme+".example.org`)", startH2Backend(t, scheme, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Upgrade") == "" {
				io.WriteString(w, r.Proto)
			} else if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
				fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
				c.Close()
			}
		}))
		w.apply()
		if _, text := w.get("http://" + scheme + ".example.org"); text != "HTTP/2.0" {
			t.Errorf("%s: other requests use %q, want HTTP/2.0", scheme, text)
		}
		for _, protocol := range []string{"websocket", "SPDY/3.1"} {
			c := connectTo(t, w.addr("http"))
			fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s.example.org\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", scheme, protocol)
			if head := readHead(bufio.NewReader(c)); !strings.HasPrefix(head, "HTTP/1.1 101") {
				t.Errorf("%s to %s: %q, want status 101", protocol, scheme, head)
			}
		}
	}
}

func TestWebSocketHeadersKeepTheirSpelling(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startRawBackend(t, func(c net.Conn) {
		io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a\r\n\r\n"+readHead(bufio.NewReader(c)))
	})))
	w.apply()
	c := connectTo(t, w.addr("http"))
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: k\r\nSec-WebSocket-Version: 13\r\n\r\n")
	in := bufio.NewReader(c)
	if both := readHead(in) + readHead(in); strings.Count(both, "Sec-WebSocket-") != 3 || strings.Contains(both, "Websocket") {
		t.Errorf("the response and the request were:\n%s\nwant the spelling Sec-WebSocket-", both)
	}
}

func TestPathsPassByteForByte(t *testing.T) {
	w := newHarness(t)
	echo := func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RequestURI) }
	plain := serviceOf(startBackend(t, echo))
	w.addRoute("plain", "Host(`plain`)", plain)
	w.addRoute("h2c", "Host(`h2c`)", startH2Backend(t, "h2c", echo))
	for name, m := range map[string]route.Middleware{
		"strip":   {StripPrefix: &route.Prefixes{All: []string{"/api"}}},
		"add":     {AddPrefix: &route.Prefixes{All: []string{"/café"}}},
		"replace": {ReplacePath: &route.Replacement{Regex: "^/api/(.*)", With: "/é/${1}"}},
	} {
		w.config.Table.Middlewares[name] = m
		w.addRoute(name, "Host(`"+name+"`)", plain, name)
	}
	w.apply()
	const odd = "/%2F/%2f%41/a|b^{c}\"é?q=%zz|"
	for _, test := range []struct{ host, sent, want string }{
		{"plain", odd, odd},
		{"h2c", odd, odd},
		{"plain", "/a?", "/a?"},
		{"plain", `/%2F|\..#x`, "/%2F|%5C..%23x"},
		{"h2c", "//%2F|", "//%2F%7C"},
		{"strip", "/api" + odd, odd},
		{"add", odd, "/caf%C3%A9" + odd},
		{"replace", "/api" + odd, "/%C3%A9" + odd},
	} {
		for _, rest := range []string{"\r\n", "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"} { // with and without the fast path
			c := connectTo(t, w.addr("http"))
			fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: %s\r\n%s", test.sent, test.host, rest)
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := io.ReadAll(resp.Body); string(got) != test.want {
				t.Errorf("%s to %s with %q arrived as %s, want %s", test.sent, test.host, rest, got, test.want)
			}
		}
	}
}

// uploadUntilResponse sends a request with an endless body, and returns the response's first line.
func uploadUntilResponse(t *testing.T, address string) string {
	c := connectTo(t, address)
	var upload sync.WaitGroup
	upload.Go(func() {
		_, err := io.WriteString(c, "POST / HTTP/1.1\r\nHost: shop.example.org\r\nContent-Length: 9000000000\r\n\r\n")
		for chunk := make([]byte, 64<<10); err == nil; {
			_, err = c.Write(chunk)
		}
	})
	line, _ := bufio.NewReader(c).ReadString('\n')
	c.Close()
	upload.Wait()
	return strings.TrimSpace(line)
}

func TestEarlyResponseWinsOverFailedUpload(t *testing.T) {
	const refusal = "HTTP/1.1 413 Request Entity Too Large"
	w := newHarness(t)
	backend := serviceOf(startRawBackend(t, func(c net.Conn) {
		io.CopyN(io.Discard, c, 100<<10)
		io.WriteString(c, refusal+"\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
	}))
	w.addRoute("shop", "Host(`shop.example.org`)", backend)
	w.config.Entries = append(w.config.Entries, Listener{Name: "raw", Protocol: route.TCP, Addresses: loopback})
	w.config.Table.Routers = append(w.config.Table.Routers, route.Router{Name: "raw", Protocol: route.TCP, Rule: "HostSNI(`*`)", Priority: 1, Entries: []string{"raw"}, Service: "shop"})
	w.apply()
	for _, entry := range []string{"http", "raw"} {
		address := w.addr(entry)
		for i := range 100 { // the fault was a race
			if got := uploadUntilResponse(t, address); got != refusal {
				t.Fatalf("upload %d to %s got %q, want %q", i, entry, got, refusal)
			}
		}
	}
}

func TestUploadWithoutResponseIsBadGateway(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startRawBackend(t, func(c net.Conn) { io.CopyN(io.Discard, c, 100<<10) })))
	w.apply()
	if got := uploadUntilResponse(t, w.addr("http")); got != "HTTP/1.1 502 Bad Gateway" {
		t.Errorf("got %q, want status 502", got)
	}
}

func TestPlainRouteWorksBesideTLSRoute(t *testing.T) {
	t.Parallel()
	w := newHarness(t)
	w.config.Entries = []Listener{{Name: "shared", Protocol: route.TCP, Addresses: loopback}}
	w.config.Table.Routers = []route.Router{
		{Name: "plain", Protocol: route.TCP, Rule: "HostSNI(`*`)", Priority: 1, Entries: []string{"shared"}, Service: "plain"},
		{Name: "tls", Protocol: route.TCP, Rule: "HostSNI(`other.example.org`)", Priority: 9, Entries: []string{"shared"}, Service: "none", TLS: &route.TLS{}},
	}
	w.config.Table.Services["plain"] = serviceOf(startTCPEcho(t, "220 hello", nil))
	w.apply()
	c := connectTo(t, w.addr("shared"))
	if line, err := bufio.NewReader(c).ReadString('\n'); line != "220 hello\n" {
		t.Errorf("a client that waits for the greeting got %q (%v), want \"220 hello\"", line, err)
	}
	c.Close()

	cert, err := newFallbackCert()
	if err != nil {
		t.Fatal(err)
	}
	w.config.Table.Services["plain"] = serviceOf(startRawBackend(t, func(c net.Conn) {
		request := make([]byte, len(postgresSSLRequest))
		if io.ReadFull(c, request); bytes.Equal(request, postgresSSLRequest) {
			c.Write([]byte{postgresSSLAccept})
			io.WriteString(tls.Server(c, &tls.Config{Certificates: []tls.Certificate{*cert}}), "ready\n")
		}
	}))
	w.apply()
	c = connectTo(t, w.addr("shared"))
	c.Write(postgresSSLRequest)
	c.Read(make([]byte, 1))
	if line, err := bufio.NewReader(tls.Client(c, &tls.Config{ServerName: "db.example.org", InsecureSkipVerify: true})).ReadString('\n'); line != "ready\n" {
		t.Errorf("a PostgreSQL client got %q (%v), want \"ready\"", line, err)
	}
}

func TestCompressionRecognizesStreamsByResponse(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), r.URL.Query())
		http.NewResponseController(w).Flush()
		io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	})), "small")
	w.config.Table.Middlewares["small"] = route.Middleware{Compress: &route.Compress{MinBytes: 1024, Excluded: []string{"text/csv"}}}
	w.apply()
	for _, query := range []string{"Content-Type=text/event-stream%3Bcharset=utf-8", "Content-Type=application/x-ndjson", "Content-Type=text/csv", "Content-Type=text/plain&X-Accel-Buffering=no"} {
		for _, encoding := range []string{"gzip", "identity"} {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://shop.example.org/?"+query, nil)
			r.Header = http.Header{"Accept-Encoding": {encoding}, "Accept": {"application/json, text/event-stream"}}
			resp, err := w.client("http", "h1").Do(r)
			cancel()
			if err != nil {
				t.Fatal(query, err)
			}
			resp.Body.Close()
			if text := fmt.Sprint(resp.Header); strings.Contains(strings.ToLower(text), "gzip") {
				t.Errorf("%s: headers %s, want no compression", query, text)
			}
		}
	}
}

func TestForwardAuthOptions(t *testing.T) {
	w := newHarness(t)
	auth := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Forwarded-Uri") == "/private" {
			w.Header().Set("Location", "/login")
			w.WriteHeader(http.StatusFound)
			return
		}
		body, _ := io.ReadAll(r.Body)
		if r.URL.Path == "/size" {
			w.Header().Set("X-Auth-Size", fmt.Sprint(len(body)))
			return
		}
		w.Header().Set("X-Auth-Saw", r.Method+" "+string(body))
		w.Header()["Set-Cookie"] = []string{"internal=1", "session=renewed"}
	})
	backend := serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header()["Set-Cookie"] = []string{"session=stale", "cart=1"}
		fmt.Fprint(w, r.Header["X-Auth-Saw"], r.Header["X-Auth-Admin"], string(body))
	}))
	address := "http://" + auth.Address.String()
	w.config.Table.Middlewares["default"] = route.Middleware{ForwardAuth: &route.ForwardAuth{Address: address}}
	w.config.Table.Middlewares["all"] = route.Middleware{ForwardAuth: &route.ForwardAuth{Address: address, PreserveLocationHeader: true, PreserveRequestMethod: true,
		AuthResponseHeadersRegex: "^X-Auth-", AddAuthCookiesToResponse: []string{"session"}, ForwardBody: true, MaxBodySize: 5}}
	w.config.Table.Middlewares["wide"] = route.Middleware{ForwardAuth: &route.ForwardAuth{Address: address + "/size", AuthResponseHeadersRegex: "^X-", ForwardBody: true}}
	w.addRoute("wide", "Host(`wide`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.Header["X-Auth-Size"], r.Header[forwardedProto], n)
	})), "wide")
	w.addRoute("default", "Host(`default`)", backend, "default")
	w.addRoute("all", "Host(`all`)", backend, "all")
	w.apply()
	for host, want := range map[string]string{"default": address + "/login", "all": "/login"} {
		if resp, _ := w.get("http://" + host + "/private"); resp.Header.Get("Location") != want {
			t.Errorf("%s redirects to %q, want %q", host, resp.Header.Get("Location"), want)
		}
	}
	put := func(body string) (*http.Response, string) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://all/", strings.NewReader(body))
		r.Header.Set("X-Auth-Admin", "sent by the client")
		return w.do(r)
	}
	if resp, text := put("12345"); text != "[PUT 12345] []12345" || fmt.Sprint(resp.Header["Set-Cookie"]) != "[cart=1 session=renewed]" {
		t.Errorf("got %q with the cookies %q, want the body forwarded and both cookies", text, resp.Header["Set-Cookie"])
	}
	if resp, _ := put("123456"); resp.StatusCode != http.StatusRequestEntityTooLarge {
		t.Errorf("a body above the limit got %s, want 413", resp.Status)
	}
	large, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://wide/", strings.NewReader(strings.Repeat("x", 2_000_000)))
	if _, text := w.do(large); text != "[2000000] [http] 2000000" {
		t.Errorf("without a body limit, and with a regular expression that matches the forwarding headers: %.100q; want the whole body and the original headers", text)
	}
}

func TestOnlyExpectedChallengesWait(t *testing.T) {
	p, err := newProcess(Config{})
	if err != nil {
		t.Fatal(err)
	}
	config := RoutingConfig{Validating: []string{"ordered.example.org"}}
	config.Table.Routers = []route.Router{{Name: "shop", Protocol: route.HTTP, Priority: 1, Rule: "Host(`ordered.example.org`) || Host(`own.example.org`)"}}
	table := p.compile(config, p.table.Load())
	c := &clientConn{listener: &portListener{Listener: Listener{Name: route.EntryHTTP}}}
	for host, want := range map[string]bool{"ordered.example.org": true, "own.example.org": false, "unrouted.example.org": true} {
		if got := table.expectsChallenge(httptest.NewRequest(http.MethodGet, "http://"+host+acmeChallengePath+"x", nil), c); got != want {
			t.Errorf("%s: waits %v, want %v", host, got, want)
		}
	}
}

// Clients send no server name for an IP address, and behind NAT the node has another address.
func TestAddressCertificateIsServedBehindNAT(t *testing.T) {
	w := newHarness(t)
	cert := w.enableHTTPS().sign(t, route.SourceACME, "203.0.113.7")
	w.config.Certificates = []route.Certificate{cert}
	w.apply()
	c := tls.Client(connectTo(t, w.addr("https")), &tls.Config{InsecureSkipVerify: true})
	if err := c.Handshake(); err != nil || !c.ConnectionState().PeerCertificates[0].Equal(parseLeaf(t, cert)) {
		t.Errorf("the address's certificate was not served: %v", err)
	}
}

func TestRegexpsMatchUnencodedPaths(t *testing.T) {
	exp := regexp.MustCompile(`^/(caf%C3%A9|api)/`)
	for path, want := range map[string]string{"/café/%2F|": "/caf%C3%A9/%2F%7C", "/caf%C3%A9/a": "/caf%C3%A9/a", "/api/%2F|": "/api/%2F|", "/other/é": ""} {
		u, err := url.ParseRequestURI(path)
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := matchPath(exp, "", u, ""); ok != (want != "") || ok && got != want {
			t.Errorf("%s: matched %q, %v, want %q", path, got, ok, want)
		}
	}
}
