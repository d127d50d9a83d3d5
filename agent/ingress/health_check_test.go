package ingress

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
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
