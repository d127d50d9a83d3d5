package web

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// testCA creates TLS connection states with certificates from one CA.
type testCA struct {
	t         testing.TB
	authority *pki.Authority
}

func newTestCA(t testing.TB) testCA {
	t.Helper()
	authority, err := pki.NewAuthority(cluster.ID{9})
	if err != nil {
		t.Fatal(err)
	}
	return testCA{t, authority}
}

func (test testCA) connState(id cluster.ID, role pki.Role) *tls.ConnectionState {
	test.t.Helper()
	_, public, err := pki.NewKey()
	if err != nil {
		test.t.Fatal(err)
	}
	text, err := test.authority.Issue(id, role, public, time.Now())
	if err != nil {
		test.t.Fatal(err)
	}
	leaf, err := pki.ParseCertificate(text)
	if err != nil {
		test.t.Fatal(err)
	}
	return &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}
}

// forwardHeaders are the internal headers that a caller sends.
type forwardHeaders struct{ forwarded, caller, user string }

// privileges are the kinds of routes that a caller may use.
type privileges struct {
	userRoutes bool
	membership bool
	self       cluster.ID // the node whose own routes are allowed
	server     bool       // server-only routes
}

func TestEveryRouteChecksCallerKind(t *testing.T) {
	client, server, other := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	p := newTestCA(t)
	clients, servers := p.connState(client, pki.RoleClient), p.connState(server, pki.RoleServer)
	everything := forwardHeaders{"1", other.String(), "1"}
	for _, c := range []struct {
		name    string
		tls     *tls.ConnectionState
		message forwardHeaders
		want    Caller
		may     privileges
	}{
		{"a user", nil, forwardHeaders{}, Caller{}, privileges{userRoutes: true, membership: true}},
		{"a user with forged headers", nil, everything, Caller{}, privileges{userRoutes: true, membership: true}},
		{"a user who claims to be a server", nil, forwardHeaders{"1", server.String(), ""}, Caller{}, privileges{userRoutes: true, membership: true}},
		{"a client", clients, forwardHeaders{}, Caller{Node: client}, privileges{self: client}},
		{"a client for a user", clients, forwardHeaders{user: "1"}, Caller{Via: client}, privileges{userRoutes: true}},
		{"a client that claims to forward", clients, forwardHeaders{forwarded: "1"}, Caller{Node: client}, privileges{self: client}},
		{"a client that claims to forward for another", clients, forwardHeaders{"1", other.String(), ""}, Caller{Node: client}, privileges{self: client}},
		{"a client that claims to forward for a server", clients, forwardHeaders{"1", server.String(), ""}, Caller{Node: client}, privileges{self: client}},
		{"a client for a user with forged headers", clients, everything, Caller{Via: client}, privileges{userRoutes: true}},
		{"a server", servers, forwardHeaders{}, Caller{Node: server, Server: true}, privileges{self: server, server: true}},
		{"a server that names another without forwarding", servers, forwardHeaders{caller: other.String()}, Caller{Node: server, Server: true}, privileges{self: server, server: true}},
		{"a server for itself via another", servers, forwardHeaders{"1", server.String(), ""}, Caller{Node: server, Server: true, By: server}, privileges{self: server, server: true}},
		{"a server for a client", servers, forwardHeaders{"1", client.String(), ""}, Caller{Node: client, By: server}, privileges{self: client}},
		{"a server for a user", servers, forwardHeaders{"1", "", "1"}, Caller{By: server}, privileges{userRoutes: true, membership: true}},
		{"an older server for a user", servers, forwardHeaders{"1", "", ""}, Caller{By: server}, privileges{userRoutes: true, membership: true}},
		{"a server for a user at a client", servers, forwardHeaders{"1", client.String(), "1"}, Caller{Via: client, By: server}, privileges{userRoutes: true}},
	} {
		for _, route := range api.Routes() {
			for _, arg := range []cluster.ID{client, server, other} {
				w := httptest.NewRequest("GET", route.URL(arg.String()), nil)
				w.TLS = c.tls
				for name, value := range map[string]string{headerForwarded: c.message.forwarded, headerCaller: c.message.caller, headerUser: c.message.user} {
					if value != "" {
						w.Header.Set(name, value)
					}
				}
				got := callerOf(w)
				if got != c.want {
					t.Fatalf("%s: %+v, want %+v", c.name, got, c.want)
				}
				want := c.may.userRoutes || c.may.server &&
					(route == api.AllocStats || route == api.IngressCount || route == api.VolumeDataWrite || route == api.FSLogs)
				switch route.Needs {
				case api.ActAsNode:
					want = c.may.self == arg
				case api.ActAsServer:
					want = c.may.server
				case api.Trust:
					want = c.may.membership
				}
				err := authorizeCallerKind(got, route, arg.String())
				if want != (err == nil) || err != nil && (cluster.CodeOf(err) != cluster.CodeForbidden || !strings.HasPrefix(err.Error(), "Permission denied: ")) {
					t.Errorf("%s, %s %s of %s: %v; want allowed = %v", c.name, route.Method, route.Path, arg, err, want)
				}
			}
		}
	}
}

// TestForwardingPreservesCaller checks that both servers see the same caller, whatever headers it
// sent.
func TestForwardingPreservesCaller(t *testing.T) {
	server := cluster.ID{2}
	connState := newTestCA(t).connState(server, pki.RoleServer)
	for _, c := range []Caller{{}, {Token: "secret"}, {Node: nodeID}, {Node: server, Server: true}, {Via: nodeID}, {Via: nodeID, Token: "secret"}} {
		r := httptest.NewRequest("GET", "/v1/jobs", nil)
		for _, name := range []string{headerForwarded, headerCaller, headerUser, "X-Cluster-Later"} {
			r.Header.Set(name, otherID.String())
		}
		if c.Token != "" {
			r.Header.Set("Authorization", "Bearer "+c.Token)
		}
		c.setForwardHeaders(r.Header)
		r.TLS = connState
		want := c
		want.By = server
		if got := callerOf(r); got != want || r.Header.Get("X-Cluster-Later") != "" {
			t.Errorf("%+v is forwarded as %+v, with %v; want %+v and no unknown header", c, got, r.Header, want)
		}
	}
}

func TestForgedInternalHeadersAreStripped(t *testing.T) {
	ask := func(ctx context.Context, method, path string) (*http.Request, error) {
		r := httptest.NewRequestWithContext(ctx, method, path, nil)
		for _, name := range []string{headerForwarded, headerCaller, headerUser, "X-Cluster-Later"} {
			r.Header.Set(name, otherID.String())
		}
		return PrepareForward(r)
	}
	out, err := ask(t.Context(), "PUT", api.JobsRegister.Path)
	if err != nil {
		t.Fatal(err)
	}
	if own := internalHeaders(out.Header); !slices.Equal(own, []string{headerUser + ": 1"}) || out.Header.Get(api.HeaderRequestID) == "" {
		t.Errorf("user request headers = %v, want only the user header and a request ID", out.Header)
	}
	out, err = ask(AsNode(t.Context(), nodeID), "GET", api.SelfKeyring.URL(nodeID.String()))
	if err != nil || len(internalHeaders(out.Header)) != 0 {
		t.Errorf("the agent's own request has %v, %v; want no internal headers", out.Header, err)
	}
	// The prefix also covers node-to-node paths that are not in the route table.
	if _, err = ask(t.Context(), "GET", api.SelfKeyring.URL(nodeID.String())); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("keyring read by a local user: %v, want CodeForbidden", err)
	}
	for _, route := range api.Routes() {
		own := route.Needs == api.ActAsNode || route.Needs == api.ActAsServer
		if own && route.Kind == api.OnNode { // only servers send these to nodes, and servers deny them if an agent forwards them
			if err := authorizeCallerKind(Caller{Via: nodeID}, route, ""); cluster.CodeOf(err) != cluster.CodeForbidden {
				t.Errorf("%s %s as a user: %v, want CodeForbidden", route.Method, route.Path, err)
			}
			continue
		}
		if own != strings.HasPrefix(route.Path, internalPathPrefix) {
			t.Errorf("%s needs %s, want the internal path prefix = %v", route.Path, route.Needs, own)
		}
	}
}

// TestPassphraseIsForwardedToLeader sends it from a client through a follower.
func TestPassphraseIsForwardedToLeader(t *testing.T) {
	r := httptest.NewRequest("GET", api.SnapshotSave.Path, nil)
	r.Header.Set(api.HeaderPassphrase, "d29yZHM=")
	out, err := PrepareForward(r)
	if err != nil {
		t.Fatal(err)
	}
	Caller{Via: nodeID}.setForwardHeaders(out.Header)
	if got := out.Header.Get(api.HeaderPassphrase); got != "d29yZHM=" {
		t.Errorf("forwarded passphrase = %q, want it unchanged", got)
	}
}

func internalHeaders(header http.Header) (own []string) {
	for name, values := range header {
		if strings.HasPrefix(name, internalHeaderPrefix) {
			own = append(own, fmt.Sprintf("%s: %s", name, strings.Join(values, ",")))
		}
	}
	return own
}

func TestTokenIsAcceptedInEitherHeader(t *testing.T) {
	r := httptest.NewRequest("GET", "/v1/jobs", nil)
	r.Header.Set("Authorization", "Bearer one")
	if got := callerOf(r).Token; got != "one" {
		t.Errorf("token %q, want \"one\"", got)
	}
	r.Header.Set(api.HeaderToken, "two")
	if got := callerOf(r).Token; got != "two" {
		t.Errorf("token %q, want \"two\"", got)
	}
}

// TestNodeCertificateGrantsNoUserRoutes calls a real server's RPC port with a client's certificate.
func TestNodeCertificateGrantsNoUserRoutes(t *testing.T) {
	t.Parallel()
	first := newTestCluster(t).bootstrap()
	who, err := join(t, first.token(api.JoinTokenRequest{Role: "client"}), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, dialer := first.asNode(who)
	transport := dialer.Transport()
	defer transport.CloseIdleConnections()
	ask := func(method, path, body string, headers forwardHeaders) (int, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+first.identity.ID().String()+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range map[string]string{headerForwarded: headers.forwarded, headerCaller: headers.caller, headerUser: headers.user} {
			if value != "" {
				r.Header.Set(name, value)
			}
		}
		response, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return response.StatusCode, string(text)
	}
	job := `{"Job": ` + jobText("web") + `}`
	for _, c := range []struct {
		method, path, body string
		message            forwardHeaders
		status             int
	}{
		{"PUT", "/v1/jobs", job, forwardHeaders{}, 403},
		{"GET", "/v1/jobs", "", forwardHeaders{}, 403},
		{"GET", "/v1/status/leader", "", forwardHeaders{}, 403},
		{"PUT", "/v1/jobs", job, forwardHeaders{forwarded: "1"}, 403},
		{"PUT", "/v1/jobs", job, forwardHeaders{"1", first.identity.ID().String(), ""}, 403},
		{"PUT", "/v1/node/" + first.identity.ID().String() + "/drain", "{}", forwardHeaders{}, 403},
		{"PUT", "/v1/jobs", job, forwardHeaders{user: "1"}, 200},
		{"GET", "/v1/jobs", "", forwardHeaders{user: "1"}, 200},
		{"PUT", api.JoinTokenMake.Path, `{"Role": "server"}`, forwardHeaders{}, 403},
		{"PUT", api.JoinTokenMake.Path, `{"Role": "server"}`, forwardHeaders{user: "1"}, 403},
		{"PUT", api.JoinTokenMake.Path, `{"Role": "server"}`, forwardHeaders{"1", "", "1"}, 403},
		{"GET", api.SelfKeyring.URL(who.ID().String()), "", forwardHeaders{}, 200},
		{"GET", api.SelfKeyring.URL(who.ID().String()), "", forwardHeaders{user: "1"}, 403},
		{"GET", api.SelfKeyring.URL(first.identity.ID().String()), "", forwardHeaders{"1", first.identity.ID().String(), ""}, 403},
	} {
		if status, text := ask(c.method, c.path, c.body, c.message); status != c.status || status == 403 && !strings.HasPrefix(text, "Permission denied: ") {
			t.Errorf("%s %s, %+v: %d %s; want %d", c.method, c.path, c.message, status, text, c.status)
		}
	}
	if log := first.log.String(); strings.Count(log, "denied a request from a node") != 1 || !strings.Contains(log, "node="+who.ID().String()) {
		t.Errorf("the denial was logged %d times, want once with the node ID", strings.Count(log, "denied a request from a node"))
	}
}
