package web

import (
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

func TestMaintenanceHidesJobsAndNeedsItsPermissions(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	service := api.ServiceDowntime{Namespace: "default", JobID: "payroll"}
	swaps, _ := maintenance.Swap(w.Snapshot(), &api.MaintenanceStatus{
		Nodes: []api.Maintenance{{NodeID: nodeID, Node: "one", Services: []api.MaintainedService{{ServiceDowntime: service}},
			Waiting: api.Obstacle{Text: "payroll", Namespace: "default", JobID: "payroll"}}},
		Reboot: &api.Reboot{Services: []api.ServiceDowntime{service}, Waiting: api.Obstacle{Text: "payroll-data", Namespace: "default"}}})
	w.apply(&state.SwapMeta{Swaps: swaps})
	if got := w.do("GET", api.MaintenanceRead.Path, "").body; strings.Count(got, "payroll") != 5 {
		t.Errorf("an operator gets %s, want all names", got)
	}
	w.requireAuth(map[string]string{"nodes": `node { policy = "write" }`})
	remote := HostIdentity{Standing: Remote}
	if got := w.doAs(remote, "nodes", "GET", api.MaintenanceRead.Path, ""); got.Code != http.StatusOK || strings.Contains(got.Body.String(), "payroll") {
		t.Errorf("a token for nodes gets %d %s, want no job or volume", got.Code, got.Body)
	}
	for _, c := range []struct {
		method, path, body, want string
	}{
		{"PUT", api.NodeDrain.URL(nodeID.String()), `{"MarkEligible": true}`, "it is in maintenance"},
		{"PUT", api.NodeEligibility.URL(nodeID.String()), `{"Eligibility": "eligible"}`, "it is in maintenance"},
		{"PUT", api.RebootStart.Path, `{"All": true}`, "Permission denied"},
		{"DELETE", api.RebootCancel.Path, "", "Permission denied"},
		{"PUT", api.HostReboot.Path + "?node_id=" + nodeID.String(), "", "only a server"},
	} {
		if got := w.doAs(remote, "nodes", c.method, c.path, c.body); got.Code < http.StatusBadRequest || !strings.Contains(got.Body.String(), c.want) {
			t.Errorf("%s %s: %d %s, want the error %q", c.method, c.path, got.Code, got.Body, c.want)
		}
	}
}
