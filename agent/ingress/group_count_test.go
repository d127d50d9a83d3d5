package ingress

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster/route"
)

// Only requests that reach a group's services count, not those that the proxy answers itself.
func TestRequestsAreCountedByGroup(t *testing.T) {
	w := newHarness(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	slow := serviceOf(startBackend(t, func(http.ResponseWriter, *http.Request) { entered <- struct{}{}; <-leave }))
	quick := serviceOf(startBackend(t, respondWith("hello")))
	for _, s := range []*route.Service{&slow, &quick} {
		s.Origin, s.Group = route.Origin{Namespace: "default", Job: "shop"}, "web"
	}
	w.config.Table.Middlewares["away"] = route.Middleware{RedirectScheme: &route.RedirectScheme{Scheme: "https"}}
	w.addRoute("slow", "Host(`slow.example.org`)", slow)
	w.addRoute("quick", "Host(`quick.example.org`)", quick)
	w.addRoute("away", "Host(`away.example.org`)", quick, "away")
	w.apply()
	for _, host := range []string{"quick", "quick", "away"} {
		w.get("http://" + host + ".example.org")
	}
	done := make(chan struct{})
	go func() { defer close(done); w.get("http://slow.example.org") }()
	<-entered
	count := func() string {
		c, err := w.Count(t.Context())
		if err != nil || c.Age <= 0 || c.Heir {
			t.Errorf("%+v: %v, want the counts of a first process", c, err)
		}
		return fmt.Sprint(c.Groups)
	}
	if got := count(); got != "[{default shop web 3 1}]" {
		t.Errorf("with a request in flight: %s, want 3 total and 1 open", got)
	}
	close(leave)
	<-done
	if got := count(); got != "[{default shop web 3 0}]" {
		t.Errorf("after all responses: %s, want 3 total and none open", got)
	}
}

// The counters are read while requests start and finish, so they can disagree.
func TestCompletedRequestsWithInconsistentCounters(t *testing.T) {
	for _, c := range []struct {
		r    Requests
		want uint64
	}{
		{Requests{}, 0},
		{Requests{Total: 5, Open: 2}, 3},
		{Requests{Total: 5, Open: -1}, 5},
		{Requests{Total: 1, Open: 3}, 0},
		{Requests{Total: 5, Open: 1, Within: []uint64{2, 6}}, 6},
	} {
		if got := completedRequests(c.r); got != c.want {
			t.Errorf("%+v: %d have ended, want %d", c.r, got, c.want)
		}
	}
}
