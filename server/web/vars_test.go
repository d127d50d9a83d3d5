package web

import (
	"bytes"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

func TestInvalidVariablesAreRejected(t *testing.T) {
	w := newTestAPI(t)
	before := w.Snapshot().Index()
	items := `{"Items": {"a": "hunter2"}}`
	for _, c := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"PUT", "/v1/var/a", `{}`, 400, "variable missing required Items object"},
		{"PUT", "/v1/var/a", ``, 400, "Request body is empty"},
		{"PUT", "/v1/var/a", `{"Items": {"a": 1}}`, 400, "Items.a: expected a string, got a JSON number"},
		{"PUT", "/v1/var/a", `{"Items": {"": "hunter2"}}`, 400, "an item has an empty key"},
		{"PUT", "/v1/var/a", `{"Items": {"a": "` + strings.Repeat("x", 64<<10) + `"}}`, 413, "its items total 65537 bytes, which exceeds the limit of 65536"},
		{"PUT", "/v1/var/a.b", items, 400, `invalid path "a.b"`},
		{"PUT", "/v1/var/a%2F%2Fb", items, 400, "path segments must not be empty"},
		{"PUT", "/v1/var/" + strings.Repeat("a", 129), items, 400, "1 to 128 letters"},
		{"PUT", "/v1/var/nomad/other", items, 400, "the only paths allowed under nomad/ are"},
		{"PUT", "/v1/var/a?cas=x", items, 400, `invalid cas "x"`},
		{"PUT", "/v1/var/a?cas=0&lock-acquire", items, 400, "mutually exclusive"},
		{"PUT", "/v1/var/a?lock-renew&lock-release", items, 400, "mutually exclusive"},
		{"PUT", "/v1/var/a?lock-acquire", `{"Lock": {"TTL": "1s"}}`, 400, `invalid TTL "1s": expected 10s to 24h0m0s`},
		{"PUT", "/v1/var/a?lock-acquire", `{"Lock": {"LockDelay": "soon"}}`, 400, `invalid LockDelay "soon"`},
		{"PUT", "/v1/var/a?lock-release", `{}`, 400, "specify the lock ID"},
		{"PUT", "/v1/var/a?lock-renew", `{"Lock": {"ID": "x"}}`, 409, `"ModifyIndex":0`},
		{"PUT", "/v1/var/a?cas=5", items, 409, `"ModifyIndex":0`},
		{"PUT", "/v1/var/a?namespace=none", items, 404, `nonexistent namespace "none"`},
		{"PUT", "/v1/var/a", `{"Namespace": "none", "Items": {"a": "hunter2"}}`, 404, `nonexistent namespace "none"`},
		{"PUT", "/v1/var/a?namespace=*", items, 400, "specify one namespace"},
		{"GET", "/v1/var/a", "", 404, "variable not found"},
		{"DELETE", "/v1/var/a", "", 204, ""},
	} {
		got := w.doAs(root, "", c.method, c.path, c.body)
		if got.Code != c.status || !strings.Contains(got.Body.String(), c.want) || strings.Contains(got.Body.String(), "hunter2") {
			t.Errorf("%s %.60s %.60s: %d %s, want %d %q and no secret", c.method, c.path, c.body, got.Code, got.Body, c.status, c.want)
		}
	}
	if after := w.Snapshot().Index(); after != before {
		t.Errorf("index after rejected requests = %d, want %d", after, before)
	}
}

// newRootTestAPI returns a testAPI whose client is root on its host.
func newRootTestAPI(t *testing.T) *testAPI {
	t.Helper()
	w := newUnlistenedAPI(t)
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		w.handler.ServeHTTP(rw, r.WithContext(WithHostIdentity(r.Context(), func() HostIdentity { return root })))
	}))
	t.Cleanup(server.Close)
	var err error
	if w.client, err = api.New(api.Config{Address: server.URL}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.client.Close)
	return w
}

func conflict(t *testing.T, err error) *cluster.Variable {
	t.Helper()
	c, ok := errors.AsType[*api.VariableConflict](err)
	if !ok {
		t.Fatalf("error = %v, want a conflict", err)
	}
	return &c.Variable
}

func TestVariableCheckAndSet(t *testing.T) {
	w, ctx := newRootTestAPI(t), t.Context()
	first, err := w.client.PutVariable(ctx, &cluster.Variable{Path: "app/db", Items: map[string]string{"password": "one"}}, new(uint64(0)))
	if err != nil || first.ModifyIndex == 0 || first.CreateIndex != first.ModifyIndex || first.Items["password"] != "one" || first.Namespace != "default" {
		t.Fatal(first, err)
	}
	second, err := w.client.PutVariable(ctx, &cluster.Variable{Path: "app/db", Items: map[string]string{"password": "two"}}, &first.ModifyIndex)
	if err != nil || second.ModifyIndex <= first.ModifyIndex || second.CreateIndex != first.CreateIndex || second.CreateTime != first.CreateTime {
		t.Fatal(second, err)
	}
	_, err = w.client.PutVariable(ctx, &cluster.Variable{Path: "app/db", Items: map[string]string{"password": "three"}}, &first.ModifyIndex)
	if now := conflict(t, err); now.ModifyIndex != second.ModifyIndex || now.Items["password"] != "two" {
		t.Errorf("the conflict shows %+v, want the second version", now)
	}
	if err := w.client.DeleteVariable(ctx, "", "app/db", &first.ModifyIndex); conflict(t, err).ModifyIndex != second.ModifyIndex {
		t.Error(err)
	}
	read, meta, err := w.client.Variable(ctx, "app/db", api.Query{})
	if err != nil || read.ModifyIndex != second.ModifyIndex || meta.Index != second.ModifyIndex || read.Items["password"] != "two" {
		t.Error(read, meta, err)
	}
	if err := w.client.DeleteVariable(ctx, "", "app/db", &second.ModifyIndex); err != nil {
		t.Error(err)
	}
	if _, _, err := w.client.Variable(ctx, "app/db", api.Query{}); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Error(err)
	}
}

func TestVariableLockIsExclusive(t *testing.T) {
	w, ctx := newRootTestAPI(t), t.Context()
	stored, err := w.client.PutVariable(ctx, &cluster.Variable{Path: "leader", Items: map[string]string{"a": "1"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	held, err := w.client.LockVariable(ctx, &cluster.Variable{Path: "leader", Lock: &cluster.VariableLock{TTL: "20s"}, Items: map[string]string{}})
	if err != nil || held.Lock == nil || held.Lock.ID == "" || held.Lock.TTL != "20s" || held.Lock.LockDelay != "15s" || held.Items["a"] != "1" || held.ModifyIndex <= stored.ModifyIndex {
		t.Fatal(held, err)
	}
	_, err = w.client.LockVariable(ctx, &cluster.Variable{Path: "leader"})
	if now := conflict(t, err); now.Lock == nil || now.Lock.ID != "" {
		t.Errorf("lock shown to others = %+v, want it without its ID", now.Lock)
	}
	_, err = w.client.PutVariable(ctx, &cluster.Variable{Path: "leader", Items: map[string]string{"a": "2"}}, nil)
	conflict(t, err)
	conflict(t, w.client.DeleteVariable(ctx, "", "leader", nil))
	conflict(t, w.client.RenewVariableLock(ctx, &cluster.Variable{Path: "leader", Lock: &cluster.VariableLock{ID: "x"}}))
	if err := w.client.RenewVariableLock(ctx, held); err != nil {
		t.Error(err)
	}
	if again, err := w.client.LockVariable(ctx, &cluster.Variable{Path: "leader", Lock: held.Lock}); err != nil || again.Lock.ID != held.Lock.ID {
		t.Error(again, err)
	}
	held.Items["a"] = "3"
	if changed, err := w.client.PutVariable(ctx, held, nil); err != nil || changed.Lock == nil || changed.Lock.ID != held.Lock.ID {
		t.Error(changed, err)
	}
	if err := w.client.UnlockVariable(ctx, held); err != nil {
		t.Error(err)
	}
	_, err = w.client.PutVariable(ctx, held, nil) // with the stale lock ID
	conflict(t, err)
	if read, _, err := w.client.Variable(ctx, "leader", api.Query{}); err != nil || read.Lock != nil || read.Items["a"] != "3" {
		t.Error(read, err)
	}
}

// TestExpiredLockHonorsDelay checks that not even the last holder can acquire it during the delay.
func TestExpiredLockHonorsDelay(t *testing.T) {
	w, ctx := newRootTestAPI(t), t.Context()
	held, err := w.client.LockVariable(ctx, &cluster.Variable{Path: "leader"})
	if err != nil {
		t.Fatal(err)
	}
	lapse := func(after time.Duration) {
		t.Helper()
		if due, next := w.renewals.Due(vars.Held(w.Snapshot()), time.Now()); len(due) > 0 || next.IsZero() {
			t.Fatalf("%d locks expired immediately, next at %s; want none and a deadline", len(due), next)
		}
		due, _ := w.renewals.Due(vars.Held(w.Snapshot()), time.Now().Add(after))
		if len(due) != 1 {
			t.Fatalf("%d locks expired, want 1", len(due))
		}
		swap, err := vars.Put(w.Snapshot(), due[0])
		if err != nil {
			t.Fatal(err)
		}
		w.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}})
	}
	lapse(time.Minute)
	conflict(t, w.client.RenewVariableLock(ctx, held))
	_, err = w.client.LockVariable(ctx, &cluster.Variable{Path: "leader", Lock: held.Lock})
	conflict(t, err)
	held.Items = map[string]string{"a": "b"}
	_, err = w.client.PutVariable(ctx, held, nil)
	conflict(t, err)
	lapse(time.Minute)
	if next, err := w.client.LockVariable(ctx, &cluster.Variable{Path: "leader"}); err != nil || next.Lock.ID == held.Lock.ID {
		t.Error(next, err)
	}
}

func TestRetriedVariableWriteAppliesOnce(t *testing.T) {
	w := newTestAPI(t)
	twice := func(method, path, body string) (first, second *httptest.ResponseRecorder) {
		for _, got := range []**httptest.ResponseRecorder{&first, &second} {
			r := httptest.NewRequestWithContext(WithHostIdentity(t.Context(), func() HostIdentity { return root }), method, path, strings.NewReader(body))
			r.Header.Set(api.HeaderRequestID, "one "+path)
			*got = httptest.NewRecorder()
			w.handler.ServeHTTP(*got, r)
		}
		return first, second
	}
	for _, path := range []string{"/v1/var/a?cas=0", "/v1/var/b?lock-acquire"} {
		first, second := twice("PUT", path, `{"Items": {"a": "b"}}`)
		if first.Code != 200 || second.Code != 200 || first.Body.String() != second.Body.String() {
			t.Errorf("%s: %d %s, then %d %s; want the same 200 twice", path, first.Code, first.Body, second.Code, second.Body)
		}
	}
}

func TestLockLostDuringRenewalConflicts(t *testing.T) {
	w, ctx := newRootTestAPI(t), t.Context()
	held, err := w.client.LockVariable(ctx, &cluster.Variable{Path: "leader"})
	if err != nil {
		t.Fatal(err)
	}
	w.onBarrier = func() {
		sn := w.Snapshot()
		late := new(vars.Renewals)
		late.Due(vars.Held(sn), time.Now())
		due, _ := late.Due(vars.Held(sn), time.Now().Add(time.Hour))
		put, err := vars.Put(sn, due[0])
		if err != nil {
			t.Error(err)
		}
		w.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{put}})
	}
	conflict(t, w.client.RenewVariableLock(ctx, held))
}

func TestListVariables(t *testing.T) {
	w, ctx := newRootTestAPI(t), t.Context()
	w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: "a-b"}})
	w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: "a"}})
	for _, at := range []string{"default app/db", "default app/web", "default other", "a-b x", "a x"} {
		namespace, path, _ := strings.Cut(at, " ")
		if _, err := w.client.PutVariable(ctx, &cluster.Variable{Namespace: namespace, Path: path, Items: map[string]string{"key": "hunter2"}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	list := func(q api.Query) (paths string, meta api.Meta) {
		t.Helper()
		found, meta, err := w.client.Variables(ctx, q)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range found {
			if v.Items != nil || v.ModifyIndex == 0 || v.ModifyTime == 0 {
				t.Errorf("listed as %+v, want metadata without items", v)
			}
			paths += " " + v.Namespace + ":" + v.Path
		}
		return paths, meta
	}
	for _, c := range []struct {
		query api.Query
		want  string
	}{
		{api.Query{}, " default:app/db default:app/web default:other"},
		{api.Query{Prefix: "app/"}, " default:app/db default:app/web"},
		{api.Query{Filter: `Path contains "web"`}, " default:app/web"},
		{api.Query{Namespace: "*"}, " a:x a-b:x default:app/db default:app/web default:other"},
	} {
		if got, _ := list(c.query); got != c.want {
			t.Errorf("%+v: %s, want %s", c.query, got, c.want)
		}
	}
	first, meta := list(api.Query{Namespace: "*", PerPage: 3})
	rest, _ := list(api.Query{Namespace: "*", PerPage: 3, NextToken: meta.NextToken})
	if first+rest != " a:x a-b:x default:app/db default:app/web default:other" {
		t.Errorf("in pages: %s, then %s; want all 5 variables in order", first, rest)
	}
	if err := w.client.DeleteNamespace(ctx, "a"); err == nil || !strings.Contains(err.Error(), `it has variables, "x" and 0 more: purge them first`) {
		t.Errorf("deleting the namespace: %v, want \"it has variables\"", err)
	}
	if err := w.client.DeleteVariable(ctx, "a", "x", nil); err != nil {
		t.Error(err)
	}
	if err := w.client.DeleteNamespace(ctx, "a"); err != nil {
		t.Error(err)
	}
	for key, text := range w.Snapshot().Metas("") { // including the audit log
		if bytes.Contains(text, []byte("hunter2")) {
			t.Errorf("state key %s contains the secret: %s", key, text)
		}
	}
}

func TestVariablesEnforceACL(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{
		"app": `namespace "default" {
			policy = "write"
			variables {
				path "app/*" { capabilities = ["read", "write"] }
				path "app/secret" { capabilities = ["deny"] }
				path "drop/*" { capabilities = ["write", "destroy"] }
			}
		}`,
		"jobs": `namespace "*" { policy = "write" }`,
	})
	for _, path := range []string{"app/db", "app/secret", "drop/a", "other"} {
		if got := w.doAs(root, "", "PUT", "/v1/var/"+path, `{"Items": {"key": "hunter2"}}`); got.Code != http.StatusOK {
			t.Fatal(got.Code, got.Body)
		}
	}
	for _, c := range []struct {
		token, ask string
		status     int
		shows      bool
	}{
		{"app", "GET /v1/var/app/db", 200, true},
		{"app", "GET /v1/var/app%2Fdb", 200, true},
		{"app", "GET /v1/var/app/secret", 403, false},
		{"app", "GET /v1/var//app/secret", 403, false}, // surrounding slashes are ignored
		{"app", "GET /v1/var/%2Fapp%2Fsecret", 403, false},
		{"app", "GET /v1/var/app/secret/", 403, false},
		{"app", "PUT /v1/var//app/secret", 403, false},
		{"app", "GET /v1/var//app/db", 200, true},
		{"app", "GET /v1/var/other", 403, false},
		{"app", "GET /v1/var/drop/a", 403, false},
		{"app", "PUT /v1/var/drop/a?cas=1", 409, false},
		{"app", "PUT /v1/var/app/db?cas=1", 409, true},
		{"app", "PUT /v1/var/other", 403, false},
		{"app", "PUT /v1/var/drop/a?lock-acquire", 200, false},
		{"app", "DELETE /v1/var/app/db", 403, false},
		{"jobs", "GET /v1/vars", 403, false},
		{"jobs", "GET /v1/var/app/db", 403, false},
	} {
		method, path, _ := strings.Cut(c.ask, " ")
		body := `{"Items": {"other": "x"}}`
		if strings.Contains(path, "lock") {
			body = `{}`
		}
		got := w.doAs(HostIdentity{Standing: Remote}, c.token, method, path, body)
		if got.Code != c.status || strings.Contains(got.Body.String(), "hunter2") != c.shows {
			t.Errorf("%s as %s: %d %s, want %d, value shown = %v", c.ask, c.token, got.Code, got.Body, c.status, c.shows)
		}
	}
	listed := decodeOK[[]cluster.Variable](t, w.doAs(HostIdentity{Standing: Remote}, "app", "GET", "/v1/vars", ""))
	if len(listed) != 1 || listed[0].Path != "app/db" {
		t.Errorf("list = %+v, want only app/db", listed)
	}
	found := decodeOK[api.SearchResponse](t, w.doAs(HostIdentity{Standing: Remote}, "app", "PUT", "/v1/search", `{"Context": "vars"}`))
	if !maps.EqualFunc(found.Matches, map[string][]string{"vars": {"app/db"}}, func(a, b []string) bool { return strings.Join(a, " ") == strings.Join(b, " ") }) {
		t.Errorf("search = %v, want only app/db", found.Matches)
	}
}

// TestVariablesAreProtectedWithoutEnforcement checks that other local users cannot read variables
// even if authentication is not required.
func TestVariablesAreProtectedWithoutEnforcement(t *testing.T) {
	w := newTestAPI(t)
	if got := w.doAs(root, "", "PUT", "/v1/var/a", `{"Items": {"key": "hunter2"}}`); got.Code != http.StatusOK {
		t.Fatal(got.Code, got.Body)
	}
	bob := HostIdentity{Standing: User, Name: "bob"}
	for _, path := range []string{"/v1/vars", "/v1/var/a"} {
		if got := w.doAs(bob, "", "GET", path, ""); got.Code != http.StatusForbidden {
			t.Errorf("%s: %d %s, want 403", path, got.Code, got.Body)
		}
	}
	if got := w.doAs(bob, "", "GET", "/v1/jobs", ""); got.Code != http.StatusOK {
		t.Errorf("jobs: %d %s, want 200", got.Code, got.Body)
	}
}
