package web

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// fakeImageNode is a node that has a given number of bytes of each part.
type fakeImageNode struct {
	t    *testing.T
	have func(i int, p cluster.ImagePart) int64
}

func (n *fakeImageNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var requested cluster.PushedImage
	if caller := callerOf(r); r.URL.Path != api.NodeImageParts.Path || !caller.Server || json.NewDecoder(r.Body).Decode(&requested) != nil {
		n.t.Errorf("unexpected request %s %s by %+v", r.Method, r.URL, caller)
	}
	have := []int64{}
	for i, p := range requested.Parts {
		have = append(have, n.have(i, p))
	}
	json.NewEncoder(w).Encode(have)
}

func digestNumber(i int) string { return fmt.Sprintf("sha256:%064x", i) }

func testImage(name string, id int) cluster.PushedImage {
	return cluster.PushedImage{Name: name, ID: digestNumber(id), Architecture: "amd64", Parts: []cluster.ImagePart{{Digest: digestNumber(id), Size: 100}, {Digest: digestNumber(7), Size: 1000}}}
}

// TestImagePush checks that responses report missing parts, and finally the holder.
func TestImagePush(t *testing.T) {
	w, ctx := newTestAPI(t), context.Background()
	full := false
	w.node = &fakeImageNode{t, func(i int, p cluster.ImagePart) int64 {
		if full || i == 0 {
			return p.Size
		}
		return 10
	}}
	push := func(image cluster.PushedImage) (*api.ImagePushResponse, error) {
		return w.client.PushImage(ctx, "default", api.ImagePushRequest{Image: image})
	}
	if _, err := push(testImage("docker.io/library/app:1", 1)); err == nil || !strings.Contains(err.Error(), "no node can store it") {
		t.Errorf("without a node: %v, want \"no node can store it\"", err)
	}
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeImages] = "1"
	if err := w.Register(ctx, node); err != nil {
		t.Fatal(err)
	}
	if response, err := push(testImage("docker.io/library/app:1", 1)); err != nil || response.Image != nil || response.NodeID != nodeID || fmt.Sprint(response.Have) != "[100 10]" {
		t.Fatalf("got %+v, %v; want an upload to the node, which has [100 10]", response, err)
	}
	full = true
	response, err := push(testImage("docker.io/library/app:1", 1))
	if err != nil || response.Image == nil || len(response.Image.Holders) != 1 || response.Image.Holders[0] != (cluster.ImageHolder{NodeID: nodeID, Whole: true}) {
		t.Fatalf("got %+v, %v; want an image with 1 complete holder", response, err)
	}
	full = false
	if response, err := push(testImage("docker.io/library/app:latest", 1)); err != nil || response.Image == nil {
		t.Errorf("same image under another name: %+v, %v; want it registered", response, err)
	}
	warnings := testImage("docker.io/library/odd:1", 1)
	warnings.Parts[1].Digest = digestNumber(8)
	if response, err := push(warnings); err != nil || response.Image != nil {
		t.Errorf("same config with a missing layer: %+v, %v; want an upload", response, err)
	}
	if response, err := push(testImage("docker.io/library/app:1", 2)); err != nil || response.Image != nil {
		t.Errorf("another image under the tag: %+v, %v; want an upload", response, err)
	}
	if list, _, err := w.client.Images(ctx, api.Query{}); err != nil || len(list) != 2 || list[0].ID != digestNumber(1) {
		t.Errorf("got %+v, %v; want 2 images, the first with digest 1", list, err)
	}
	for _, wrong := range []cluster.PushedImage{testImage("app:1", 1), testImage("docker.io/library/APP:1", 1), {Name: "docker.io/library/app:1"}} {
		if _, err := push(wrong); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("%+v: %v, want CodeInvalid", wrong, err)
		}
	}
	if _, err := w.client.PushImage(ctx, "*", api.ImagePushRequest{Image: testImage("docker.io/library/app:1", 1)}); err == nil {
		t.Error("a push to the wildcard namespace succeeded")
	}
	if err := w.client.DeleteImage(ctx, "default", "docker.io/library/app:1", false); err != nil {
		t.Error(err)
	}
	if err := w.client.DeleteImage(ctx, "default", "docker.io/library/app:1", true); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Error(err)
	}
}

// TestImagePushPrefersNodeWithBaseLayer pushes images of several repositories, whose names alone would
// spread them over the nodes.
func TestImagePushPrefersNodeWithBaseLayer(t *testing.T) {
	w := newTestAPI(t)
	w.node = &fakeImageNode{t, func(_ int, p cluster.ImagePart) int64 { return p.Size }}
	for i := range byte(4) {
		node := newNode(cluster.ID{0xbb, i}, fmt.Sprint("node", i))
		node.Attributes[cluster.AttributeImages] = "1"
		if err := w.Register(t.Context(), node); err != nil {
			t.Fatal(err)
		}
	}
	receivers := map[string]bool{}
	for i := range 6 {
		response, err := w.client.PushImage(t.Context(), "default", api.ImagePushRequest{Image: testImage(fmt.Sprintf("docker.io/library/app%d:1", i), i)})
		if err != nil {
			t.Fatal(err)
		}
		receivers[response.NodeName] = true
	}
	if len(receivers) != 1 {
		t.Errorf("the shared layer was sent to %v, want 1 node", receivers)
	}
}

func TestImagePushListsJobsOnOldImage(t *testing.T) {
	w, ctx := newTestAPI(t), context.Background()
	w.node = &fakeImageNode{t, func(_ int, p cluster.ImagePart) int64 { return p.Size }}
	w.populate("other")
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeImages] = "1"
	if err := w.Register(ctx, node); err != nil {
		t.Fatal(err)
	}
	run := func(id, kind string) {
		text := strings.Replace(jobText(id), `"Driver": "raw_exec", "Config": {"command": "/bin/true"}`, `"Driver": "docker", "Config": {"image": "app:1"}`, 1)
		text = strings.Replace(text, `"service"`, `"`+kind+`"`, 1)
		var response api.JobRegisterResponse
		if _, err := w.client.Put(ctx, "/v1/jobs", api.Query{}, json.RawMessage(`{"Job": `+text+`}`), &response); err != nil {
			t.Fatal(err)
		}
		if id != "waits" {
			w.placeAlloc(id, response.EvalID)
		}
	}
	run("web", "service")
	run("waits", "service")
	run("sum", "batch")
	for _, c := range []struct {
		id   int
		name string
		want string
	}{{1, "app:1", "[web]"}, {1, "app:1", "[]"}, {2, "app:1", "[web]"}, {3, "app:2", "[]"}} {
		response, err := w.client.PushImage(ctx, "default", api.ImagePushRequest{Image: testImage("docker.io/library/"+c.name, c.id)})
		if err != nil || response.Image == nil || fmt.Sprint(response.Older) != c.want {
			t.Errorf("image %d as %s: %+v, %v; want older jobs %s", c.id, c.name, response, err, c.want)
		}
	}
}

func TestFinishedBatchJobDoesNotBlockImageDelete(t *testing.T) {
	w, ctx := newTestAPI(t), context.Background()
	w.node = &fakeImageNode{t, func(_ int, p cluster.ImagePart) int64 { return p.Size }}
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeImages] = "1"
	if err := w.Register(ctx, node); err != nil {
		t.Fatal(err)
	}
	if _, err := w.client.PushImage(ctx, "default", api.ImagePushRequest{Image: testImage("docker.io/library/app:1", 1)}); err != nil {
		t.Fatal(err)
	}
	text := strings.NewReplacer(`"Driver": "raw_exec", "Config": {"command": "/bin/true"}`, `"Driver": "docker", "Config": {"image": "app:1"}`, `"service"`, `"batch"`).Replace(jobText("sum"))
	var response api.JobRegisterResponse
	if _, err := w.client.Put(ctx, "/v1/jobs", api.Query{}, json.RawMessage(`{"Job": `+text+`}`), &response); err != nil {
		t.Fatal(err)
	}
	alloc := w.placeAlloc("sum", response.EvalID)
	remove := func() error { return w.client.DeleteImage(ctx, "default", "docker.io/library/app:1", false) }
	if err := remove(); err == nil || !strings.Contains(err.Error(), `job "sum" uses it`) {
		t.Errorf("delete while the job runs: %v, want an error that names the job", err)
	}
	w.apply(&state.ReportAllocs{At: 9, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientComplete}}})
	if err := remove(); err != nil {
		t.Error(err)
	}
}

// TestNodeAccessToPushedImages allows only holders and nodes with allocations of the namespace.
func TestNodeAccessToPushedImages(t *testing.T) {
	w := newTestAPI(t)
	for id, name := range map[cluster.ID]string{nodeID: "one", otherID: "two"} {
		if err := w.Register(t.Context(), newNode(id, name)); err != nil {
			t.Fatal(err)
		}
	}
	image := testImage("docker.io/library/app:1", 1)
	image.Namespace, image.Holders = "default", []cluster.ImageHolder{{NodeID: nodeID, Whole: true}}
	swap, err := w.Snapshot().PutImage(&image)
	if err != nil {
		t.Fatal(err)
	}
	w.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}})
	sn := w.Snapshot()
	if !canReadImages(sn, nodeID, "default") || canReadImages(sn, otherID, "default") || canReadImages(sn, nodeID, "shop") {
		t.Error("without allocations, want only the holder to have access, in the image's namespace only")
	}
	for _, c := range []struct {
		node      cluster.ID
		namespace string
		want      int
	}{{nodeID, "default", 1}, {nodeID, "shop", 0}, {nodeID, "*", 0}, {otherID, "default", 0}} {
		if names, err := w.asNode(c.node).ImagesLike(t.Context(), c.node, c.namespace, "docker.io/library/app:2"); err != nil || len(names) != c.want {
			t.Errorf("%+v: %q, %v; want %d names", c, names, err, c.want)
		}
	}
}

func TestImagesRequireNamespaceCapabilities(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"looks": `namespace "shop" { policy = "read" }`, "runs": `namespace "shop" { policy = "write" }`,
		"web": "namespace \"shop\" {\n job \"web\" { policy = \"write\" }\n}"})
	w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: "shop"}})
	text, _ := json.Marshal(api.ImagePushRequest{Image: testImage("docker.io/library/app:1", 1)})
	for _, c := range []struct {
		token, method, namespace string
		want                     int
	}{
		{"looks", "PUT", "shop", 403}, {"runs", "PUT", "shop", 400}, {"runs", "PUT", "default", 403}, {"", "PUT", "shop", 403},
		{"looks", "DELETE", "shop", 403}, {"runs", "DELETE", "shop", 404}, {"web", "DELETE", "shop", 403},
	} {
		got := w.doAs(HostIdentity{Standing: Remote}, c.token, c.method, api.ImagePush.URL("docker.io/library/app:1")+"?namespace="+c.namespace, string(text))
		if got.Code != c.want {
			t.Errorf("%+v: %d %s, want %d", c, got.Code, got.Body, c.want)
		}
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "web", "DELETE", api.ImagePush.URL("registry.example:5000/team/web:1")+"?namespace=shop", ""); got.Code != 404 {
		t.Errorf("image named like the job: %d %s, want 404", got.Code, got.Body)
	}
	if got := w.doAs(HostIdentity{Standing: Remote}, "looks", "GET", "/v1/images?namespace=shop", ""); got.Code != 200 || strings.TrimSpace(got.Body.String()) != "[]" {
		t.Errorf("got %d %s, want 200 []", got.Code, got.Body)
	}
}

func TestImageContentAndAvailability(t *testing.T) {
	w, ctx := newTestAPI(t), t.Context()
	w.node = &fakeImageNode{t, func(_ int, p cluster.ImagePart) int64 { return p.Size }}
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeImages] = "1"
	if err := w.Register(ctx, node); err != nil {
		t.Fatal(err)
	}
	pushed, err := w.client.PushImage(ctx, "default", api.ImagePushRequest{Image: testImage("docker.io/library/app:1", 1)})
	if err != nil {
		t.Fatal(err)
	}
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	body, err := w.client.ReadImagePart(ctx, pushed.Image, nodeID, pushed.Image.Parts[1])
	if err != nil {
		t.Fatal(err)
	}
	body.Close()
	if _, err := w.client.ReadImagePart(ctx, pushed.Image, nodeID, cluster.ImagePart{Digest: digestNumber(9)}); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("a part of another image: %v, want CodeNotFound", err)
	}
	for _, status := range []string{cluster.NodeStatusDown, cluster.NodeStatusReady} {
		if _, err := w.Apply(ctx, &state.NodeStatus{At: 1, ID: nodeID, Status: status}); err != nil {
			t.Fatal(err)
		}
		list, _, err := w.client.ImageList(ctx, api.Query{})
		if err != nil || len(list) != 1 || list[0].Available() != (status == cluster.NodeStatusReady) {
			t.Errorf("with its node %s: %+v, %v; want 1 image, available only on a ready node", status, list, err)
		}
	}
}
