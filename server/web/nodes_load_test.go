package web

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestNodeLoads(t *testing.T) {
	w := newTestAPI(t)
	a := w.populate("web", "shop", "api")[0]
	find := func(jobs int) (found api.NodeLoad) {
		t.Helper()
		loads, _, err := w.client.NodeLoads(t.Context(), jobs, api.Query{Namespace: cluster.AllNamespaces})
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range loads {
			if l.NodeID == a.NodeID {
				found = l
			}
		}
		return found
	}
	if l := find(0); l.Instances != 3 || len(l.Jobs) != 3 || l.Jobs[0].JobID != "api" || l.Jobs[0].Instances != 1 || l.MoreJobs != 0 || l.CPU == 0 || l.MemoryMB == 0 {
		t.Errorf("all jobs: %+v, want 3 allocations of 3 jobs with their resources", l)
	}
	if l := find(2); l.Instances != 3 || len(l.Jobs) != 2 || l.MoreJobs != 1 {
		t.Errorf("two jobs: %+v, want 3 allocations, 2 jobs and 1 more", l)
	}
	if got := w.do("GET", "/v1/nodes/loads?jobs=-1", ""); got.status != 400 {
		t.Errorf("jobs=-1: %d %s, want 400", got.status, got.body)
	}
	for id, want := range map[string]int{a.NodeID.String(): 3, (cluster.ID{99}).String(): 0} {
		list, _, err := w.client.Allocations(t.Context(), api.Query{Params: map[string][]string{"node_id": {id}}})
		if err != nil || len(list) != want {
			t.Errorf("allocations of node %s: %d, %v; want %d", id, len(list), err, want)
		}
	}
}
