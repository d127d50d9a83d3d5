package ingress

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/cluster/cluster/cluster/route"
)

// shortTimeout is the slow-client timeout of tests that wait for it to expire. It also limits every
// write of the proxy, so it must be longer than any pause that a busy host causes.
const shortTimeout = 2 * time.Second

// dialRaw opens a TCP connection to a listener.
func (h *harness) dialRaw(entry string) net.Conn {
	h.Helper()
	c, err := net.Dial("tcp", h.addr(entry))
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { c.Close() })
	return c
}

func TestMalformedOrOversizedHeadersAreRejected(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%d %v %s", r.ContentLength, r.TransferEncoding, text)
	})))
	w.apply()
	const host = "Host: shop.example.org\r\n"
	for name, c := range map[string]struct {
		request string
		status  int
		message string
	}{
		"1 MB":                       {"GET / HTTP/1.1\r\n" + host + "X-Long: " + strings.Repeat("x", 1<<20) + "\r\n\r\n", 431, ""},
		"two lengths":                {"POST / HTTP/1.1\r\n" + host + "Content-Length: 3\r\nContent-Length: 4\r\n\r\nabcd", 400, ""},
		"duplicate Content-Length":   {"POST / HTTP/1.1\r\n" + host + "Content-Length: 3\r\nContent-Length: 3\r\n\r\nabc", 200, "3 [] abc"},
		"Content-Length and chunked": {"POST / HTTP/1.1\r\n" + host + "Content-Length: 30\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n", 200, "-1 [chunked] abc"},
		"odd pieces":                 {"POST / HTTP/1.1\r\n" + host + "Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n", 501, ""},
		"a negative length":          {"POST / HTTP/1.1\r\n" + host + "Content-Length: -3\r\n\r\n", 400, ""},
		"two hosts":                  {"GET / HTTP/1.1\r\n" + host + "Host: other.example.org\r\n\r\n", 400, ""},
		"no host":                    {"GET / HTTP/1.1\r\n\r\n", 400, ""},
		"no HTTP":                    {"hello, is anybody here?\r\n\r\n", 400, ""},
		"a space in a name":          {"GET / HTTP/1.1\r\n" + host + "Content-Length : 3\r\n\r\nabc", 400, ""},
	} {
		conn := w.dialRaw("http")
		sent := make(chan error, 1)
		go func() { _, err := io.WriteString(conn, c.request); sent <- err }()
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != c.status || c.message != "" && string(text) != c.message {
			t.Errorf("%s: %s %q, want %d %q", name, resp.Status, text, c.status, c.message)
		}
		conn.Close()
		<-sent
	}
}

// Data that a proxy in front took for part of the body must not be served as another request.
func TestAmbiguousFramingClosesConnection(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/hints" {
			w.WriteHeader(http.StatusEarlyHints)
		}
	})))
	w.apply()
	const host, both = "Host: shop.example.org\r\n", "Content-Length: 90\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
	for name, c := range map[string]struct {
		request string
		answers int
	}{
		"Content-Length only":        {"POST / HTTP/1.1\r\n" + host + "Content-Length: 3\r\n\r\nabc", 2},
		"Content-Length and chunked": {"POST / HTTP/1.1\r\n" + host + both, 1},
		"after early hints":          {"POST /hints HTTP/1.1\r\n" + host + both, 1},
		"for nobody":                 {"POST / HTTP/1.1\r\nHost: other.example.org\r\n" + both, 1},
		"pieces by HTTP/1.0":         {"POST / HTTP/1.0\r\n" + host + "Connection: keep-alive\r\nTransfer-Encoding: chunked\r\nContent-Length: 0\r\n\r\n", 1},
	} {
		conn := w.dialRaw("http")
		io.WriteString(conn, c.request+"GET / HTTP/1.1\r\n"+host+"Connection: close\r\n\r\n")
		text, _ := io.ReadAll(conn)
		if got := strings.Count(string(text), "HTTP/1.") - strings.Count(string(text), " 103 Early"); got != c.answers {
			t.Errorf("%s: %d answers, want %d:\n%s", name, got, c.answers, text)
		}
	}
}

// Clients stall in the request headers, in the request body, and while reading the response.
func TestSlowClientsAreDisconnected(t *testing.T) {
	t.Parallel()
	b := defaultLimits()
	b.headerTimeout, b.slowTimeout = 5*time.Second, shortTimeout
	w := newHarnessWithLimits(t, b)
	gone := make(chan error, 1)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			_, err := io.ReadAll(r.Body)
			gone <- err
			return
		}
		for {
			if _, err := w.Write(make([]byte, 1<<20)); err != nil {
				gone <- err
				return
			}
		}
	})))
	w.apply()
	c := w.dialRaw("http")
	fmt.Fprint(c, "GET / HT")
	if _, err := io.ReadAll(c); err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("incomplete request headers: error = %v, want a closed connection", err)
	}
	for _, length := range []int{100, 100_000} { // a short body is buffered before the backend is contacted
		c = w.dialRaw("http")
		fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: shop.example.org\r\nContent-Length: %d\r\n\r\nbegin", length)
		if text, _ := io.ReadAll(c); !strings.HasPrefix(string(text), "HTTP/1.1 408 ") {
			t.Errorf("stalled request body: got %q, want status 408", text)
		}
	}
	if err := <-gone; err == nil {
		t.Error("the backend saw no error after the client was disconnected")
	}
	c = w.dialRaw("http")
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
	if err := <-gone; err == nil {
		t.Error("the backend saw no error although the client does not read")
	}
}

// recycledWriter is a response writer that becomes invalid when the handler returns, as in HTTP/2.
type recycledWriter struct {
	http.ResponseWriter
	done bool // deliberately unguarded, so that a late use is a data race
}

func (w *recycledWriter) SetReadDeadline(time.Time) error {
	if w.done {
		panic("the request is answered")
	}
	return nil
}

// blockingBody is a body whose Read blocks until more is closed.
type blockingBody struct{ more chan struct{} }

func (b blockingBody) Read([]byte) (int, error) { <-b.more; return 0, io.EOF }
func (blockingBody) Close() error               { return nil }

// A timer that fires after its request would crash the process.
func TestTimersDoNotOutliveRequest(t *testing.T) {
	b := defaultLimits()
	synctest.Test(t, func(t *testing.T) { // the backend responds while the body is still being read
		w, body := &recycledWriter{}, blockingBody{make(chan struct{})}
		v := &requestState{http2: true}
		r := &http.Request{ContentLength: -1, Body: body, ProtoMajor: 2}
		b.enforceMinRate(w, r, v)
		var all sync.WaitGroup
		all.Go(func() { r.Body.Read(nil) })
		synctest.Wait()
		v.finish()
		w.done = true
		time.Sleep(2 * b.slowTimeout)
		close(body.more)
		all.Wait()
	})
	for range 1000 { // the body arrives after the timer has fired but before it acts
		w, v := &recycledWriter{}, &requestState{http2: true}
		v.timerMu.Lock()
		stop := v.afterFunc(0, func() { w.SetReadDeadline(time.Time{}) })
		<-time.After(50 * time.Microsecond)
		v.timerMu.Unlock()
		stop()
		w.done = true
	}
}

func TestConnectionLimits(t *testing.T) {
	b := defaultLimits()
	b.maxConns, b.maxConnsPerClient = 3, 2
	w := newHarnessWithLimits(t, b)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("here"))))
	w.apply()
	at := w.addr("http")
	ask := func(c net.Conn) bool {
		fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return false
		}
		text, _ := io.ReadAll(resp.Body)
		return string(text) == "here"
	}
	from := func(host byte) bool {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, host)}}
		c, err := d.Dial("tcp", at)
		if err != nil {
			return false
		}
		t.Cleanup(func() { c.Close() })
		return ask(c)
	}
	for i, want := range []struct {
		host byte
		ok   bool
	}{{1, true}, {1, true}, {1, false}, {2, true}, {2, false}, {3, false}} {
		if got := from(want.host); got != want.ok {
			t.Errorf("connection %d from 127.0.0.%d: accepted = %v, want %v", i, want.host, got, want.ok)
		}
	}
	if e := w.state().Entries[0]; e.Open != 3 || e.Refused != 3 {
		t.Errorf("entry point = %+v, want 3 open and 3 refused", e)
	}
}

// BenchmarkIdleConnections measures the memory per idle keep-alive connection. Half a kilobyte of
// it belongs to the test client.
//
// The memory is two 4 kB buffers, a goroutine stack and the TLS state.
func BenchmarkIdleConnections(b *testing.B) {
	for _, entry := range []string{"http", "https"} {
		b.Run(entry, func(b *testing.B) {
			p, err := newProcess(Config{})
			if err != nil {
				b.Fatal(err)
			}
			ctx := b.Context()
			p.connCtx = ctx
			go p.server.Serve(p.queue)
			p.applyConfig(RoutingConfig{Entries: []Listener{{Name: entry, Protocol: route.HTTP, TLS: entry == "https", Addresses: loopback}}})
			const count = 500 // several rounds must stay within the limit per client
			var all []net.Conn
			before := memoryInUse()
			for b.Loop() {
				for range count {
					c, err := net.Dial("tcp", p.listeners[0].addrLocked().String())
					if err != nil {
						b.Fatal(err)
					}
					all = append(all, c)
					if entry == "https" {
						c = tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}})
					}
					fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
					resp, err := http.ReadResponse(bufio.NewReader(c), nil)
					if err != nil {
						b.Fatal(err)
					}
					io.Copy(io.Discard, resp.Body)
				}
			}
			b.ReportMetric(float64(memoryInUse()-before)/float64(len(all)), "B/connection")
			for _, c := range all {
				c.Close()
			}
			for _, e := range p.listeners {
				e.close()
			}
		})
	}
}

func memoryInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse + m.StackInuse
}

// An h2c upgrade or a CONNECT tunnel would bypass all middlewares.
func TestRequestsCannotBypassRouting(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Method, len(r.Header["Upgrade"]), len(r.Header["Connection"]), len(r.Header["Http2-Settings"]))
	})))
	w.apply()
	for request, want := range map[string]string{
		"GET / HTTP/1.1\r\nHost: shop.example.org\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\r\n\r\n": "200 GET0 0 0",
		"GET x:http://shop.example.org/admin HTTP/1.1\r\nHost: shop.example.org\r\n\r\n":                                                                      "400 invalid request URI\n",
		"CONNECT shop.example.org:443 HTTP/1.1\r\nHost: shop.example.org\r\n\r\n":                                                                             "405 the CONNECT method is not supported\n",
	} {
		c := w.dialRaw("http")
		io.WriteString(c, request)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		if got := fmt.Sprint(resp.StatusCode, " ", string(text)); got != want {
			t.Errorf("request %.20q: got %q, want %q", request, got, want)
		}
	}
}

// A backend could take the text after a space for the path, which the rules did not see.
func TestWhitespaceInMethodOrURIIsRejected(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("here"))))
	w.apply()
	at := w.addr("http")
	for _, c := range []struct{ method, host, path, status string }{
		{"GET", "shop.example.org", "/", "200"}, {"PROPFIND", "shop.example.org", "/", "200"},
		{"GET /admin", "shop.example.org", "/", "400"}, {"GET\t/admin", "shop.example.org", "/", "400"},
		{"GET", "shop.example.org", "/?a b", "400"}, {"GET", "shop.example.org: 1", "/", "400"},
	} {
		if got := rawHTTP2Status(t, at, c.method, c.host, c.path); got != c.status {
			t.Errorf("method %q, URI %q, host %q: got %s, want %s", c.method, c.path, c.host, got, c.status)
		}
	}
	if e := w.state().Routes[0].Endpoints[0]; e.Total != 2 {
		t.Errorf("the backend received %d requests, want 2", e.Total)
	}
}

// rawHTTP2Status sends an HTTP/2 request that Go's client would refuse to send, and returns the
// response status.
func rawHTTP2Status(t *testing.T, at, method, host, path string) string {
	t.Helper()
	conn, err := net.Dial("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(20 * time.Second))
	var head bytes.Buffer
	fields := hpack.NewEncoder(&head)
	for _, f := range [][2]string{{":method", method}, {":scheme", "http"}, {":authority", host}, {":path", path}} {
		fields.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	frames := http2.NewFramer(conn, conn)
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, err = io.WriteString(conn, http2.ClientPreface)
	if err = errors.Join(err, frames.WriteSettings(), frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: head.Bytes(), EndStream: true, EndHeaders: true})); err != nil {
		t.Fatal(err)
	}
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		if resp, is := frame.(*http2.MetaHeadersFrame); is {
			return resp.PseudoValue("status")
		}
	}
}

// The backend pauses for longer than the slow-client timeout.
func TestBackendMayPauseDuringRequestBody(t *testing.T) {
	t.Parallel()
	b := defaultLimits()
	b.slowTimeout = 10 * time.Second
	w := newHarnessWithLimits(t, b)
	a := w.enableHTTPS()
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceInternal, "shop.example.org")}
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		io.ReadFull(r.Body, make([]byte, 1000))
		<-time.After(b.slowTimeout + time.Second)
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n, err)
	})))
	w.apply()
	const size = 16 << 20 // more than the socket buffers hold
	var all sync.WaitGroup
	defer all.Wait()
	for _, control := range clientProtocols {
		c := w.client(control.entry, control.protocol)
		all.Go(func() {
			resp, err := c.Post(control.url, "", bytes.NewReader(make([]byte, size)))
			if err != nil {
				t.Errorf("%s: %v", control.name, err)
				return
			}
			defer resp.Body.Close()
			if text, err := io.ReadAll(resp.Body); string(text) != fmt.Sprint(size-1000, nil) {
				t.Errorf("%s: the backend read %q (%v), want the whole body", control.name, text, err)
			}
		})
	}
}

func TestUnreadBodyClosesConnection(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/read" {
			io.ReadAll(r.Body)
		}
		w.WriteHeader(http.StatusForbidden)
	})))
	w.apply()
	for path, reused := range map[string]bool{"/read": true, "/": false} {
		c := w.dialRaw("http")
		fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: shop.example.org\r\nContent-Length: 5000000\r\n\r\n", path)
		if reused {
			c.Write(make([]byte, 5000000))
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != http.StatusForbidden || resp.Close == reused {
			t.Errorf("%s: got %s, close = %v; want 403, close = %v", path, resp.Status, resp.Close, !reused)
		}
		c.Close()
	}
}

// The client lists the forwarding headers in its Connection header.
func TestConnectionHeaderCannotRemoveForwardedHeaders(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, len(r.Header["X-Forwarded-For"]), len(r.Header["X-Real-Ip"]), len(r.Header["X-Other"]))
	})))
	w.apply()
	for _, body := range []string{"Content-Length: 0\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"} {
		c := w.dialRaw("http")
		io.WriteString(c, "POST / HTTP/1.1\r\nHost: shop.example.org\r\nX-Other: 1\r\nConnection: X-Forwarded-For, x-real-ip, X-Other\r\n"+body)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if text, _ := io.ReadAll(resp.Body); string(text) != "1 1 0" {
			t.Errorf("header counts at the backend = %q, want \"1 1 0\"", text)
		}
	}
}

// The backend aborts a request while many idle connections are pooled.
func TestAbortedRequestIsNotRetriedOnEveryIdleConn(t *testing.T) {
	w := newHarness(t)
	var asked atomic.Int32
	both := make(chan struct{})
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/break" {
			asked.Add(1)
			panic(http.ErrAbortHandler)
		}
		both <- struct{}{} // keep all requests in flight at once
	})))
	w.apply()
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			c := w.dialRaw("http")
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
			http.ReadResponse(bufio.NewReader(c), nil)
		})
	}
	for range 20 {
		<-both
	}
	all.Wait()
	c := w.dialRaw("http")
	io.WriteString(c, "GET /break HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
	if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || resp.StatusCode != http.StatusBadGateway {
		t.Error(resp, err)
	}
	if n := asked.Load(); n > 2 {
		t.Errorf("the backend received the request %d times, want at most 2", n)
	}
}

// After a protocol upgrade, the backend stays silent for much longer than the slow-client timeout.
func TestUpgradedConnectionsMayIdle(t *testing.T) {
	t.Parallel()
	b := defaultLimits()
	b.slowTimeout = shortTimeout
	w := newHarnessWithLimits(t, b)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		c, both, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		fmt.Fprint(both, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: words\r\n\r\none ")
		both.Flush()
		<-time.After(6 * b.slowTimeout)
		fmt.Fprint(both, "two")
		both.Flush()
	})))
	w.apply()
	c := w.dialRaw("http")
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: shop.example.org\r\nConnection: Upgrade\r\nUpgrade: words\r\n\r\n")
	if text, err := io.ReadAll(c); err != nil || !strings.HasSuffix(string(text), "\r\n\r\none two") {
		t.Errorf("got %q, %v; want both messages", text, err)
	}
}
