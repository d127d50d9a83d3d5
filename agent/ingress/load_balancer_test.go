package ingress

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// refusingEndpoint returns an endpoint that refuses connections.
func refusingEndpoint(t *testing.T) route.Endpoint {
	t.Helper()
	return endpointOf(refusingAddress(t))
}

// refusingAddress returns an address that refuses connections. A connection that stays open on the
// port keeps the kernel from giving it to another listener.
func refusingAddress(t *testing.T) *net.TCPAddr {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return listener.Addr().(*net.TCPAddr)
}

func TestRefusingBackendIsEjectedWithoutClientErrors(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(refusingEndpoint(t), startBackend(t, respondWith("here")), refusingEndpoint(t)))
	w.apply()
	for range 20 {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://shop.example.org", strings.NewReader("body"))
		if resp, text := w.do(r); text != "here" {
			t.Fatalf("%s: %q, want \"here\"", resp.Status, text)
		}
	}
	s := w.state().Routes[0]
	if s.Errors != 0 || s.Endpoints[1].Total != 20 || s.Endpoints[0].Total+s.Endpoints[2].Total > 4 {
		t.Errorf("endpoints = %+v, want all 20 requests served by the working one", s.Endpoints)
	}
	if !strings.Contains(s.Endpoints[0].Trouble+s.Endpoints[2].Trouble, "connection refused") || s.Endpoints[1].Trouble != "" {
		t.Errorf("endpoints = %+v, want errors only for the refusing ones", s.Endpoints)
	}
}

// The backends accept each request and then close the connection.
func TestOnlyIdempotentRequestsAreRetriedAfterSend(t *testing.T) {
	w := newHarness(t)
	var heard atomic.Int32
	broken := func() route.Endpoint {
		return startBackend(t, func(w http.ResponseWriter, r *http.Request) {
			heard.Add(1)
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			c.Close()
		})
	}
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(broken(), broken(), broken()))
	w.apply()
	for method, want := range map[string]int32{http.MethodPost: 1, http.MethodGet: 3} {
		heard.Store(0)
		r, _ := http.NewRequestWithContext(t.Context(), method, "http://shop.example.org", nil)
		if resp, text := w.do(r); resp.StatusCode != http.StatusBadGateway || heard.Load() != want {
			t.Errorf("%s was sent %d times, want %d: %s %q", method, heard.Load(), want, resp.Status, text)
		}
	}
}

func TestRetryMiddlewareRepeatsAttempts(t *testing.T) {
	w := newHarness(t)
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(refusingEndpoint(t)), "again")
	w.config.Table.Middlewares["again"] = route.Middleware{Retry: &route.Retry{Attempts: 6, Interval: time.Millisecond}}
	w.apply()
	if resp, _ := w.get("http://shop.example.org"); resp.StatusCode != http.StatusBadGateway {
		t.Errorf("got %s, want 502", resp.Status)
	}
	if e := w.state().Routes[0].Endpoints[0]; e.Total != 6 || e.Errors != 6 {
		t.Errorf("endpoint = %+v, want 6 attempts and 6 errors", e)
	}
}

// The only backend stops, and restarts at the same address.
func TestRequestWaitsForRestartingBackend(t *testing.T) {
	w := newHarness(t)
	s := httptest.NewServer(respondWith("first"))
	at := s.Listener.Addr()
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(endpointOf(at)))
	w.apply()
	if _, text := w.get("http://shop.example.org"); text != "first" {
		t.Fatalf("got %q, want \"first\"", text)
	}
	s.Close()
	c, output := w.client("http", "h1"), make(chan string)
	go func() {
		resp, err := c.Post("http://shop.example.org", "text/plain", strings.NewReader("body"))
		if err != nil {
			output <- err.Error()
			return
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		output <- string(text)
	}()
	for w.state().Routes[0].Endpoints[0].Errors == 0 { // until the request has been refused
	}
	l, err := net.Listen("tcp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	s = httptest.NewUnstartedServer(respondWith("second"))
	s.Listener.Close()
	s.Listener = l
	s.Start()
	defer s.Close()
	if text := <-output; text != "second" {
		t.Errorf("got %q, want \"second\"", text)
	}
}

func TestBalancerPicksLessLoadedBackend(t *testing.T) {
	p := newBackendPool("shop")
	p.update(serviceOf(refusingEndpoint(t), refusingEndpoint(t)))
	l := p.current.Load()
	l.backends[0].open.Store(5)
	for range 100 {
		if l.pickBackend(nil) != l.backends[1] {
			t.Fatal("picked the busier backend")
		}
	}
	if l.pickBackend(l.backends[1:]) != l.backends[0] || l.pickBackend(l.backends) != nil {
		t.Error("picked a backend that was already tried")
	}
	l.backends[1].eject()
	if l.pickBackend(nil) != l.backends[0] {
		t.Error("picked an ejected backend")
	}
}

func TestBalancerFollowsWeightsWhenIdle(t *testing.T) {
	p, heavy, light := newBackendPool("shop"), refusingEndpoint(t), refusingEndpoint(t)
	heavy.Weight = 9
	p.update(serviceOf(heavy, light))
	got := 0
	for range 10_000 {
		if p.current.Load().pickBackend(nil).Endpoint == light {
			got++
		}
	}
	if got < 500 || got > 1500 {
		t.Errorf("the endpoint with a tenth of the weight had %d of 10000, want 500 to 1500", got)
	}
}

func TestStickySessionKeepsBackend(t *testing.T) {
	w := newHarness(t)
	w.config.Table.Services = map[string]route.Service{}
	var all []route.Endpoint
	for i := range 5 {
		all = append(all, startBackend(t, respondWith(fmt.Sprint(i))))
	}
	w.addRoute("shop", "Host(`shop.example.org`)", route.Service{Endpoints: all, Sticky: &route.Sticky{Cookie: "way", HTTPOnly: true, SameSite: "lax"}})
	w.apply()
	c := w.client("http", "h1")
	c.Jar, _ = cookiejar.New(nil)
	ask := func() string {
		resp, err := c.Get("http://shop.example.org")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return string(text)
	}
	first := ask()
	for range 10 {
		if got := ask(); got != first {
			t.Fatalf("backend = %s, want the same as before, %s", got, first)
		}
	}
	s := w.config.Table.Services["shop"] // remove the client's backend
	s.Endpoints = nil
	for i, e := range all {
		if fmt.Sprint(i) != first {
			s.Endpoints = append(s.Endpoints, e)
		}
	}
	w.config.Table.Services["shop"] = s
	w.apply()
	second := ask()
	for range 10 {
		if got := ask(); got != second || got == first {
			t.Fatalf("backend = %s, want the replacement %s", got, second)
		}
	}
}

func TestFirstRequestWakesScaledToZeroGroup(t *testing.T) {
	w := newHarness(t)
	group := route.Group{Namespace: "default", Job: "shop", Group: "web"}
	w.addRoute("shop", "Host(`shop.example.org`)", route.Service{Wakes: &group})
	w.addRoute("none", "Host(`none.example.org`)", route.Service{})
	w.apply()
	if resp, _ := w.get("http://none.example.org"); resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("service without backends or autoscaling: got %s, want 503", resp.Status)
	}
	c, output := w.client("http", "h1"), make(chan string)
	go func() {
		resp, err := c.Get("http://shop.example.org")
		if err != nil {
			output <- err.Error()
			return
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		output <- string(text)
	}()
	if n, err := w.Pending(t.Context()); err != nil || len(n.Groups) != 1 || n.Groups[0] != group {
		t.Fatalf("pending = %+v (%v), want the group", n, err)
	}
	w.config.Table.Services["shop"] = route.Service{Wakes: &group, Endpoints: []route.Endpoint{startBackend(t, respondWith("awake"))}}
	w.apply()
	if got := <-output; got != "awake" {
		t.Errorf("got %q, want \"awake\"", got)
	}
}

func TestWaitForBackendsTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, start := newBackendPool("shop"), time.Now()
		p.update(route.Service{Wakes: &route.Group{}})
		if l := p.waitForBackends(context.Background(), func(route.Group) {}); len(l.backends) != 0 || time.Since(start) != wakeTimeout {
			t.Errorf("waited %s, want %s", time.Since(start), wakeTimeout)
		}
		p = newBackendPool("shop")
		for _, s := range []route.Service{serviceOf(route.Endpoint{}), {}} {
			p.update(s)
		}
		for _, timeout := range []time.Duration{replacementTimeout, 0} {
			start = time.Now()
			if l := p.waitForBackends(context.Background(), nil); len(l.backends) != 0 || time.Since(start) != timeout {
				t.Errorf("after losing the last backend: waited %s, want %s", time.Since(start), timeout)
			}
		}
	})
}

// Each backend is removed from the configuration shortly before it stops, as the agent does.
func TestBackendsAreReplacedUnderLoad(t *testing.T) {
	w := newHarness(t)
	service := func() *httptest.Server { return httptest.NewServer(respondWith("here")) }
	now := []*httptest.Server{service(), service()}
	set := func() {
		var all []route.Endpoint
		for _, s := range now {
			all = append(all, endpointOf(s.Listener.Addr()))
		}
		w.config.Table.Services["shop"] = route.Service{Endpoints: all}
		w.apply()
	}
	w.addRoute("shop", "Host(`shop.example.org`)", route.Service{})
	set()
	c := w.client("http", "h1")
	var clients sync.WaitGroup
	var verified [8]atomic.Int64
	var bad atomic.Int64
	ctx, end := context.WithCancel(t.Context())
	for i := range verified {
		clients.Go(func() {
			for ctx.Err() == nil {
				method := []string{http.MethodGet, http.MethodPost}[i%2]
				r, _ := http.NewRequestWithContext(t.Context(), method, "http://shop.example.org", strings.NewReader("body"))
				resp, err := c.Do(r)
				if err != nil {
					bad.Add(1)
					t.Log(err)
					continue
				}
				text, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if err != nil || string(text) != "here" {
					bad.Add(1)
					t.Logf("got %s %q, want \"here\"", resp.Status, text)
					continue
				}
				verified[i].Add(1)
			}
		})
	}
	for range 10 {
		old := now[0]
		now = []*httptest.Server{now[1], service()}
		set()
		for i := range verified { // wait until earlier requests have finished
			for enough := verified[i].Load() + 2; verified[i].Load() < enough && bad.Load() == 0; {
				w.state()
			}
		}
		old.Close() // waits for in-flight requests
	}
	end()
	clients.Wait()
	for _, s := range now {
		s.Close()
	}
	if bad.Load() > 0 {
		t.Errorf("got %d requests failed, want none", bad.Load())
	}
}
