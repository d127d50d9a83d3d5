package logincmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

// An exact name takes precedence over an ID prefix.
func TestUIResolvesPage(t *testing.T) {
	const c, box = "11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/nodes":
			fmt.Fprintf(w, `[{"ID":%q,"Name":"c"},{"ID":%q,"Name":"box-2"}]`, c, box)
		case r.URL.Path == "/v1/jobs" && r.URL.Query().Get("prefix") != "box-2":
			fmt.Fprint(w, `[{"ID":"ctr","Namespace":"default"}]`)
		default:
			fmt.Fprint(w, `[]`)
		}
	}))
	defer server.Close()
	s := clitest.NewSession(t, UI)
	s.Env["CLUSTER_ADDR"] = server.URL
	for input, want := range map[string]string{"c": "/ui/clients/" + c, "box-2": "/ui/clients/" + box, "ct": "/ui/jobs/ctr@default", "ctr": "/ui/jobs/ctr@default"} {
		if got, status := s.Run("ui", "-no-open", input); got != server.URL+want+"\n" || status != 0 {
			t.Errorf("%s: %d %s, want 0 and %s", input, status, got, server.URL+want)
		}
	}
}
