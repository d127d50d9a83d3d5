package ingress

import (
	"fmt"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// One of two backends fails its health check and later recovers.
func TestUnhealthyBackendIsSkipped(t *testing.T) {
	w := newHarness(t)
	var unhealthy atomic.Bool
	unhealthy.Store(true)
	flaky := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" && (r.Host != "check.example.org" || r.Header.Get("X-Check") != "1" || unhealthy.Load()) {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, "sick")
	})
	s := serviceOf(startBackend(t, respondWith("well")), flaky)
	s.Health = &route.Health{Path: "/health", Hostname: "check.example.org", Headers: map[string]string{"X-Check": "1"}, Interval: healthCheckTick, Timeout: 10 * time.Second}
	w.addRoute("shop", "Host(`shop.example.org`)", s)
	w.apply()
	until := func(ejected bool) {
		deadline := time.After(time.Minute)
		for w.state().Routes[0].Endpoints[1].Resting != ejected {
			select {
			case <-time.After(10 * time.Millisecond):
			case <-deadline:
				t.Fatalf("timed out waiting for Resting to become %v", ejected)
			}
		}
	}
	until(true)
	for range 20 {
		if _, text := w.get("http://shop.example.org/"); text != "well" {
			t.Fatalf("got %q, want a response from the healthy backend", text)
		}
	}
	unhealthy.Store(false)
	until(false)
	for text := ""; text != "sick"; {
		_, text = w.get("http://shop.example.org/")
	}
}

func TestHealthCheckStartsInAnIdleProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := newProcess(Config{})
		if err != nil {
			t.Fatal(err)
		}
		go p.runHealthChecks(t.Context())
		time.Sleep(time.Minute)
		s := serviceOf(route.Endpoint{Address: netip.MustParseAddrPort("127.0.0.1:1")})
		s.Health = &route.Health{Scheme: "none", Interval: time.Second, Timeout: time.Second} // it fails without a connection
		p.applyConfig(RoutingConfig{Table: route.Table{Services: map[string]route.Service{"shop": s}}})
		time.Sleep(2 * healthCheckTick)
		if synctest.Wait(); !p.pools["shop"].current.Load().backends[0].unhealthy.Load() {
			t.Error("the backend was not checked")
		}
	})
}
