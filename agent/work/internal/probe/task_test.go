package probe

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestTaskProbeFollowsOnlyLocalRedirects(t *testing.T) {
	handler := http.NewServeMux()
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	defer plain.Close()
	defer secure.Close()
	handler.HandleFunc("/probe", func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.UserAgent(), "kube-probe/") || r.Header.Get("Accept") != "text/plain" {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	for path, to := range map[string]string{"/local": "/missing", "/loop": "/loop", "/tls": secure.URL + "/probe",
		"/away": strings.Replace(plain.URL, "127.0.0.1", "localhost", 1) + "/missing"} {
		handler.Handle(path, http.RedirectHandler(to, http.StatusFound))
	}
	for _, c := range []struct {
		protocol, path, want string
		code                 int
	}{
		{"", "/probe", cluster.CheckSuccess, 200},
		{"https", "/probe", cluster.CheckSuccess, 200},
		{"", "/tls", cluster.CheckSuccess, 200},
		{"", "/local", cluster.CheckFailure, 404},
		{"", "/away", cluster.CheckSuccess, 302},
		{"", "/loop", cluster.CheckFailure, 0},
	} {
		server := plain
		if c.protocol == "https" {
			server = secure
		}
		check := cluster.Check{Type: cluster.CheckHTTP, Protocol: c.protocol, Path: c.path, Header: map[string][]string{"accept": {"text/plain"}}}
		if status, code, output := RunForTask(t.Context(), check, server.Listener.Addr().String()); status != c.want || code != c.code {
			t.Errorf("%s %s: got %s, %d, %q; want %s, %d", c.protocol, c.path, status, code, output, c.want, c.code)
		}
	}
}
