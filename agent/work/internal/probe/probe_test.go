package probe

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestProbes(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host == "wrong" || r.Header.Get("X-Key") == "wrong" || r.URL.Path != "/health" {
			http.Error(w, "not well", http.StatusServiceUnavailable)
			return
		}
		if r.URL.RawQuery == "early" {
			w.WriteHeader(http.StatusEarlyHints)
			w.WriteHeader(http.StatusAccepted)
			io.WriteString(w, "early")
			return
		}
		if r.URL.RawQuery == "elsewhere" {
			http.Redirect(w, r, "/other", http.StatusFound)
			return
		}
		if r.URL.RawQuery == "long" {
			w.WriteHeader(http.StatusAccepted)
			io.WriteString(w, strings.Repeat("x", 1<<20))
			return
		}
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusAccepted)
			io.Copy(w, r.Body)
		}
	}))
	defer web.Close()
	address := web.Listener.Addr().String()
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	defer secure.Close()
	closed := httptest.NewServer(nil)
	closed.Close()
	for _, c := range []struct {
		name    string
		check   cluster.Check
		address string
		status  string
		code    int
		output  string // a prefix
	}{
		{"http", cluster.Check{Type: "http", Path: "/health"}, address, cluster.CheckSuccess, 200, "nomad: http ok"},
		{"relative path", cluster.Check{Type: "http", Path: "health"}, address, cluster.CheckSuccess, 200, "nomad: http ok"},
		{"unwell", cluster.Check{Type: "http", Path: "/other"}, address, cluster.CheckFailure, 503, "not well"},
		{"informational response", cluster.Check{Type: "http", Path: "/health?early"}, address, cluster.CheckSuccess, 202, "early"},
		{"elsewhere", cluster.Check{Type: "http", Path: "/health?elsewhere"}, address, cluster.CheckFailure, 503, "not well"},
		{"long response", cluster.Check{Type: "http", Path: "/health?long"}, address, cluster.CheckSuccess, 202, strings.Repeat("x", MaxOutput)},
		{"body", cluster.Check{Type: "http", Path: "/health", Method: "POST", Body: "text"}, address, cluster.CheckSuccess, 202, "text"},
		{"header", cluster.Check{Type: "http", Path: "/health", Header: map[string][]string{"x-key": {"wrong"}}}, address, cluster.CheckFailure, 503, "not well"},
		{"host", cluster.Check{Type: "http", Path: "/health", Header: map[string][]string{"Host": {"wrong"}}}, address, cluster.CheckFailure, 503, "not well"},
		{"connection refused", cluster.Check{Type: "http", Path: "/health"}, closed.Listener.Addr().String(), cluster.CheckFailure, 0, "nomad: "},
		{"tls unknown", cluster.Check{Type: "http", Protocol: "https"}, secure.Listener.Addr().String(), cluster.CheckFailure, 0, "nomad: "},
		{"tls not verified", cluster.Check{Type: "http", Protocol: "https", TLSSkipVerify: true}, secure.Listener.Addr().String(), cluster.CheckFailure, 404, "404"},
		{"tcp", cluster.Check{Type: "tcp"}, address, cluster.CheckSuccess, 0, "nomad: tcp ok"},
		{"tcp, connection refused", cluster.Check{Type: "tcp"}, closed.Listener.Addr().String(), cluster.CheckFailure, 0, "nomad: "},
		{"unknown", cluster.Check{Type: "script"}, address, cluster.CheckFailure, 0, "nomad: unsupported check type"},
	} {
		status, code, output := Run(t.Context(), c.check, c.address)
		if status != c.status || code != c.code || !strings.HasPrefix(output, c.output) {
			t.Errorf("%s: %s, %d, %q; want %s, %d, %q", c.name, status, code, output, c.status, c.code, c.output)
		}
	}
}

// A probe gives up at its timeout.
func TestProbeTimeout(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer web.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	status, _, output := Run(ctx, cluster.Check{Type: "http", Path: "/"}, web.Listener.Addr().String())
	if status != cluster.CheckFailure || !strings.HasSuffix(output, context.DeadlineExceeded.Error()) {
		t.Errorf("got %s, %s; want a timeout failure", status, output)
	}
}
