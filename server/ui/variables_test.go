package ui

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// allow grants the user the capabilities.
func (test *testUI) allow(needs ...api.Capability) {
	for _, one := range needs {
		test.responses["GET "+api.AccessMay.URL(string(one))] = api.AuthzResult{}
	}
}

func TestVariableValuesAreHiddenUntilRequested(t *testing.T) {
	w := newTestUI(t)
	at, page := "/v1/var/shop/db", "/ui/variables/var/shop/db@default"
	w.responses["GET "+at] = cluster.Variable{Namespace: "default", Path: "shop/db", ModifyIndex: 7, Items: map[string]string{"password": "s3cret", "user": "appuser"}}
	w.responses["GET "+api.VariablesList.Path] = []cluster.Variable{{Namespace: "default", Path: "shop/db", ModifyIndex: 7}}
	if got := w.get(page).Body.String(); strings.Contains(got, "password") || strings.Contains(got, "<form method=\"post\"") || !strings.Contains(got, "but not to read it") || w.wasRequested("GET "+at) {
		t.Errorf("with list permission: want no items and no forms in\n%s", got)
	}
	w.allow(api.ReadVariable)
	got := w.get(page).Body.String()
	if !strings.Contains(got, "password") || strings.Contains(got, "s3cret") || strings.Contains(got, "appuser") || strings.Contains(got, "Remove") || strings.Contains(got, "Delete") {
		t.Errorf("with read permission: want keys, but no values or edit buttons, in\n%s", got)
	}
	show := url.Values{"do": {"show"}, "key": {"password"}}
	if got := w.post(page, show); got.Code != http.StatusForbidden || strings.Contains(got.Body.String(), "s3cret") {
		t.Errorf("cross-site request: status %d, want 403:\n%s", got.Code, got.Body)
	}
	if got := w.post(page, show, sameOriginHeaders...).Body.String(); !strings.Contains(got, "s3cret") || strings.Contains(got, "appuser") {
		t.Errorf("want only the requested value in\n%s", got)
	}
	w.allow(api.WriteVariable, api.DestroyVariable)
	if got := w.get(page).Body.String(); !strings.Contains(got, "Remove password") || !strings.Contains(got, "Delete shop/db") || strings.Contains(got, "s3cret") {
		t.Errorf("with write permission: want edit buttons and no values in\n%s", got)
	}
}

func TestVariableEditsUseCheckAndSet(t *testing.T) {
	w := newTestUI(t)
	at, page := api.VariableRead.URL("db"), "/ui/variables/var/db@shop"
	w.responses["GET "+at] = cluster.Variable{Namespace: "shop", Path: "db", ModifyIndex: 9, Items: map[string]string{"a": "1", "b": "2"}}
	w.responses["PUT "+at], w.responses["DELETE "+at] = cluster.Variable{}, ""
	for _, c := range []struct{ form, sent string }{
		{"do=put&index=7&key=b&value=x%0D%0Ay", `cas=7&namespace=shop {"Namespace":"shop","Path":"db","CreateIndex":0,"ModifyIndex":0,"CreateTime":0,"ModifyTime":0,"Items":{"a":"1","b":"x\ny"}}`},
		{"do=add&index=7&key=+c+&value=3", `"Items":{"a":"1","b":"2","c":"3"}}`},
		{"do=remove&index=7&key=a", `"Items":{"b":"2"}}`},
		{"do=replace&index=7&items=c%3D3%3D4%0D%0A", `"Items":{"c":"3=4"}}`},
		{"do=replace&index=7&items=c+%3D+3+%3D+4+", `"Items":{"c":"3 = 4 "}}`},
	} {
		form, _ := url.ParseQuery(c.form)
		if got := w.post(page, form, sameOriginHeaders...); got.Code != http.StatusSeeOther || !strings.Contains(strings.TrimSpace(w.sent["PUT "+at]), c.sent) {
			t.Errorf("%s: %d, sent %s\n%s\nwant a redirect and %s", c.form, got.Code, w.sent["PUT "+at], got.Body, c.sent)
		}
	}
	w.requests = nil
	w.responses["GET "+at] = cluster.Variable{Namespace: "shop", Path: "db", ModifyIndex: 9, Items: map[string]string{"a": "1"}}
	if got := w.post(page, url.Values{"do": {"remove"}, "index": {"9"}, "key": {"a"}}, sameOriginHeaders...); !strings.Contains(got.Body.String(), "a is the only item") || w.wasRequested("PUT "+at) {
		t.Errorf("remove the last item: status %d, want a refusal:\n%s", got.Code, got.Body)
	}
	if got := w.post(page, url.Values{"do": {"add"}, "index": {"7"}, "key": {"a "}, "value": {"5"}}, sameOriginHeaders...); got.Code != http.StatusConflict || w.wasRequested("PUT "+at) {
		t.Errorf("add an existing item: status %d, want 409:\n%s", got.Code, got.Body)
	}
	if got := w.post(page, url.Values{"do": {"delete"}, "index": {"7000000000"}}, sameOriginHeaders...); got.Code != http.StatusSeeOther || !strings.HasPrefix(w.sent["DELETE "+at], "cas=7000000000&") {
		t.Errorf("delete: %d, sent %s; want a redirect and a check-and-set", got.Code, w.sent["DELETE "+at])
	}
	w.responses["PUT "+at] = cluster.Errorf(cluster.CodeConflict, `{"Namespace":"shop","Path":"db","ModifyIndex":9,"Items":{"a":"1"}}`)
	if got := w.post(page, url.Values{"do": {"put"}, "index": {"7"}, "key": {"a"}, "value": {"5"}}, sameOriginHeaders...); got.Code != http.StatusConflict || !strings.Contains(got.Body.String(), "This variable was modified") {
		t.Errorf("stale index: status %d, want 409:\n%s", got.Code, got.Body)
	}
}

func TestNewVariableFormKeepsInput(t *testing.T) {
	w := newTestUI(t)
	put := "PUT /v1/var/nomad/jobs/web"
	form := url.Values{"path": {"/nomad/jobs/web"}, "namespace": {"default"}, "items": {"user=app\r\nnonsense"}}
	if got := w.post("/ui/variables/new", form, sameOriginHeaders...); got.Code != http.StatusBadRequest || !strings.Contains(got.Body.String(), "Line 2 is invalid") || !strings.Contains(got.Body.String(), "user=app\nnonsense") {
		t.Errorf("got %d\n%s\nwant 400 with the input kept", got.Code, got.Body)
	}
	form.Set("items", "user=app")
	w.responses[put] = cluster.Errorf(cluster.CodeConflict, `{"Namespace":"default","Path":"nomad/jobs/web","ModifyIndex":9}`)
	if got := w.post("/ui/variables/new", form, sameOriginHeaders...); got.Code != http.StatusConflict || !strings.Contains(got.Body.String(), "A variable already exists at this path") || !strings.HasPrefix(w.sent[put], "cas=0&") {
		t.Errorf("got %d, sent %s\n%s\nwant 409 and cas=0", got.Code, w.sent[put], got.Body)
	}
	w.responses[put] = cluster.Variable{}
	if got := w.post("/ui/variables/new", form, sameOriginHeaders...); got.Header().Get("Location") != "/ui/variables/var/nomad/jobs/web@default?done=stored" {
		t.Errorf("got %d to %q\n%s\nwant a redirect to the variable", got.Code, got.Header().Get("Location"), got.Body)
	}
}
