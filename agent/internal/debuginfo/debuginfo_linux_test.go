package debuginfo

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func get(path string) *httptest.ResponseRecorder {
	mux, got := http.NewServeMux(), httptest.NewRecorder()
	Register(mux, cluster.ID{1})
	mux.ServeHTTP(got, httptest.NewRequest("GET", path, nil))
	return got
}

func TestHostDataHidesEnvironmentValues(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://user:hunter2@proxy")
	t.Setenv("TZ", "Europe/Oslo")
	body := get("/v1/client/host").Body.String()
	if strings.Contains(body, "hunter2") || !strings.Contains(body, `"HTTPS_PROXY"`) || !strings.Contains(body, `"TZ":"Europe/Oslo"`) {
		t.Errorf("got %s, want HTTPS_PROXY without its value, and TZ with its value", body)
	}
}

func TestProfileRequests(t *testing.T) {
	for path, want := range map[string]struct {
		status int
		text   string
	}{
		"goroutine?debug=1":    {200, "TestProfileRequests"},
		"nothing":              {404, "use profile, trace, heap"},
		"profile?seconds=9999": {400, "from 1 to 600"},
		"trace?seconds=soon":   {400, "from 1 to 600"},
	} {
		if got := get("/v1/client/pprof/" + path); got.Code != want.status || !strings.Contains(got.Body.String(), want.text) {
			t.Errorf("%s: got %d: %.200s, want %d %q", path, got.Code, got.Body, want.status, want.text)
		}
	}
}
