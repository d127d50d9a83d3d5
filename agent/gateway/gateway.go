// Package gateway implements the proxy of a Connect ingress gateway. It accepts TCP connections and
// HTTP requests on its ports, and forwards them to one address per service. It runs as an ordinary
// task, so it survives agent restarts.
package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/internal/passthrough"
	"github.com/cluster/cluster/cluster"
)

// Config configures a gateway.
type Config struct {
	Ingress  cluster.IngressGateway
	Services map[string]string // host:port of each service, by name
	Log      *slog.Logger
	// Listening is called once all ports are open. It may be nil.
	Listening func()
}

const (
	headerTimeout   = 10 * time.Second // for reading the request headers
	dialTimeout     = 10 * time.Second
	shutdownTimeout = 3 * time.Second // for open requests and connections at shutdown
)

// Serve runs the gateway until ctx is done, and then waits briefly for open requests and
// connections.
func Serve(ctx context.Context, c Config) error {
	var listeners []net.Listener
	for _, l := range c.Ingress.Listeners {
		listener, err := net.Listen("tcp", fmt.Sprintf(":%d", l.Port))
		if err != nil {
			for _, open := range listeners {
				open.Close()
			}
			return fmt.Errorf("listen for services: %w", err)
		}
		listeners = append(listeners, listener)
	}
	if c.Listening != nil {
		c.Listening()
	}
	if len(listeners) == 0 {
		c.Log.Info("this gateway has nothing to proxy: allocations connect directly to each other and to external services")
		<-ctx.Done()
		return nil
	}
	var all sync.WaitGroup
	for i, l := range c.Ingress.Listeners {
		if l.Protocol == "" || l.Protocol == "tcp" {
			all.Go(func() { c.serveTCP(ctx, listeners[i], c.Services[l.Services[0].Name]) })
			continue
		}
		all.Go(func() { c.serveHTTP(ctx, listeners[i], l) })
	}
	all.Wait()
	return nil
}

// serveTCP proxies each accepted connection to the address to.
func (c Config) serveTCP(ctx context.Context, listener net.Listener, to string) {
	var all sync.WaitGroup
	all.Go(func() { // Accept can fail before Close has released the port
		<-ctx.Done()
		listener.Close()
	})
	var mu sync.Mutex
	open := map[net.Conn]bool{}
	for {
		client, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			break
		}
		if err != nil { // for example, out of file descriptors
			time.Sleep(50 * time.Millisecond)
			continue
		}
		all.Go(func() {
			mu.Lock()
			open[client] = true
			mu.Unlock()
			proxyConn(client.(*net.TCPConn), to)
			mu.Lock()
			delete(open, client)
			mu.Unlock()
		})
	}
	forceClose := time.AfterFunc(shutdownTimeout, func() {
		mu.Lock()
		defer mu.Unlock()
		for conn := range open {
			conn.Close()
		}
	})
	all.Wait()
	forceClose.Stop()
}

// proxyConn relays data between the client and the service, and propagates half-closes.
func proxyConn(client *net.TCPConn, to string) {
	defer client.Close()
	dialed, err := net.DialTimeout("tcp", to, dialTimeout)
	if err != nil {
		_ = client.SetLinger(0) // reset, so that the client sees a refusal instead of an empty response
		return
	}
	defer dialed.Close()
	passthrough.Relay(client, dialed.(*net.TCPConn), func(to, from passthrough.HalfCloseConn) (int64, error) { return io.Copy(to, from) })
}

// newTransport returns a transport for services that speak HTTP/1.1, or else unencrypted HTTP/2.
func newTransport(http2 bool) *http.Transport {
	t := &http.Transport{MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute, Protocols: new(http.Protocols),
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &passthrough.BackendConn{Conn: conn}, nil
		}}
	t.Protocols.SetHTTP1(!http2)
	t.Protocols.SetUnencryptedHTTP2(http2)
	return t
}

// forward proxies one request to the service.
func (c Config) forward(w http.ResponseWriter, r *http.Request, s *cluster.IngressService, transport http.RoundTripper) {
	proxy := &httputil.ReverseProxy{Transport: transport, FlushInterval: -1, ErrorLog: slog.NewLogLogger(c.Log.Handler(), slog.LevelWarn)}
	proxy.Rewrite = func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host, r.Out.URL.RawQuery = "http", c.Services[s.Name], r.In.URL.RawQuery
		passthrough.PinRawPath(r.Out.URL)
		r.Out.Header["X-Forwarded-For"] = r.In.Header["X-Forwarded-For"]
		r.SetXForwarded()
		modifyHeaders(r.Out.Header, s.RequestHeaders)
		passthrough.MoveWebSocketHeaders(r.Out.Header, r.Out.Header)
		if r.In.ProtoMajor == 2 && r.Out.Body != nil { // the transport must be able to close it, or a stream's result waits for the client
			r.Out.Body = r.In.Body
		}
	}
	proxy.ModifyResponse = func(resp *http.Response) error {
		modifyHeaders(resp.Header, s.ResponseHeaders)
		if resp.StatusCode == http.StatusSwitchingProtocols {
			passthrough.MoveWebSocketHeaders(w.Header(), resp.Header)
		} else if resp.ContentLength == 0 { // a gRPC error (Trailers-Only) must be in the frame that ends the stream
			proxy.FlushInterval = 0
		}
		return nil
	}
	proxy.ServeHTTP(w, r)
}

// serveHTTP proxies each request to the service that its Host header selects.
func (c Config) serveHTTP(ctx context.Context, listener net.Listener, l cluster.IngressListener) {
	protocols, transport, upgrades := new(http.Protocols), newTransport(l.Protocol != "http"), newTransport(false)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	server := &http.Server{Protocols: protocols, ReadHeaderTimeout: headerTimeout, ErrorLog: slog.NewLogLogger(c.Log.Handler(), slog.LevelDebug),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s := matchService(l.Services, r.Host)
			if s == nil {
				w.WriteHeader(http.StatusNotFound)
				fmt.Fprintln(w, "no service has this host name")
				return
			}
			if r.Header["Upgrade"] != nil { // HTTP/2 has no upgrades
				c.forward(w, r, s, upgrades)
				return
			}
			c.forward(w, r, s, transport)
		})}
	done := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(done)
		shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		_ = server.Shutdown(shutdownCtx)
	})
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		c.Log.Error("stopped accepting requests", "err", err)
	}
	if !stop() {
		<-done
	}
}

// matchService returns the service for a host, or nil. An exact host match takes precedence over a
// pattern, and a pattern over a service without hosts whose name is the host's first label. If the
// only service has no hosts, it matches everything.
func matchService(all []cluster.IngressService, host string) *cluster.IngressService {
	name := strings.ToLower(host)
	if bare, _, err := net.SplitHostPort(name); err == nil {
		name = bare
	}
	var found *cluster.IngressService
	best := 0
	for i := range all {
		s := &all[i]
		score := 0
		for _, pattern := range s.Hosts {
			if bare, _, err := net.SplitHostPort(pattern); err == nil {
				pattern = bare
			}
			pattern = strings.ToLower(pattern)
			matched, _ := path.Match(pattern, name)
			switch {
			case pattern == name:
				score = 4
			case matched:
				score = max(score, cmp.Compare(len(pattern), 1)+2) // "*" alone ranks below other patterns
			}
		}
		first, _, _ := strings.Cut(name, ".")
		if len(s.Hosts) == 0 && (len(all) == 1 || strings.EqualFold(first, s.Name)) {
			score = 1
		}
		if score > best {
			found, best = s, score
		}
	}
	return found
}

// modifyHeaders applies a service's header modifiers.
func modifyHeaders(h http.Header, m *cluster.HTTPHeaderModifiers) {
	if m == nil {
		return
	}
	for key, value := range m.Add {
		h.Add(key, value)
	}
	for key, value := range m.Set {
		h.Set(key, value)
	}
	for _, key := range m.Remove {
		h.Del(key)
	}
}
