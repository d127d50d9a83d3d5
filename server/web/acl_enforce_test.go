package web

import (
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// mixedVersionBackend simulates a cluster with one server that lacks authentication.
type mixedVersionBackend struct{ *testAPI }

func (mixedVersionBackend) Established() bool     { return true }
func (mixedVersionBackend) ACLResetIndex() uint64 { return 12 }
func (mixedVersionBackend) CheckAuthSupported() error {
	return cluster.Errorf(cluster.CodeUnavailable, "server b runs version 0.1.0, which does not support this feature: upgrade it first")
}

func (b mixedVersionBackend) CheckSupported(state.Kind) error { return b.CheckAuthSupported() }

// unsyncedBackend simulates a server that has not received the state yet.
type unsyncedBackend struct{ *testAPI }

func (unsyncedBackend) Established() bool         { return false }
func (unsyncedBackend) CheckAuthSupported() error { return nil }
func (unsyncedBackend) ACLResetIndex() uint64     { return 0 }

var bob = HostIdentity{Standing: User, Name: "bob"}

func TestToggleACLEnforcement(t *testing.T) {
	w := newUnlistenedAPI(t)
	path, closing, opening := api.AccessWrite.Path, `{"Closed": true}`, `{"Closed": false}`
	for _, step := range []struct {
		who    HostIdentity
		body   string
		status int
		closed bool
	}{
		{bob, closing, http.StatusForbidden, false},
		{HostIdentity{}, closing, http.StatusForbidden, false},
		{root, closing, http.StatusOK, true},
		{root, closing, http.StatusOK, true},
		{bob, opening, http.StatusForbidden, true},
		{root, opening, http.StatusOK, false},
	} {
		got := w.doAs(step.who, "", "PUT", path, step.body)
		if got.Code != step.status || acl.IsEnforced(w.Snapshot()) != step.closed {
			t.Errorf("%s by %s: %d %s, enforced %v; want %d, %v", step.body, step.who, got.Code, got.Body, acl.IsEnforced(w.Snapshot()), step.status, step.closed)
		}
		if got := w.doAs(bob, "", "GET", "/v1/jobs", ""); (got.Code == http.StatusForbidden) != step.closed {
			t.Errorf("enforced = %v: bob's job list = %d %s, want 403 only if enforced", step.closed, got.Code, got.Body)
		}
	}
	c := w.handler.(*apiHandler).Config
	c.Core = mixedVersionBackend{w}
	w.handler = NewHandler(c)
	got := w.doAs(root, "", "PUT", path, closing)
	if want := "require authentication: server b runs version 0.1.0, which does not support this feature: upgrade it first"; got.Body.String() != want || acl.IsEnforced(w.Snapshot()) {
		t.Errorf("enforcing with an older server: %d %s, want %q", got.Code, got.Body, want)
	}
	got = w.doAs(root, "", "PUT", "/v1/jobs", `{"Job": {"ID": "db", "TaskGroups": [{"Name": "db", "Volumes": {"v": {"Name": "v", "Type": "host", "Source": "data"}},
		"Tasks": [{"Name": "db", "Driver": "raw_exec", "Config": {"command": "true"}, "VolumeMounts": [{"Volume": "v", "Destination": "/data"}]}]}]}}`)
	if got.Code == http.StatusOK || !strings.Contains(got.Body.String(), "its tasks use volumes, which all servers must support: server b runs version 0.1.0") {
		t.Errorf("job with a volume and an older server: %d %s, want an upgrade error", got.Code, got.Body)
	}
}

func TestBootstrapAfterReset(t *testing.T) {
	w := newACLTestAPI(t, nil)
	bootstrap := func(want int) {
		t.Helper()
		if got := w.doAs(root, "", "PUT", api.ACLBootstrap.Path, ""); got.Code != want {
			t.Errorf("%d %s, want %d", got.Code, got.Body, want)
		}
	}
	bootstrap(http.StatusOK)
	bootstrap(http.StatusBadRequest) // the bootstrap was at index 12
	c := w.handler.(*apiHandler).Config
	c.Core = mixedVersionBackend{w}
	w.handler = NewHandler(c)
	bootstrap(http.StatusOK)
	bootstrap(http.StatusBadRequest)
}

func TestUnsyncedServerFailsClosed(t *testing.T) {
	w := newUnlistenedAPI(t)
	c := w.handler.(*apiHandler).Config
	c.Core = unsyncedBackend{w}
	w.handler = NewHandler(c)
	for _, ask := range []struct {
		who    HostIdentity
		path   string
		refuse bool
	}{
		{root, api.AgentSelf.Path, false}, {bob, api.AgentSelf.Path, true}, {HostIdentity{}, api.AgentSelf.Path, true}, {bob, api.StatusLeader.Path, false},
		{bob, "/v1/jobs?stale", true},
	} {
		if got := w.doAs(ask.who, "", "GET", ask.path, ""); (got.Code == http.StatusForbidden) != ask.refuse {
			t.Errorf("%s as %q: %d %s, want forbidden = %v", ask.path, ask.who, got.Code, got.Body, ask.refuse)
		}
	}
}

// TestPermissionCheckViaNode runs with and without required authentication.
func TestPermissionCheckViaNode(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"reader": `agent { policy = "read" }`})
	for _, c := range []struct {
		closed    bool
		who       HostIdentity
		token     string
		may, most api.Capability // may is allowed, unless it is ""; most is denied
	}{
		{true, root, "", api.ReadAgent, api.ManageAccess},
		{true, root, "", api.WriteNode, api.Trust},
		{true, bob, "", "", api.ReadAgent},
		{true, bob, "reader", api.ReadAgent, api.WriteNode},
		{false, root, "", api.ReadFS, api.ManageAccess},
		{false, bob, "", api.Trust, api.ManageAccess},
		{false, HostIdentity{Standing: Remote}, "", "", api.ReadAgent},
	} {
		body := map[bool]string{true: `{"Closed": true}`, false: `{"Closed": false}`}[c.closed]
		if got := w.doAs(root, "", "PUT", api.AccessWrite.Path, body); got.Code != http.StatusOK {
			t.Fatal(got.Body)
		}
		for capability, refused := range map[api.Capability]bool{c.may: false, c.most: true} {
			if capability == "" {
				continue
			}
			path := api.AccessMay.URL(string(capability))
			got := w.doVia(nodeID, c.who, c.token, path)
			if got.Code != http.StatusOK || strings.Contains(got.Body.String(), "Permission denied: ") != refused {
				t.Errorf("enforced %v, %s with token %q for %s: %d %s; want 200, denied = %v", c.closed, c.who, c.token, capability, got.Code, got.Body, refused)
			}
		}
	}
}

// TestPermissionCheckForVariables checks single paths and any path.
func TestPermissionCheckForVariables(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"shop": "namespace \"default\" {\nvariables {\npath \"shop/*\" {\ncapabilities = [\"list\", \"write\"]\n}\n}\n}"})
	for _, c := range []struct {
		needs     api.Capability
		namespace string
		path      string
		may       bool
	}{
		{api.WriteVariable, "default", "shop/db", true},
		{api.WriteVariable, "default", "blog/db", false},
		{api.WriteVariable, "default", "", true},
		{api.WriteVariable, cluster.AllNamespaces, "", true},
		{api.WriteVariable, "other", "", false},
		{api.ReadVariable, "default", "shop/db", false},
		{api.ReadVariable, "default", "", false},
	} {
		got := w.doAs(HostIdentity{Standing: Remote}, "shop", "GET", api.AccessMay.URL(string(c.needs))+"?namespace="+c.namespace+"&variable="+c.path, "")
		if may := got.Code == http.StatusOK && !strings.Contains(got.Body.String(), "Permission denied"); may != c.may {
			t.Errorf("%s of %q in %s: %d %s, want allowed = %v", c.needs, c.path, c.namespace, got.Code, got.Body, c.may)
		}
	}
}
