package web

import (
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// TestClientAgentDelegatesAuthorization covers current, first-release and unreachable servers.
func TestClientAgentDelegatesAuthorization(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"reader": `agent { policy = "read" }`})
	judge := func(rw http.ResponseWriter, r *http.Request) error {
		caller := callerOf(r)
		caller.Via = nodeID
		response := w.doVia(nodeID, caller.Visitor, caller.Token, r.URL.Path)
		maps.Copy(rw.Header(), response.Header())
		rw.WriteHeader(response.Code)
		_, err := rw.Write(response.Body.Bytes())
		return err
	}
	older := func(rw http.ResponseWriter, _ *http.Request) error {
		rw.WriteHeader(http.StatusNotImplemented)
		_, err := io.WriteString(rw, "operator routes: this version does not have it yet")
		return err
	}
	gone := func(http.ResponseWriter, *http.Request) error { return errors.New("no server of the cluster answers") }
	local := newUnlistenedAPI(t).handler.(*apiHandler).Config
	local.Logger = slog.New(slog.DiscardHandler)
	local.Leave = nil
	for _, c := range []struct {
		what   string
		ask    ForwardFunc
		who    HostIdentity
		token  string
		method string
		route  api.Route
		status int
	}{
		{"", judge, root, "", "GET", api.AgentSelf, 200},
		{"", judge, root, "", "GET", api.MetricsRead, 200},
		{"", judge, root, "wrong", "GET", api.MetricsRead, 403},
		{"", judge, bob, "", "GET", api.AgentSelf, 403},
		{"", judge, bob, "", "GET", api.MetricsRead, 403},
		{"", judge, bob, "", "GET", api.AgentHealth, 200},
		{"", judge, bob, "reader", "GET", api.MetricsRead, 200},
		{"", judge, bob, "reader", "PUT", api.AgentLeave, 403},
		{"", judge, HostIdentity{Standing: Remote}, "reader", "GET", api.MetricsRead, 200},
		{"", judge, HostIdentity{Standing: Remote}, "wrong", "GET", api.MetricsRead, 403},
		{"older", older, bob, "", "GET", api.AgentSelf, 200},
		{"older", older, HostIdentity{Standing: Remote}, "", "GET", api.AgentSelf, 500},
		{"gone", gone, root, "", "GET", api.AgentSelf, 200},
		{"gone", gone, root, "any", "GET", api.AgentSelf, 200},
		{"gone", gone, bob, "", "GET", api.AgentSelf, 500},
		{"gone", gone, bob, "", "GET", api.AgentHealth, 200},
		{"gone", gone, HostIdentity{Standing: Remote}, "any", "GET", api.MetricsRead, 500},
	} {
		r := httptest.NewRequestWithContext(WithHostIdentity(t.Context(), func() HostIdentity { return c.who }), c.method, c.route.Path+"?type=server", nil)
		r.Header.Set(api.HeaderToken, c.token)
		got := httptest.NewRecorder()
		DelegatedAuth(NewHandler(local), c.ask).ServeHTTP(got, r)
		if got.Code != c.status {
			t.Errorf("%s servers, %s %s as %s with token %q: %d %s; want %d", c.what, c.method, c.route.Path, c.who, c.token, got.Code, got.Body, c.status)
		}
	}
}
