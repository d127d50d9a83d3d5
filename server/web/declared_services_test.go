package web

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestDeclaredServicesFollowJobs(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "one"}})
	job := strings.NewReplacer(`"Provider"`, `"PortLabel": "http", "Provider"`, `"Tasks"`, `"Networks": [{"DynamicPorts": [{"Label": "http"}]}], "Tasks"`).Replace(taggedJob("shop", "default", "a"))
	if got := w.do("PUT", "/v1/jobs", `{"Job": `+job+`}`); got.status != 200 {
		t.Fatal(got.body)
	}
	list := func(digest string) *api.SelfDeclaredServicesResponse {
		t.Helper()
		response, err := w.asNode(nodeID).DeclaredServices(t.Context(), nodeID, api.Query{Params: url.Values{"digest": {digest}}})
		if err != nil {
			t.Fatal(err)
		}
		return response
	}
	first := list("")
	if fmt.Sprint(first.Names) != "[{default shop }]" || first.Index < w.store.Snapshot().Job("default", "shop").JobModifyIndex {
		t.Errorf("after the registration: %+v, want only shop, at the job's index or later", first)
	}
	if same := list(first.Digest); same.Names != nil || same.Digest != first.Digest || len(list("").Names) != 1 {
		t.Errorf("an unchanged list: %+v, want the same digest and no names", same)
	}
	if got := w.do("DELETE", "/v1/job/shop", ""); got.status != 200 {
		t.Fatal(got.body)
	}
	if stopped := list(first.Digest); stopped.Names != nil || stopped.Digest == first.Digest {
		t.Errorf("after the job was stopped: %+v, want a new digest and no names", stopped)
	}
}
