package web

import (
	"net/http"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestPushedImageIsResolvedByItsHolder(t *testing.T) {
	w, ctx := newTestAPI(t), t.Context()
	w.node = &fakeImageNode{t, func(_ int, p cluster.ImagePart) int64 { return p.Size }}
	node, unknown := newNode(nodeID, "one"), cluster.ID{0x77}
	node.Attributes[cluster.AttributeImages] = "1"
	if err := w.Register(ctx, node); err != nil {
		t.Fatal(err)
	}
	if _, err := w.client.PushImage(ctx, "default", api.ImagePushRequest{Image: testImage("docker.io/library/app:1", 1)}); err != nil {
		t.Fatal(err)
	}
	w.node = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(`{"Pushed":true}`)) })
	if found, err := w.client.ResolveImage(ctx, unknown, "default", "app:1"); err != nil || !found.Pushed {
		t.Errorf("got %+v, %v; want a pushed image", found, err)
	}
	if _, err := w.client.ResolveImage(ctx, unknown, "default", "app:2"); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("an unknown node must not look like a missing image: %v", err)
	}
	if _, err := w.Apply(ctx, &state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusDown}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.client.ResolveImage(ctx, nodeID, "default", "app:1"); cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("without a live holder: %v, want CodeUnavailable", err)
	}
}
