package ingress

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/netip"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster/route"
)

// client returns an HTTP client that sends the requests for every host to the listener.
func (h *harness) client(entry string, protocols ...string) *http.Client {
	h.Helper()
	to := h.addr(entry)
	t := &http.Transport{DisableCompression: true, Protocols: new(http.Protocols), DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", to)
	}}
	if h.ca != nil {
		t.TLSClientConfig = &tls.Config{RootCAs: h.ca.pool}
	}
	for _, p := range protocols {
		switch p {
		case "h1":
			t.Protocols.SetHTTP1(true)
		case "h2":
			t.Protocols.SetHTTP2(true)
		case "h2c":
			t.Protocols.SetUnencryptedHTTP2(true)
		}
	}
	h.Cleanup(t.CloseIdleConnections)
	return &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// clientProtocols lists the HTTP versions that a client can use, with and without TLS.
var clientProtocols = []struct{ name, url, entry, protocol string }{
	{"HTTP/1.1", "http://shop.example.org", "http", "h1"},
	{"HTTP/1.1 encrypted", "https://shop.example.org", "https", "h1"},
	{"HTTP/2", "https://shop.example.org", "https", "h2"},
	{"HTTP/2 unencrypted", "http://shop.example.org", "http", "h2c"},
}

// forEachProtocol runs test for every combination of client protocol and backend scheme.
func forEachProtocol(t *testing.T, h http.Handler, test func(t *testing.T, c *http.Client, url string)) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceInternal, "shop.example.org")}
	plain := httptest.NewServer(h)
	t.Cleanup(plain.Close)
	httpsPort := httptest.NewUnstartedServer(h)
	httpsPort.EnableHTTP2 = true
	httpsPort.StartTLS()
	t.Cleanup(httpsPort.Close)
	clear := httptest.NewUnstartedServer(h)
	clear.Config.Protocols = new(http.Protocols)
	clear.Config.Protocols.SetUnencryptedHTTP2(true)
	clear.Start()
	t.Cleanup(clear.Close)
	for _, s := range []struct {
		scheme string
		at     net.Addr
	}{{"", plain.Listener.Addr()}, {"https", httpsPort.Listener.Addr()}, {"h2c", clear.Listener.Addr()}} {
		w.config.Table.Routers = nil
		w.addRoute("shop", "Host(`shop.example.org`)", route.Service{Scheme: s.scheme, Endpoints: []route.Endpoint{endpointOf(s.at)}})
		w.apply()
		for _, control := range clientProtocols {
			t.Run(control.name+" to "+s.scheme, func(t *testing.T) { test(t, w.client(control.entry, control.protocol), control.url) })
		}
	}
}

func TestLargeBodiesPassBothWaysWithTrailers(t *testing.T) {
	body := make([]byte, 3<<20)
	rand.Read(body)
	sum := fmt.Sprintf("%x", sha256.Sum256(body))
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		w.Header().Set("Trailer", "X-Sum")
		hash := sha256.New()
		io.Copy(w, io.TeeReader(r.Body, hash))
		w.Header().Set("X-Sum", fmt.Sprintf("%x", hash.Sum(nil)))
		w.Header().Set(http.TrailerPrefix+"X-Late", r.Trailer.Get("X-Said"))
	})
	forEachProtocol(t, echo, func(t *testing.T, c *http.Client, url string) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url, io.MultiReader(bytes.NewReader(body)))
		r.Trailer = http.Header{"X-Said": {"at the end"}}
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		got, err := io.ReadAll(resp.Body)
		if err != nil || !bytes.Equal(got, body) {
			t.Errorf("received %d bytes, want %d: %v", len(got), len(body), err)
		}
		if resp.Trailer.Get("X-Sum") != sum || resp.Trailer.Get("X-Late") != "at the end" {
			t.Errorf("trailers = %v, want X-Sum and X-Late", resp.Trailer)
		}
	})
}

func TestResponsesAreStreamed(t *testing.T) {
	again := make(chan struct{})
	forEachProtocol(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "first")
		http.NewResponseController(w).Flush()
		<-again
		fmt.Fprintln(w, "second")
	}), func(t *testing.T, c *http.Client, url string) {
		resp, err := c.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		in := bufio.NewReader(resp.Body)
		for _, want := range []string{"first\n", "second\n"} {
			if line, err := in.ReadString('\n'); line != want {
				t.Fatalf("got %q (%v), want %q", line, err, want)
			}
			if want == "first\n" {
				again <- struct{}{}
			}
		}
	})
}

// The client of an event stream must see that the stream is open before the first event.
func TestResponseHeadersAreSentBeforeBody(t *testing.T) {
	again := make(chan struct{})
	forEachProtocol(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		http.NewResponseController(w).Flush()
		select {
		case <-again:
			fmt.Fprint(w, "data: one")
		case <-r.Context().Done():
		}
	}), func(t *testing.T, c *http.Client, url string) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		again <- struct{}{}
		if text, err := io.ReadAll(resp.Body); string(text) != "data: one" {
			t.Errorf("got %q (%v), want \"data: one\"", text, err)
		}
	})
}

// Both sides send messages in turn, and the status is in the trailers, as in gRPC.
func TestGRPCStreaming(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceInternal, "shop.example.org")}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Trailer", "Grpc-Status")
		if r.Header.Get("Te") != "trailers" {
			t.Errorf("TE is %q, want \"trailers\"", r.Header.Get("Te"))
		}
		w.WriteHeader(http.StatusOK)
		http.NewResponseController(w).Flush()
		in := bufio.NewReader(r.Body)
		for {
			line, err := in.ReadString('\n')
			if err != nil {
				break
			}
			fmt.Fprint(w, strings.ToUpper(line))
			http.NewResponseController(w).Flush()
		}
		w.Header().Set("Grpc-Status", "7")
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	w.addRoute("shop", "Host(`shop.example.org`)", route.Service{Scheme: "h2c", Endpoints: []route.Endpoint{endpointOf(s.Listener.Addr())}})
	w.apply()
	for _, control := range clientProtocols[2:] {
		out, in := io.Pipe()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, control.url+"/package.Service/Method", out)
		r.Header.Set("Te", "trailers")
		r.Header.Set("Content-Type", "application/grpc")
		resp, err := w.client(control.entry, control.protocol).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		reverse := bufio.NewReader(resp.Body)
		for _, field := range []string{"one\n", "two\n"} {
			fmt.Fprint(in, field)
			if line, err := reverse.ReadString('\n'); line != strings.ToUpper(field) {
				t.Fatalf("%s: %q (%v), want %q", control.name, line, err, strings.ToUpper(field))
			}
		}
		in.Close()
		io.Copy(io.Discard, reverse)
		resp.Body.Close()
		if got := resp.Trailer.Get("Grpc-Status"); got != "7" {
			t.Errorf("%s: Grpc-Status = %q, want 7", control.name, got)
		}
	}
}

// websocketEcho returns a handler that echoes WebSocket messages with a prefix.
func websocketEcho(t *testing.T, before string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c, err := websocket.Accept(w, r, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer c.CloseNow()
		for {
			kind, text, err := c.Read(r.Context())
			if err != nil {
				return
			}
			c.Write(r.Context(), kind, append([]byte(before), text...))
		}
	}
}

func TestWebSockets(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceInternal, "shop.example.org")}
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, websocketEcho(t, "heard "))))
	w.apply()
	for _, control := range clientProtocols[:2] {
		c, _, err := websocket.Dial(t.Context(), control.url, &websocket.DialOptions{HTTPClient: w.client(control.entry, control.protocol)})
		if err != nil {
			t.Fatalf("%s: %v", control.name, err)
		}
		for _, field := range []string{"one", "two"} {
			c.Write(t.Context(), websocket.MessageText, []byte(field))
			if _, text, err := c.Read(t.Context()); string(text) != "heard "+field {
				t.Errorf("%s: %q (%v), want %q", control.name, text, err, "heard "+field)
			}
		}
		c.Close(websocket.StatusNormalClosure, "")
	}
}

func TestExpectContinue(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/no" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		text, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "got %s", text)
	})))
	w.apply()
	for path, want := range map[string]string{"/": "HTTP/1.1 100 Continue", "/no": "HTTP/1.1 403 Forbidden"} {
		c, err := net.Dial("tcp", w.addr("http"))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: shop.example.org\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n", path)
		in := bufio.NewReader(c)
		line, err := in.ReadString('\n')
		if strings.TrimSpace(line) != want {
			t.Errorf("%s: %q (%v), want %q", path, line, err, want)
		}
		if path == "/" {
			in.ReadString('\n')
			fmt.Fprint(c, "body")
			resp, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatal(err)
			}
			if text, _ := io.ReadAll(resp.Body); string(text) != "got body" {
				t.Errorf("response = %q, want \"got body\"", text)
			}
		}
		c.Close()
	}
}

func TestForwardedHeadersIdentifyClient(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		for _, name := range append([]string{"Host"}, forwardingHeaders...) {
			if name == "Host" {
				fmt.Fprintf(w, "host=%s ", r.Host)
			} else if v := r.Header[name]; v != nil && name != forwardedServer {
				fmt.Fprintf(w, "%s=%s ", strings.TrimPrefix(name, "X-"), strings.Join(v, "|"))
			}
		}
	})))
	w.apply()
	output := func(r *http.Request) {
		r.Header.Set(forwardedFor, "1.2.3.4, 10.0.0.9")
		r.Header.Set(forwardedProto, "https")
		r.Header.Set(forwardedHost, "front.example.org")
		r.Header.Set("Forwarded", "for=1.2.3.4")
	}
	strange := "host=shop.example.org Forwarded-For=127.0.0.1 Forwarded-Host=shop.example.org Forwarded-Proto=http Forwarded-Port=80 Real-Ip=127.0.0.1"
	if _, text := w.get("http://shop.example.org"); text != strange {
		t.Errorf("headers for a direct client = %s, want %s", text, strange)
	}
	if _, text := w.get("http://shop.example.org", output); text != strange {
		t.Errorf("headers for a client that forges them = %s, want %s", text, strange)
	}
	w.config.Proxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("10.0.0.0/8")}
	w.apply()
	if _, text := w.get("http://shop.example.org", output); text != "host=shop.example.org Forwarded-For=1.2.3.4, 10.0.0.9, 127.0.0.1 Forwarded-Host=front.example.org Forwarded-Proto=https Forwarded-Port=443 Real-Ip=1.2.3.4 Forwarded=for=1.2.3.4" {
		t.Errorf("headers from a trusted proxy = %s, want its values kept", text)
	}
}

func TestInformationalResponsesAreForwarded(t *testing.T) {
	forEachProtocol(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Link", "</style.css>; rel=preload")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Del("Link")
		if r.ProtoMajor == 1 {
			w.Header().Set("Connection", "X-Hop")
			w.Header().Set("X-Hop", "x")
		}
		fmt.Fprint(w, r.Method, r.Header["X-Hop"], r.Header["Connection"], r.Header["User-Agent"])
	}), func(t *testing.T, c *http.Client, url string) {
		for _, method := range []string{http.MethodGet, http.MethodDelete} {
			var on1xx []string
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
				on1xx = append(on1xx, fmt.Sprint(status, h["Link"]))
				return nil
			}})
			r, _ := http.NewRequestWithContext(ctx, method, url, nil)
			r.Header.Set("User-Agent", "")
			if !strings.HasPrefix(url, "https") && c.Transport.(*http.Transport).Protocols.HTTP1() {
				r.Header.Set("Connection", "X-Hop")
				r.Header.Set("X-Hop", "x")
			}
			resp, err := c.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			text, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			if strings.Join(on1xx, " ") != "103 [</style.css>; rel=preload]" || string(text) != method+"[] [] []" || resp.Header["Link"] != nil || resp.Header["X-Hop"] != nil {
				t.Errorf("%s: informational responses %q, then %q with %v; want one 103 whose headers are not repeated", method, on1xx, text, resp.Header)
			}
		}
	})
}

// The client must be able to tell that the response is incomplete.
func TestTruncatedResponseIsAborted(t *testing.T) {
	forEachProtocol(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			w.Header().Set("Content-Length", "100")
		}
		fmt.Fprint(w, "beginning")
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}), func(t *testing.T, c *http.Client, url string) {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			r, _ := http.NewRequestWithContext(t.Context(), method, url, nil)
			resp, err := c.Do(r)
			if err != nil {
				continue
			}
			text, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err == nil {
				t.Errorf("%s: the truncated body %q ended without an error", method, text)
			}
		}
	})
}

func TestClientCloseKeepsUpstreamConnection(t *testing.T) {
	w := newHarness(t)
	var conns atomic.Int32
	s := httptest.NewUnstartedServer(respondWith("here"))
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			conns.Add(1)
		}
	}
	s.Start()
	t.Cleanup(s.Close)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(endpointOf(s.Listener.Addr())))
	w.apply()
	for range 5 {
		w.get("http://shop.example.org", func(r *http.Request) { r.Close = true })
	}
	if conns.Load() != 1 {
		t.Errorf("the backend had %d connections, want 1", conns.Load())
	}
}

func TestCompressionDoesNotBufferEvents(t *testing.T) {
	w := newHarness(t)
	more := make(chan bool)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: one\n\n")
		http.NewResponseController(w).Flush()
		<-more
	})), "small")
	w.config.Table.Middlewares["small"] = route.Middleware{Compress: &route.Compress{MinBytes: 1024}}
	w.apply()
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://shop.example.org", nil)
	r.Header.Set("Accept-Encoding", "gzip")
	resp, err := w.client("http", "h1").Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	in, err := gzip.NewReader(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(in).ReadString('\n')
	if line != "data: one\n" {
		t.Errorf("got %q (%v), want the first event", line, err)
	}
	more <- true
}

// Browsers wait for the headers of an event stream.
func TestCompressionDoesNotDelayEventStreamHeaders(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})), "small")
	w.config.Table.Middlewares["small"] = route.Middleware{Compress: &route.Compress{MinBytes: 1024}}
	w.apply()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://shop.example.org", nil)
	r.Header.Set("Accept-Encoding", "gzip")
	r.Header.Set("Accept", "text/event-stream")
	resp, err := w.client("http", "h1").Do(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}
