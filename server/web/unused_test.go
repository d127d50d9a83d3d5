package web

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/unused"
	"github.com/cluster/cluster/server/state"
)

func TestUnusedObjectsAreShownOnlyToTheirReaders(t *testing.T) {
	w, id := newTestAPI(t), cluster.ID{7}
	w.apply(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "prod"}})
	node := newNode(nodeID, "one")
	if err := w.Register(t.Context(), node.WithVolumeCopies([]cluster.Volume{{ID: id, Namespace: "prod", Name: "data", HostPath: "/old"}})); err != nil {
		t.Fatal(err)
	}
	swap, _ := w.Snapshot().PutImage(&cluster.PushedImage{Namespace: "prod", Name: "docker.io/library/app:1"})
	w.apply(&state.SwapMeta{Swaps: []state.MetaSwap{swap}})
	w = w.requireAuth(map[string]string{
		"all":  `namespace "*" { policy = "read" }`,
		"jobs": `namespace "prod" { capabilities = ["read-job"] }`,
		"one job": `namespace "prod" {
			job "web" { policy = "read" }
		}`,
		"default": `namespace "default" { policy = "read" }`,
		"project": `namespace "prod" { policy = "write" }
			host_volume "shop_*" { policy = "write" }`,
		"team": `namespace "prod" { policy = "write" }
			host_volume "*" { policy = "write" }`,
	})
	for token, want := range map[string]int{"all": 2, "project": 1, "team": 0} {
		if body := w.expect(token, "GET /v1/unused?namespace=prod", "", 200, ""); strings.Count(body, `"Kind"`) != 2 || strings.Count(body, `"Forbidden"`) != want {
			t.Errorf("%s sees %s, want two objects, of which %d are forbidden", token, body, want)
		}
	}
	for token, want := range map[string]int{"all": 2, "jobs": 1, "default": 0} {
		if body := w.expect(token, "GET /v1/unused?namespace=*", "", 200, ""); strings.Count(body, `"Kind"`) != want {
			t.Errorf("%s sees %s, want %d objects", token, body, want)
		}
	}
	w.expect("all", "GET /v1/unused", "", 200, "[]")
	w.expect("one job", "GET /v1/unused?namespace=prod", "", 403, "for all jobs")
	w.expect("default", "GET "+api.VolumeSizeRead.URL(id.String())+"?node_id="+nodeID.String(), "", 404, `in namespace "default"`)
}

func TestPushKeepsARepositoryAtItsTagLimit(t *testing.T) {
	w, node := newTestAPI(t), newNode(nodeID, "one")
	w.node = &fakeImageNode{t, func(_ int, p cluster.ImagePart) int64 { return p.Size }}
	node.Attributes[cluster.AttributeImages] = "1"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	removed := ""
	for i := range unused.MaxTags + 1 {
		response, err := w.client.PushImage(t.Context(), "default", api.ImagePushRequest{Image: testImage(fmt.Sprint("docker.io/library/app:", i), 1)})
		if err != nil {
			t.Fatal(err)
		}
		removed += response.Removed
	}
	if list, _, err := w.client.Images(t.Context(), api.Query{}); err != nil || len(list) != unused.MaxTags || removed != "app:0" {
		t.Errorf("%d images, %v, after the removal of %q; want %d without app:0", len(list), err, removed, unused.MaxTags)
	}
}
