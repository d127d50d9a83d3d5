package web

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// laggingCore is a follower that receives the leader's newest writes only when it catches up.
type laggingCore struct {
	*testAPI
	catchUp func() (lagging bool)
}

func (c laggingCore) CatchUp(context.Context) bool { return c.catchUp() }

func TestFollowerReadsYourWrites(t *testing.T) {
	id := cluster.ID{5}
	pending := func(w *testAPI) {
		w.apply(&state.UpsertVolume{Volume: &cluster.Volume{ID: id, Namespace: "default", Name: "data", NodeID: nodeID, State: cluster.VolumePending}})
	}
	newest := func(w *testAPI) {
		v := *w.Snapshot().Volume(id)
		v.State = cluster.VolumeReady
		w.apply(&state.UpsertVolume{Volume: &v, Seen: v.ModifyIndex})
		w.apply(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "shop"}})
	}
	for _, request := range []struct{ method, path, body, want string }{
		{"PUT", api.VolumeDataWrite.URL(id.String()), "backup", "restored"},
		{"PUT", "/v1/search?namespace=shop", `{"Prefix": "sh", "Context": "namespaces"}`, `["shop"]`},
	} {
		for _, slow := range []bool{false, true} {
			_, follower, leader, _ := newPartitionedServers(t)
			leader.node = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("restored")) })
			pending(follower)
			pending(leader)
			newest(leader)
			follower.handler.(*apiHandler).Core = laggingCore{follower, func() bool {
				if !slow {
					newest(follower)
					follower.forward, follower.node = nil, leader.node
				}
				return slow
			}}
			if got := follower.serve(request.method, request.path, request.body); got.Code != http.StatusOK || !strings.Contains(got.Body.String(), request.want) {
				t.Errorf("%s, slow follower %v: %d %s; want 200 %q", request.path, slow, got.Code, got.Body, request.want)
			}
		}
	}
}

func TestFollowerCatchesUpWithLeader(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	servers := c.growToThree(c.bootstrap())
	leader, follower := servers[0], servers[1]
	for _, name := range []string{"a", "b", "c"} {
		if _, err := leader.Apply(t.Context(), &state.UpsertNamespace{Namespace: &cluster.Namespace{Name: name}}); err != nil {
			t.Fatal(err)
		}
		if lagging := follower.CatchUp(t.Context()); !lagging && follower.Snapshot().Namespace(name) == nil {
			t.Errorf("the follower claims to be up to date without namespace %q", name)
		}
	}
}
