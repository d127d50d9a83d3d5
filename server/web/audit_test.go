package web

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

func TestEveryWriteRouteHasAuditAction(t *testing.T) {
	endpoints := newAPIHandler(Config{Core: new(server.Server)}).endpoints()
	for _, route := range api.Routes() {
		changes := route.Kind == api.Write || route.Kind == api.OnNode && route.Method != "GET"
		named := endpoints[route].audit != "" || endpoints[route].unaudited
		if changes && !named && route.Needs != api.ActAsNode && route.Needs != api.ActAsServer {
			t.Errorf("%s %s sets neither audit nor unaudited", route.Method, route.Path)
		}
	}
}

func TestWritesAreAudited(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"deployer": `namespace "default" { policy = "write" }`})
	root := HostIdentity{Standing: Operator, Name: "root"}
	remote := func(method, path, body string) *httptest.ResponseRecorder {
		r, got := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)), httptest.NewRecorder()
		r.RemoteAddr = "192.0.2.7:50000"
		r.Header.Set(api.HeaderToken, "deployer")
		RemoteAuth(w.handler).ServeHTTP(got, r)
		return got
	}
	if err := w.Register(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	w.doAs(root, "", "PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`)
	remote("PUT", "/v1/jobs", `{"Job": `+jobText("shop")+`, "EnforceIndex": true, "JobModifyIndex": 7}`)
	remote("PUT", "/v1/node/"+nodeID.String()+"/drain", `{}`) // denied
	remote("DELETE", "/v1/job/web", "")
	w.doAs(root, "", "GET", "/v1/jobs", "")
	w.doAs(root, "", "PUT", "/v1/acl/token/of-deployer", `{"Name": "deputy", "Type": "client", "Policies": ["deployer"]}`)
	w.doAs(root, "", "DELETE", "/v1/acl/token/of-deployer", "")
	var got strings.Builder
	for entry := range acl.AuditEntries(w.Snapshot()) {
		fmt.Fprintf(&got, "%s (%s) by %s: %s %s/%s: %.29s\n", entry.Who, entry.Accessor, entry.Through, entry.Action, entry.Namespace, entry.Object, entry.Result)
		if entry.Index == 0 || entry.Time == 0 {
			t.Errorf("got %+v, want an index and a time", entry)
		}
	}
	const want = `user root () by : register job default/web: 
token "of-deployer" (of-deployer) by 192.0.2.7: register job default/shop: Enforcing job modify index 7:
token "of-deployer" (of-deployer) by 192.0.2.7: stop job default/web: 
user root () by : write token /deputy (of-deployer): 
user root () by : delete token /deputy (of-deployer): 
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", got.String(), want)
	}
	if text := w.doAs(root, "", "GET", "/v1/access/log", "").Body.String(); strings.Count(text, `"Action"`) != 5 || strings.Contains(text, "deployer\"}") {
		t.Error(text)
	}
	if refused := remote("GET", "/v1/access/log", ""); refused.Code != http.StatusForbidden {
		t.Errorf("got %d %s, want 403", refused.Code, refused.Body)
	}
}

// TestNodeRequestsAreAuditedWithResult expects one entry each, from the server that forwards to the
// node.
func TestNodeRequestsAreAuditedWithResult(t *testing.T) {
	w := newTestAPI(t)
	at := "/v1/client/allocation/" + w.populate("web")[0].ID.String()
	w.requireAuth(nil)
	root := HostIdentity{Standing: Operator, Name: "root"}
	w.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/restart") {
			WriteError(w, cluster.Errorf(cluster.CodeRejected, "the task is not running\nand more"))
		}
	})
	w.doAs(root, "", "PUT", at+"/restart", "{}")
	w.doAs(root, "", "PUT", at+"/signal", `{"Signal": "SIGHUP"}`)
	w.doAs(root, "", "GET", at+"/exec", "")
	for _, node := range []string{"", nodeID.String()} { // from a server that deferred to the leader, and from one that chose the node
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), callerKey{}, Caller{By: otherID, Visitor: root}), "PUT", at+"/restart", nil)
		r.Header.Set(headerNode, node)
		w.handler.ServeHTTP(httptest.NewRecorder(), r)
	}
	w.forward = func(http.ResponseWriter, *http.Request) error { return link.ErrUnsent }
	w.doAs(root, "", "PUT", at+"/restart", "{}")
	var got strings.Builder
	for entry := range acl.AuditEntries(w.Snapshot()) {
		fmt.Fprintf(&got, "%s: %.24s\n", entry.Action, entry.Result)
	}
	const want = `register job: 
restart allocation: 
signal allocation: the task is not running
run command in allocation: the task is not running
restart allocation: 
restart allocation: No path to node one: not
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", got.String(), want)
	}
}

// TestAuditLogIsBounded checks that new entries replace the oldest, also across a leader change.
func TestAuditLogIsBounded(t *testing.T) {
	w := newACLTestAPI(t, nil)
	root := HostIdentity{Standing: Operator, Name: "root"}
	for i := range acl.MaxAuditEntries + 10 {
		if i == acl.MaxAuditEntries/2 {
			w.auditLog.Forget()
		}
		w.doAs(root, "", "PUT", "/v1/namespace/n", `{"Name": "n"}`)
	}
	count, first := 0, uint64(0)
	for entry := range acl.AuditEntries(w.Snapshot()) {
		if count++; first == 0 {
			first = entry.Number
		}
	}
	if count != acl.MaxAuditEntries || first != 11 {
		t.Errorf("%d entries starting at %d, want %d starting at 11", count, first, acl.MaxAuditEntries)
	}
}
