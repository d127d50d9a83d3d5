package web

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// newACLTestAPI returns a testAPI that requires authentication. rules maps token secrets to
// policies.
func newACLTestAPI(t testing.TB, rules map[string]string) *testAPI {
	t.Helper()
	return newTestAPI(t).requireAuth(rules)
}

// requireAuth turns on authentication and creates the tokens of newACLTestAPI.
func (a *testAPI) requireAuth(rules map[string]string) *testAPI {
	t := a.t
	t.Helper()
	swap, err := acl.SetEnforced(a.Snapshot(), true, 1)
	if err != nil {
		t.Fatal(err)
	}
	swaps := []state.MetaSwap{swap}
	for secret, text := range rules {
		policy, err := acl.PutPolicy(a.Snapshot(), &cluster.ACLPolicy{Name: secret, Rules: text})
		if err != nil {
			t.Fatal(err)
		}
		token, err := acl.PutToken(a.Snapshot(), acl.TokenRecord{ACLToken: cluster.ACLToken{AccessorID: "of-" + secret, Type: cluster.ACLTokenClient, Policies: []string{secret}}}, secret)
		if err != nil {
			t.Fatal(err)
		}
		swaps = append(append(swaps, policy), token...)
	}
	a.apply(&state.SwapMeta{At: 1, Swaps: swaps})
	return a
}

// doAs sends a request with a host identity and a token.
func (a *testAPI) doAs(who HostIdentity, token, method, path, body string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(WithHostIdentity(a.t.Context(), func() HostIdentity { return who }), method, path, strings.NewReader(body))
	r.Header.Set(api.HeaderToken, token)
	got := httptest.NewRecorder()
	a.handler.ServeHTTP(got, r)
	return got
}

// doVia sends a GET request as if a client agent had forwarded it.
func (a *testAPI) doVia(node cluster.ID, who HostIdentity, token, path string) *httptest.ResponseRecorder {
	ctx := context.WithValue(a.t.Context(), callerKey{}, Caller{Via: node, Visitor: who, Token: token})
	got := httptest.NewRecorder()
	a.handler.ServeHTTP(got, httptest.NewRequestWithContext(ctx, "GET", path, nil))
	return got
}

func TestEveryRouteRequiresItsCapability(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"reader": `namespace "*" { policy = "read" }`})
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	for _, route := range api.Routes() {
		if route.Needs == "" {
			t.Errorf("%s %s declares no required capability", route.Method, route.Path)
		}
		if route.Needs == api.ActAsNode || route.Needs == api.ActAsServer {
			continue // see TestEveryRouteChecksCallerKind
		}
		if route == api.EventsStream {
			continue // see TestEventStreamIsACLFiltered
		}
		if route.Later != "" {
			continue // the response is the same for every caller
		}
		method := strings.Replace(route.Method, api.Any, "GET", 1)
		for _, c := range []struct {
			who   HostIdentity
			token string
			may   bool
		}{
			{HostIdentity{Standing: User, Name: "bob"}, "", false},
			{HostIdentity{Standing: Remote}, "", false},
			{HostIdentity{}, "", false},
			{HostIdentity{Standing: Operator, Name: "root"}, "", true},
			{HostIdentity{Standing: Operator, Name: "root"}, "wrong", false},
			{HostIdentity{Standing: Remote}, "reader", acl.Everything().May(route.Needs, acl.Resource{}) && mayRead(t, route.Needs)},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			r := httptest.NewRequestWithContext(WithHostIdentity(ctx, func() HostIdentity { return c.who }), method, route.URL("some", "other"), strings.NewReader("{"))
			r.Header.Set(api.HeaderToken, c.token)
			got := httptest.NewRecorder()
			w.handler.ServeHTTP(got, r)
			cancel()
			may := c.may || route.Needs == api.NeedsNothing && (c.token != "wrong" || ignoresToken(route))
			if refused := got.Code == http.StatusForbidden; refused == may {
				t.Errorf("%s %s (%s) as %+v with token %q: %d %s, want allowed = %v", method, route.Path, route.Needs, c.who, c.token, got.Code, got.Body, may)
			}
		}
	}
}

func mayRead(t *testing.T, c api.Capability) bool {
	p, err := acl.Parse(`namespace "*" { policy = "read" }`)
	if err != nil {
		t.Fatal(err)
	}
	authorizer, err := acl.Of(p)
	if err != nil {
		t.Fatal(err)
	}
	return authorizer.May(c, acl.Resource{Namespace: cluster.DefaultNamespace, Job: "some"})
}

func TestNoRouteLeaksUnauthorizedJobs(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{
		"one":     `{"namespace": {"default": {"job": {"web": {"policy": "write"}}}}, "node": {"policy": "read"}}`,
		"nothing": `{"node": {"policy": "read"}}`,
	})
	register := func(id string) api.JobRegisterResponse {
		var response api.JobRegisterResponse
		got := w.doAs(root, "", "PUT", "/v1/jobs", `{"Job": `+jobText(id)+`}`)
		if err := json.Unmarshal(got.Body.Bytes(), &response); err != nil {
			t.Fatalf("decode response %d %s: %v", got.Code, got.Body, err)
		}
		return response
	}
	if err := w.Register(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	evals, allocs := map[string]cluster.ID{}, map[string]cluster.ID{}
	for _, id := range []string{"web", "hidden"} {
		evals[id] = register(id).EvalID
		allocs[id] = w.placeAlloc(id, evals[id]).ID
	}
	w.node = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) { fmt.Fprintf(rw, "output of %s", r.URL.Path) })
	for _, token := range []string{"one", "nothing"} {
		for _, route := range api.Routes() {
			if route.Later != "" || route.Needs == api.ActAsNode || route.Needs == api.ActAsServer {
				continue
			}
			if route == api.ImagePartWrite { // names no existing object: submitters upload content by digest
				continue
			}
			for _, arg := range []string{"hidden", allocs["hidden"].String(), evals["hidden"].String(), nodeID.String(), "default"} {
				for _, query := range []string{"", "?namespace=*", "?prefix=", "?prefix=h&namespace=*"} {
					method := strings.Replace(route.Method, api.Any, "GET", 1)
					if method == "DELETE" && arg != "hidden" {
						continue // the caller may be allowed to delete it
					}
					if route == api.EventsStream {
						query = "?follow=false&index=1&" + strings.TrimPrefix(query, "?")
					}
					got := w.doAs(HostIdentity{Standing: Remote}, token, method, route.URL(arg, "1")+query, `{"Prefix": "", "Context": "all"}`)
					if text := got.Body.Bytes(); got.Code == http.StatusOK && (bytes.Contains(text, []byte("hidden")) || bytes.Contains(text, []byte(allocs["hidden"].String()))) {
						t.Errorf("%s %s%s with token %q leaks the hidden job: %s", method, route.URL(arg, "1"), query, token, text)
					}
				}
			}
		}
		if got := w.doAs(root, "", "GET", "/v1/job/hidden", ""); got.Code != http.StatusOK || strings.Contains(got.Body.String(), `"Stop":true`) {
			t.Fatalf("hidden job = %d %s, want 200 and not stopped", got.Code, got.Body)
		}
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "one", "GET", "/v1/jobs", ""); !strings.Contains(got.Body.String(), `"web"`) {
		t.Errorf("job list = %d %s, want the token's own job", got.Code, got.Body)
	}
	for path, want := range map[string]string{
		"/v1/job/hidden": `Permission denied: token "of-one" lacks the capability "read-job" for job "hidden" in namespace "default"`,
		"/v1/acl/tokens": `Permission denied: token "of-one" lacks the capability "access": managing access requires full permissions`,
		"/v1/jobs":       "",
	} {
		if got := w.doAs(HostIdentity{Standing: Remote}, "one", "GET", path, ""); want != "" && !strings.HasPrefix(got.Body.String(), want) {
			t.Errorf("%s: %s, want prefix %q", path, got.Body, want)
		}
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "one", "PUT", "/v1/jobs", `{"Job": `+jobText("hidden")+`}`); got.Code != http.StatusForbidden {
		t.Errorf("registering another job: %d %s, want 403", got.Code, got.Body)
	}
}

func TestACLChangesApplyToNextRequest(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"secret": `namespace "default" { policy = "read" }`})
	may := func(want bool) {
		t.Helper()
		for range 2 {
			if got := w.doAs(HostIdentity{Standing: Remote}, "secret", "GET", "/v1/jobs", ""); (got.Code == http.StatusOK) != want {
				t.Errorf("got %d %s, want allowed = %v", got.Code, got.Body, want)
			}
		}
	}
	put := func(swap state.MetaSwap, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		w.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}})
	}
	may(true)
	put(acl.PutPolicy(w.Snapshot(), &cluster.ACLPolicy{Name: "secret", Rules: `node { policy = "read" }`}))
	may(false)
	put(acl.PutPolicy(w.Snapshot(), &cluster.ACLPolicy{Name: "secret", Rules: `namespace "*" { policy = "write" }`}))
	may(true)
	put(acl.DropPolicy(w.Snapshot(), "secret"), nil)
	may(false)
	put(acl.PutPolicy(w.Snapshot(), &cluster.ACLPolicy{Name: "secret", Rules: `namespace "*" { policy = "write" }`}))
	may(true)
	w.apply(&state.SwapMeta{At: 1, Swaps: acl.DropToken(w.Snapshot(), "of-secret")})
	may(false)
}

func TestStreamEndsWhenAccessIsRevoked(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"secret": `namespace "default" { policy = "write" }`})
	if err := w.Register(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	var registered api.JobRegisterResponse
	got := w.doAs(HostIdentity{Standing: Operator}, "", "PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`)
	if err := json.Unmarshal(got.Body.Bytes(), &registered); err != nil {
		t.Fatalf("decode response %d %s: %v", got.Code, got.Body, err)
	}
	alloc := w.placeAlloc("web", registered.EvalID)
	start := make(chan struct{})
	w.node = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		fmt.Fprint(rw, "output")
		close(start)
		<-r.Context().Done()
	})
	go func() {
		<-start
		w.apply(&state.SwapMeta{At: 1, Swaps: acl.DropToken(w.Snapshot(), "of-secret")})
	}()
	defer func() {
		if fault := recover(); fault != nil && fault != http.ErrAbortHandler { // aborts the connection
			t.Errorf("the log stream panicked with %v", fault)
		}
	}()
	w.doAs(HostIdentity{Standing: Remote}, "secret", "GET", api.FSLogs.URL(alloc.ID.String())+"?task=main&type=stdout&follow=true", "")
}

func TestOtherNamespacesAreHidden(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"secret": `namespace "default" { policy = "read" }`})
	w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: "shop"}})
	for _, route := range []api.Route{api.NamespaceRead, api.NamespaceUse} {
		if got := w.doAs(HostIdentity{Standing: Remote}, "secret", "GET", route.URL("shop"), ""); got.Code != http.StatusForbidden {
			t.Errorf("%s: %d %s, want 403", route.Path, got.Code, got.Body)
		}
		if got := w.doAs(HostIdentity{Standing: Remote}, "secret", "GET", route.URL("default"), ""); got.Code != http.StatusOK {
			t.Errorf("%s: %d %s, want 200", route.Path, got.Code, got.Body)
		}
	}
}

// TestClientOperatorManagesOnlyOwnNode calls every route as root on a client, who can forge any
// parameter.
func TestClientOperatorManagesOnlyOwnNode(t *testing.T) {
	w := newACLTestAPI(t, nil)
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	for _, id := range []cluster.ID{nodeID, otherID} {
		if err := w.Register(t.Context(), newNode(id, id.Short())); err != nil {
			t.Fatal(err)
		}
	}
	certificate := newTestCA(t).connState(otherID, pki.RoleClient)
	sees := []api.Capability{api.NeedsNothing, api.ReadNode, api.ReadAgent, api.ListJobs, api.ReadNamespace, api.ReadNodePool}
	ask := func(method, target string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, target, strings.NewReader("{"))
		r.TLS = certificate
		r.Header.Set(headerUser, "1")
		r.Header.Set(headerHostIdentity, HostIdentity{Standing: Operator, Name: "root"}.String())
		got := httptest.NewRecorder()
		w.handler.ServeHTTP(got, r)
		return got
	}
	if got := ask("PUT", api.NodeGC.Path+"?node_id="+nodeID.String()); got.Code != http.StatusForbidden {
		t.Errorf("another node: %d %s, want 403", got.Code, got.Body)
	}
	for _, route := range api.Routes() {
		if route.Later != "" || route.Needs == api.ActAsNode || route.Needs == api.ActAsServer || slices.Contains(sees, route.Needs) {
			continue
		}
		for _, arg := range []string{"hidden", nodeID.String()} {
			got := ask(strings.Replace(route.Method, api.Any, "PUT", 1), route.URL(arg, "1")+"?node_id="+otherID.String())
			own := route == api.NodeGC || route == api.ImagePrune || route == api.NodeMetaApply                      // on the named node
			listed := route.Needs == api.ReadJob && (!strings.Contains(route.Path, "{") || route == api.ServiceRead) // lists what runs on the caller's node
			listed = listed || route == api.LogsSearch                                                               // see TestClientOperatorSearchesOnlyOwnNode
			if got.Code != http.StatusForbidden && !own && !listed {
				t.Errorf("%s %s of %s (%s): %d %s, want 403", route.Method, route.Path, arg, route.Needs, got.Code, got.Body)
			}
		}
	}
}
