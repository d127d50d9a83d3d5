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

// nowhere is an address that refuses connections.
func nowhere(t *testing.T) route.Endpoint {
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

func TestAnEndpointThatRefusesRestsAndNobodyNotices(t *testing.T) {
	w := newWorld(t)
	w.route("shop", "Host(`shop.example.org`)", one(nowhere(t), instance(t, says("here")), nowhere(t)))
	w.serves()
	for range 20 {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://shop.example.org", strings.NewReader("body"))
		if answer, text := w.do(r); text != "here" {
			t.Fatalf("%s: %q", answer.Status, text)
		}
	}
	s := w.state().Routes[0]
	if s.Errors != 0 || s.Endpoints[1].Total != 20 || s.Endpoints[0].Total+s.Endpoints[2].Total > 4 {
		t.Errorf("the endpoints had %+v", s.Endpoints)
	}
	if !strings.Contains(s.Endpoints[0].Trouble+s.Endpoints[2].Trouble, "connection refused") || s.Endpoints[1].Trouble != "" {
		t.Errorf("their troubles are %+v", s.Endpoints)
	}
}

// TestWhatMayHaveArrivedIsSentAgainOnlyIfThatDoesNoHarm has services that take requests and break off.
func TestWhatMayHaveArrivedIsSentAgainOnlyIfThatDoesNoHarm(t *testing.T) {
	w := newWorld(t)
	var heard atomic.Int32
	broken := func() route.Endpoint {
		return instance(t, func(w http.ResponseWriter, r *http.Request) {
			heard.Add(1)
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			c.Close()
		})
	}
	w.route("shop", "Host(`shop.example.org`)", one(broken(), broken(), broken()))
	w.serves()
	for method, want := range map[string]int32{http.MethodPost: 1, http.MethodGet: 3} {
		heard.Store(0)
		r, _ := http.NewRequestWithContext(t.Context(), method, "http://shop.example.org", nil)
		if answer, text := w.do(r); answer.StatusCode != http.StatusBadGateway || heard.Load() != want {
			t.Errorf("%s was sent %d times, not %d: %s %q", method, heard.Load(), want, answer.Status, text)
		}
	}
}

func TestAMiddlewareHasEndpointsTriedAgain(t *testing.T) {
	w := newWorld(t)
	w.route("shop", "Host(`shop.example.org`)", one(nowhere(t)), "again")
	w.feed.Table.Middlewares["again"] = route.Middleware{Retry: &route.Retry{Attempts: 6, Interval: time.Millisecond}}
	w.serves()
	if answer, _ := w.get("http://shop.example.org"); answer.StatusCode != http.StatusBadGateway {
		t.Errorf("%s", answer.Status)
	}
	if e := w.state().Routes[0].Endpoints[0]; e.Total != 6 || e.Errors != 6 {
		t.Errorf("the endpoint had %+v", e)
	}
}

// TestAServiceThatStartsAgainIsWaitedFor has its only instance end, and come back at the same address.
func TestAServiceThatStartsAgainIsWaitedFor(t *testing.T) {
	w := newWorld(t)
	s := httptest.NewServer(says("first"))
	at := s.Listener.Addr()
	w.route("shop", "Host(`shop.example.org`)", one(endpointOf(at)))
	w.serves()
	if _, text := w.get("http://shop.example.org"); text != "first" {
		t.Fatalf("%q", text)
	}
	s.Close()
	c, said := w.client("http", "h1"), make(chan string)
	go func() {
		answer, err := c.Post("http://shop.example.org", "text/plain", strings.NewReader("body"))
		if err != nil {
			said <- err.Error()
			return
		}
		defer answer.Body.Close()
		text, _ := io.ReadAll(answer.Body)
		said <- string(text)
	}()
	for w.state().Routes[0].Endpoints[0].Errors == 0 { // it was refused
	}
	l, err := net.Listen("tcp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	s = httptest.NewUnstartedServer(says("second"))
	s.Listener.Close()
	s.Listener = l
	s.Start()
	defer s.Close()
	if text := <-said; text != "second" {
		t.Errorf("%q", text)
	}
}

func TestTheLessBusyOfTwoIsChosen(t *testing.T) {
	p := newPool("shop")
	p.set(one(nowhere(t), nowhere(t)))
	l := p.now.Load()
	l.endpoints[0].open.Store(5)
	for range 100 {
		if l.choose(nil) != l.endpoints[1] {
			t.Fatal("the busier one was chosen")
		}
	}
	if l.choose(l.endpoints[1:]) != l.endpoints[0] || l.choose(l.endpoints) != nil {
		t.Error("what was tried is chosen again")
	}
	l.endpoints[1].rest()
	if l.choose(nil) != l.endpoints[0] {
		t.Error("a resting one is chosen")
	}
}

func TestWeightsAreSharesWhileNobodyIsBusy(t *testing.T) {
	p, heavy, light := newPool("shop"), nowhere(t), nowhere(t)
	heavy.Weight = 9
	p.set(one(heavy, light))
	got := 0
	for range 10_000 {
		if p.now.Load().choose(nil).Endpoint == light {
			got++
		}
	}
	if got < 500 || got > 1500 {
		t.Errorf("the endpoint with a tenth of the weight had %d of 10000", got)
	}
}

func TestAClientStaysWithItsEndpoint(t *testing.T) {
	w := newWorld(t)
	w.feed.Table.Services = map[string]route.Service{}
	var all []route.Endpoint
	for i := range 5 {
		all = append(all, instance(t, says(fmt.Sprint(i))))
	}
	w.route("shop", "Host(`shop.example.org`)", route.Service{Endpoints: all, Sticky: &route.Sticky{Cookie: "way", HTTPOnly: true, SameSite: "lax"}})
	w.serves()
	c := w.client("http", "h1")
	c.Jar, _ = cookiejar.New(nil)
	ask := func() string {
		answer, err := c.Get("http://shop.example.org")
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		text, _ := io.ReadAll(answer.Body)
		return string(text)
	}
	first := ask()
	for range 10 {
		if got := ask(); got != first {
			t.Fatalf("%s after %s", got, first)
		}
	}
	s := w.feed.Table.Services["shop"] // its endpoint goes
	s.Endpoints = nil
	for i, e := range all {
		if fmt.Sprint(i) != first {
			s.Endpoints = append(s.Endpoints, e)
		}
	}
	w.feed.Table.Services["shop"] = s
	w.serves()
	second := ask()
	for range 10 {
		if got := ask(); got != second || got == first {
			t.Fatalf("%s after %s", got, second)
		}
	}
}

func TestAFirstRequestWakesItsGroupAndWaits(t *testing.T) {
	w := newWorld(t)
	group := route.Group{Namespace: "default", Job: "shop", Group: "web"}
	w.route("shop", "Host(`shop.example.org`)", route.Service{Wakes: &group})
	w.route("none", "Host(`none.example.org`)", route.Service{})
	w.serves()
	if answer, _ := w.get("http://none.example.org"); answer.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a service that nobody can wake answers %s", answer.Status)
	}
	c, said := w.client("http", "h1"), make(chan string)
	go func() {
		answer, err := c.Get("http://shop.example.org")
		if err != nil {
			said <- err.Error()
			return
		}
		defer answer.Body.Close()
		text, _ := io.ReadAll(answer.Body)
		said <- string(text)
	}()
	if n, err := w.Needs(t.Context()); err != nil || len(n.Groups) != 1 || n.Groups[0] != group {
		t.Fatalf("the agent hears of %+v (%v)", n, err)
	}
	w.feed.Table.Services["shop"] = route.Service{Wakes: &group, Endpoints: []route.Endpoint{instance(t, says("awake"))}}
	w.serves()
	if got := <-said; got != "awake" {
		t.Errorf("%q", got)
	}
}

func TestNobodyWaitsForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := newPool("shop"), time.Now()
		p.set(route.Service{Wakes: &route.Group{}})
		if l := p.wait(context.Background(), func(route.Group) {}); len(l.endpoints) != 0 || time.Since(began) != wakePatience {
			t.Errorf("after %s", time.Since(began))
		}
		p = newPool("shop")
		for _, s := range []route.Service{one(route.Endpoint{}), {}} {
			p.set(s)
		}
		for _, patience := range []time.Duration{lossPatience, 0} {
			began = time.Now()
			if l := p.wait(context.Background(), nil); len(l.endpoints) != 0 || time.Since(began) != patience {
				t.Errorf("where the last instance is lost, after %s", time.Since(began))
			}
		}
	})
}

// TestEndpointsAreReplacedUnderLoad takes each out a moment before it ends, as agents do.
func TestEndpointsAreReplacedUnderLoad(t *testing.T) {
	w := newWorld(t)
	service := func() *httptest.Server { return httptest.NewServer(says("here")) }
	now := []*httptest.Server{service(), service()}
	set := func() {
		var all []route.Endpoint
		for _, s := range now {
			all = append(all, endpointOf(s.Listener.Addr()))
		}
		w.feed.Table.Services["shop"] = route.Service{Endpoints: all}
		w.serves()
	}
	w.route("shop", "Host(`shop.example.org`)", route.Service{})
	set()
	c := w.client("http", "h1")
	var clients sync.WaitGroup
	var good [8]atomic.Int64
	var bad atomic.Int64
	ctx, end := context.WithCancel(t.Context())
	for i := range good {
		clients.Go(func() {
			for ctx.Err() == nil {
				method := []string{http.MethodGet, http.MethodPost}[i%2]
				r, _ := http.NewRequestWithContext(t.Context(), method, "http://shop.example.org", strings.NewReader("body"))
				answer, err := c.Do(r)
				if err != nil {
					bad.Add(1)
					t.Log(err)
					continue
				}
				text, err := io.ReadAll(answer.Body)
				answer.Body.Close()
				if err != nil || string(text) != "here" {
					bad.Add(1)
					t.Logf("%s %q", answer.Status, text)
					continue
				}
				good[i].Add(1)
			}
		})
	}
	for range 10 {
		old := now[0]
		now = []*httptest.Server{now[1], service()}
		set()
		for i := range good { // what had begun before is over then
			for enough := good[i].Load() + 2; good[i].Load() < enough && bad.Load() == 0; {
				w.state()
			}
		}
		old.Close() // which waits for its requests
	}
	end()
	clients.Wait()
	for _, s := range now {
		s.Close()
	}
	if bad.Load() > 0 {
		t.Errorf("%d requests failed", bad.Load())
	}
}
