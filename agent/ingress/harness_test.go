package ingress

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster/route"
)

// harness is an ingress process with test clients and backends, all on loopback.
type harness struct {
	*testing.T
	Client
	config RoutingConfig
	ca     *testCA // nil without HTTPS
	stop   func()  // stops the process and waits for it
}

var loopback = []netip.Addr{netip.MustParseAddr("127.0.0.1")}

func newHarness(t *testing.T) *harness {
	t.Helper()
	return newHarnessWithLimits(t, limits{})
}

func newHarnessWithLimits(t *testing.T, b limits) *harness {
	t.Helper()
	w := &harness{T: t, Client: Client{Dir: t.TempDir()}}
	w.config.Entries = []Listener{{Name: "http", Protocol: route.HTTP, Addresses: loopback}}
	w.config.Table.Services, w.config.Table.Middlewares = map[string]route.Service{}, map[string]route.Middleware{}
	w.stop = startProcess(t, w.Dir, "1", b)
	return w
}

// startProcess starts an ingress and returns once its control socket is open.
func startProcess(t *testing.T, dir, version string, b limits) (end func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	ready := make(chan struct{})
	all.Go(func() {
		if err := Serve(ctx, Config{Dir: dir, Version: version, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), limits: b, ready: func() { close(ready) }}); err != nil {
			t.Error(err)
		}
	})
	<-ready
	end = func() { cancel(); all.Wait() }
	t.Cleanup(end)
	return end
}

// addRoute adds an HTTP router and its service.
func (h *harness) addRoute(name, rule string, s route.Service, middlewares ...string) {
	h.config.Table.Routers = append(h.config.Table.Routers, route.Router{Name: name, Protocol: route.HTTP, Rule: rule, Priority: len(rule), Service: name, Middlewares: middlewares})
	h.config.Table.Services[name] = s
}

// apply sends the harness's configuration to the process.
func (h *harness) apply() {
	h.Helper()
	if err := h.Configure(h.Context(), h.config); err != nil {
		h.Fatal(err)
	}
}

func (h *harness) state() State {
	h.Helper()
	s, err := h.State(h.Context())
	if err != nil {
		h.Fatal(err)
	}
	return s
}

// addr returns the address of a listener.
func (h *harness) addr(entry string) string {
	h.Helper()
	for _, e := range h.state().Entries {
		if e.Name == entry {
			if e.Error != "" {
				h.Fatalf("entry %s: %s", entry, e.Error)
			}
			return e.Address
		}
	}
	h.Fatalf("entry point %s does not exist", entry)
	return ""
}

// startBackend starts an HTTP backend and returns its endpoint.
func startBackend(t *testing.T, h http.HandlerFunc) route.Endpoint {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return endpointOf(s.Listener.Addr())
}

func endpointOf(a net.Addr) route.Endpoint {
	return route.Endpoint{Address: netip.MustParseAddrPort(a.String()), ID: "i" + a.String()}
}

func respondWith(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, text) }
}

func serviceOf(e ...route.Endpoint) route.Service { return route.Service{Endpoints: e} }

// get sends a GET request through the ingress, and returns the response and its body.
func (h *harness) get(url string, change ...func(*http.Request)) (*http.Response, string) {
	h.Helper()
	r, err := http.NewRequestWithContext(h.Context(), http.MethodGet, url, nil)
	if err != nil {
		h.Fatal(err)
	}
	for _, c := range change {
		c(r)
	}
	return h.do(r)
}

func (h *harness) do(r *http.Request) (*http.Response, string) {
	h.Helper()
	to := h.addr(r.URL.Scheme)
	var trust *tls.Config
	if h.ca != nil {
		trust = &tls.Config{RootCAs: h.ca.pool}
	}
	transport := &http.Transport{TLSClientConfig: trust, ForceAttemptHTTP2: true, DisableKeepAlives: true, DisableCompression: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", to)
	}}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		h.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		h.Fatal(err)
	}
	return resp, strings.TrimSpace(string(text))
}
