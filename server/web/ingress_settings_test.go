package web

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/ingresssettings"
	"github.com/cluster/cluster/server/state"
)

func TestIngressSettingsAreChangedOnlyWhenSafe(t *testing.T) {
	w := newUnlistenedAPI(t)
	node := newNode(nodeID, "n1")
	node.NodeResources.NodeNetworks[0].Addresses[0].Address = "192.0.2.1"
	w.apply(&state.RegisterNode{At: 1, Node: node})
	put := func(who HostIdentity, body string, status int, text string) {
		t.Helper()
		if got := w.doAs(who, "", "PUT", api.IngressSettingsWrite.Path, body); got.Code != status || !strings.Contains(got.Body.String(), text) {
			t.Errorf("%s as %s: got %d %s, want %d %s", body, who.Name, got.Code, got.Body, status, text)
		}
	}
	put(HostIdentity{Standing: User, Name: "bob"}, `{"Enabled": true}`, http.StatusForbidden, "only operators manage the ingress")
	put(root, `{"Enabled": true, "Domain": "a b"}`, http.StatusBadRequest, "enable ingress: the domain")
	put(root, `{"Enabled": true, "VirtualIP": "192.0.2.1/24"}`, http.StatusBadRequest, "the address of node n1")
	w.handler.(*apiHandler).Core = serversOf040{w}
	put(root, `{"Enabled": true}`, http.StatusNotImplemented, "upgrade it first")
	if s, _ := ingresssettings.Read(w.Snapshot()); s.Enabled {
		t.Fatalf("a refused change was stored: %+v", s)
	}
	w.handler.(*apiHandler).Core = w
	put(root, `{"Enabled": true, "Domain": "home.lan"}`, http.StatusNoContent, "")
	put(root, `{"Enabled": false}`, http.StatusNoContent, "")
	audit := w.doAs(root, "", "GET", api.AccessLog.Path, "").Body.String()
	for _, want := range []string{`"enable ingress"`, `"home.lan"`, `"disable ingress"`} {
		if !strings.Contains(audit, want) {
			t.Errorf("the audit log lacks %s: %s", want, audit)
		}
	}
}

func TestNodesReceiveAndReportIngressSettings(t *testing.T) {
	w := newTestAPI(t)
	settings := api.IngressSettings{Enabled: true, Domain: "home.lan"}
	w.apply(&state.RegisterNode{At: 1, Node: newNode(nodeID, "n1")})
	before, err := w.asNode(nodeID).OwnAllocations(t.Context(), nodeID, api.Query{})
	if err != nil || before.Ingress == nil || before.Ingress.Enabled {
		t.Fatalf("got %+v, %v, want disabled settings, which a restore needs", before, err)
	}
	w.doAs(root, "", "PUT", api.IngressSettingsWrite.Path, `{"Enabled": true, "Domain": "home.lan"}`)
	after, err := w.asNode(nodeID).OwnAllocations(t.Context(), nodeID, api.Query{})
	if err != nil || after.Index <= before.Index || after.Ingress.Digest() != settings.Digest() {
		t.Fatalf("got %+v, %v, want the settings at an index after %d", after, err, before.Index)
	}
	for _, c := range []struct {
		level, entries, applied string
		want                    api.IngressNodeState
	}{
		{"2", "", "", api.IngressOutdated},
		{"2", "http", "", api.IngressOverridden},
		{"3", "", api.IngressFromFile, api.IngressOverridden},
		{"3", "", "", api.IngressPending},
		{"3", "http", "earlier", api.IngressPending},
		{"3", "http", settings.Digest(), api.IngressCurrent},
	} {
		n := newNode(nodeID, "n1")
		n.Attributes = map[string]string{cluster.AttributeJobFeatures: c.level, cluster.AttributeIngress: c.entries, api.AttributeIngressSettings: c.applied}
		w.apply(&state.RegisterNode{At: 1, Node: n})
		w.expect("", "GET /v1/ingress/settings", "", http.StatusOK, fmt.Sprintf(`"State":%q`, c.want))
	}
}
