package web

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// serveAll serves the same request repeatedly, without a network.
func serveAll(b *testing.B, h http.Handler, method, target string, body []byte) {
	b.Helper()
	b.ReportAllocs()
	for b.Loop() {
		r := httptest.NewRequest(method, target, bytes.NewReader(body))
		recorder := httptest.NewRecorder()
		h.ServeHTTP(recorder, r)
		if recorder.Code != http.StatusOK {
			b.Fatal(recorder.Code, recorder.Body)
		}
	}
}

// BenchmarkAPI measures the API's overhead over the state, without Raft or sockets.
func BenchmarkAPI(b *testing.B) {
	w := newTestAPI(b)
	var jobs []string
	for i := range 1000 {
		jobs = append(jobs, "job-"+strconv.Itoa(i))
	}
	alloc := w.populate(jobs...)[0]
	b.Run("register", func(b *testing.B) { serveAll(b, w.handler, "PUT", "/v1/jobs", []byte(`{"Job": `+jobText("web")+`}`)) })
	b.Run("read allocation", func(b *testing.B) { serveAll(b, w.handler, "GET", "/v1/allocation/"+alloc.ID.String(), nil) })
	b.Run("list 1000 allocations", func(b *testing.B) { serveAll(b, w.handler, "GET", "/v1/allocations", nil) })
	b.Run("filter 1000 allocations", func(b *testing.B) {
		serveAll(b, w.handler, "GET", "/v1/allocations?filter=JobID+%3D%3D+%22job-7%22", nil)
	})
	b.Run("list 1000 jobs", func(b *testing.B) { serveAll(b, w.handler, "GET", "/v1/jobs", nil) })
}

// BenchmarkAuthorization compares a request without authentication to one with a token.
func BenchmarkAuthorization(b *testing.B) {
	w := newTestAPI(b)
	target := "/v1/allocation/" + w.populate("web")[0].ID.String()
	showing := func(token string) http.HandlerFunc {
		return func(out http.ResponseWriter, r *http.Request) {
			r.Header.Set(api.HeaderToken, token)
			w.handler.ServeHTTP(out, r)
		}
	}
	b.Run("open", func(b *testing.B) { serveAll(b, showing(""), "GET", target, nil) })
	w.requireAuth(map[string]string{"reader": `namespace "default" { policy = "read" }`})
	b.Run("token", func(b *testing.B) { serveAll(b, showing("reader"), "GET", target, nil) })
}
