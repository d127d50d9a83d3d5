package web

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/impact"
	"github.com/cluster/cluster/server/state"
)

func (a *testAPI) impactInput(sn *state.Snapshot) impact.Input {
	return impact.Input{Now: a.Time(), Snapshot: sn, Understood: func(state.Kind) error { return nil }, Logger: slog.New(slog.DiscardHandler)}
}

func (a *testAPI) NodeImpacts(ctx context.Context, sn *state.Snapshot, node cluster.ID, drain bool) ([]api.NodeImpact, error) {
	if node.IsZero() {
		return impact.OfAllNodes(ctx, a.impactInput(sn))
	}
	return impact.OfNode(ctx, a.impactInput(sn), node, drain)
}

func (a *testAPI) DrainMoves(ctx context.Context, sn *state.Snapshot, node *cluster.Node) ([]cluster.Move, error) {
	return impact.DrainMoves(ctx, a.impactInput(sn), node)
}

func TestNodeImpactChecksItsParameters(t *testing.T) {
	w := newTestAPI(t)
	w.reportRunning(w.populate("web")[0], 0)
	got, err := w.client.DrainImpact(t.Context(), nodeID, api.Query{})
	if err != nil || !got.Outage || len(got.Services) != 1 || got.Services[0].Reason != "there is no other node" {
		t.Errorf("got %+v, %v; want web to stay down", got, err)
	}
	w.expectError("GET", "/v1/nodes/impact?drain=true", "", 400, "no node is selected")
	w.expectError("GET", "/v1/nodes/impact?node=x", "", 400, "x")
	w.expectError("GET", "/v1/nodes/impact?node=00000000-0000-4000-8000-0000000000ff", "", 404, "node not found")
}

// fixedImpact is a backend with one prediction, which all requests share as they share a server's cache.
type fixedImpact struct {
	*testAPI
	all []api.NodeImpact
}

func (f fixedImpact) NodeImpacts(context.Context, *state.Snapshot, cluster.ID, bool) ([]api.NodeImpact, error) {
	return f.all, nil
}

func TestNodeImpactIsFilteredByACL(t *testing.T) {
	w := newTestAPI(t)
	w.requireAuth(map[string]string{
		"web":     "node { policy = \"read\" }\nnamespace \"default\" {\n job \"web\" { policy = \"read\" }\n}",
		"monitor": `node { policy = "read" }`,
		"all":     "node { policy = \"read\" }\nnamespace \"default\" { policy = \"read\" }",
		"jobs":    `namespace "default" { policy = "read" }`,
	})
	down := api.OutcomeStaysDown
	w.handler = NewHandler(Config{ID: nodeID, Core: fixedImpact{w, []api.NodeImpact{{Outage: true, Volumes: []api.VolumeImpact{{Namespace: "default", Name: "data"}},
		Services: []api.ServiceImpact{{Namespace: "default", JobID: "db", Outcome: down}, {Namespace: "default", JobID: "cache"},
			{Namespace: "default", JobID: "web", Outcome: down, Reason: "it depends on db", DependsOn: "db", DependsOnJob: cluster.JobKey{Namespace: "default", ID: "db"}}},
	}}}, Keeper: w, Logger: slog.New(slog.DiscardHandler)})
	for _, test := range []struct{ token, want string }{
		{"web", "[web: it depends on a service that stays down] 0 volumes, 1 hidden"},
		{"monitor", "[] 0 volumes, 2 hidden"},
		{"all", "[db:  cache:  web:db it depends on db] 1 volumes, 0 hidden"},
	} {
		var all []api.NodeImpact
		response := w.doAs(HostIdentity{Standing: Remote}, test.token, "GET", api.NodesImpact.Path, "")
		if err := json.Unmarshal(response.Body.Bytes(), &all); err != nil || len(all) != 1 || !all[0].Outage {
			t.Fatalf("%s: %s, want an outage", test.token, response.Body)
		}
		var services []string
		for _, s := range all[0].Services {
			services = append(services, s.JobID+":"+s.DependsOn+" "+s.Reason)
		}
		if got := fmt.Sprintf("%s %d volumes, %d hidden", services, len(all[0].Volumes), all[0].Hidden); got != test.want {
			t.Errorf("%s: %q, want %q", test.token, got, test.want)
		}
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "jobs", "GET", api.NodesImpact.Path, ""); got.Code != http.StatusForbidden {
		t.Errorf("without node:read: %d %s, want 403", got.Code, got.Body)
	}
}
