package agent

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// fleetContainerDriver is a fake container driver that reads a task's whole image before starting
// it. The image must have been pushed.
type fleetContainerDriver struct {
	*fleetNode
	pushed *imagedist.Distributor
}

func (c fleetContainerDriver) Start(ctx context.Context, task driver.Task, status func(string)) error {
	name, _ := task.Config["image"].(string)
	ref, err := image.Parse(name)
	if err != nil {
		return err
	}
	meant, err := image.ResolvePushed(ctx, c.pushed, task.Namespace, ref, false)
	if err == nil && meant == nil {
		err = driver.Invalidf("no registry has image %q", name)
	}
	if err == nil {
		err = image.WriteArchive(ctx, io.Discard, c.pushed, meant, name, func(string) {})
	}
	if err != nil {
		return err
	}
	return c.fleetNode.Start(ctx, task, status)
}

// fleetImage returns an image and its blobs: a configuration and one layer.
func fleetImage(t testing.TB, text string) (img cluster.PushedImage, parts [][]byte) {
	t.Helper()
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	if err := w.WriteHeader(&tar.Header{Name: "text", Mode: 0o644, Size: int64(len(text))}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	digest := func(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }
	config, err := json.Marshal(map[string]any{"architecture": runtime.GOARCH, "os": "linux", "rootfs": map[string]any{"type": "layers", "diff_ids": []string{digest(layer.Bytes())}}})
	if err != nil {
		t.Fatal(err)
	}
	parts = [][]byte{config, layer.Bytes()}
	img = cluster.PushedImage{ID: digest(config), Architecture: runtime.GOARCH}
	for _, content := range parts {
		img.Parts = append(img.Parts, cluster.ImagePart{Digest: digest(content), Size: int64(len(content))})
	}
	return img, parts
}

// zstdFrame wraps content, at most 128 KB, in a zstd frame with one uncompressed block.
func zstdFrame(content []byte) []byte {
	const last = 1
	frame := binary.LittleEndian.AppendUint32([]byte("\x28\xb5\x2f\xfd\x00\x50"), uint32(len(content)<<3|last))
	return append(frame[:len(frame)-1], content...) // the block header has three bytes
}

// push uploads an image through a node, as `cluster image push` does.
func (f *fleet) push(through *fleetNode, name, text string) {
	f.t.Helper()
	ctx, img, parts := f.t.Context(), cluster.PushedImage{}, [][]byte(nil)
	img, parts = fleetImage(f.t, text)
	img.Name = name
	req := api.ImagePushRequest{Image: img}
	for range 2 {
		resp, err := through.client.PushImage(ctx, cluster.DefaultNamespace, req)
		if err != nil {
			f.t.Fatalf("%s: %v", fakeNow(), err)
		}
		if resp.Image != nil {
			f.logEvent("push %s through %s", name, through.name)
			return
		}
		req.NodeID = resp.NodeID
		for i, open := range img.Parts {
			if have, err := through.client.PushImagePart(ctx, cluster.DefaultNamespace, resp.NodeID, open, 0, bytes.NewReader(zstdFrame(parts[i]))); err != nil || have != open.Size {
				f.t.Fatalf("%s: part %d: stored %d bytes, %v; want %d", fakeNow(), i, have, err, open.Size)
			}
		}
	}
	f.t.Fatalf("%s: image %s was pushed but is not stored", fakeNow(), name)
}

// imageHolders returns the nodes that have the whole image. It fails the test if a copy is
// incomplete.
func (f *fleet) imageHolders(name string) (all []*fleetNode) {
	f.t.Helper()
	for img := range f.leader().agent.server.Snapshot().Images(cluster.DefaultNamespace) {
		for _, node := range img.Holders {
			at := slices.IndexFunc(f.nodes, func(n *fleetNode) bool { return n.id == node.NodeID })
			if img.Name == name && !node.Whole {
				f.t.Errorf("%s: node %s does not have image %s yet", fakeNow(), f.nodes[at].name, name)
			} else if img.Name == name {
				all = append(all, f.nodes[at])
			}
		}
	}
	return all
}

// Both original holders of an image fail in turn. A third node gets a copy in between, and a node
// that never had the image starts it from that copy.
func TestPushedImageSurvivesLossOfHolders(t *testing.T) {
	testhost.Slow(t)
	runFleet(t, 1, 1, 4, func(f *fleet) {
		const name = "docker.io/library/app:1"
		f.advance(30 * time.Second)
		f.push(f.nodes[0], name, "what only the cluster has")
		f.advance(20 * time.Second)
		first := f.imageHolders(name)
		if len(first) != cluster.ImageCopies {
			f.t.Fatalf("%s: %d nodes store the image, want %d", fakeNow(), len(first), cluster.ImageCopies)
		}
		f.logEvent("crash %s", first[0].name)
		first[0].crash(true)
		f.advance(4 * time.Minute)
		if now := f.imageHolders(name); !slices.Equal(now, first) {
			f.t.Errorf("%s: a replica was replaced after only a short outage", fakeNow())
		}
		f.advance(3 * time.Minute)
		second := f.imageHolders(name)
		if len(second) != cluster.ImageCopies || slices.Contains(second, first[0]) || !slices.Contains(second, first[1]) {
			f.t.Fatalf("%s: %d nodes store the image, want a new replica in place of the lost one", fakeNow(), len(second))
		}
		f.logEvent("crash %s", first[1].name)
		first[1].crash(true)
		f.advance(20 * time.Second)

		job := (&simNode{rng: f.rng}).randomJob("app")
		job.Type = cluster.JobTypeSystem
		group := &job.TaskGroups[0]
		group.Count, group.Migrate, group.ReschedulePolicy = 1, nil, nil
		group.Tasks[0].Driver, group.Tasks[0].Config = "docker", map[string]any{"image": "app:1"}
		f.mu.Lock()
		f.limit["app"] = len(f.nodes)
		f.mu.Unlock()
		if _, err := f.nodes[0].client.RegisterJob(f.t.Context(), job, api.RegisterOptions{}); err != nil {
			f.t.Fatalf("%s: %v", fakeNow(), err)
		}
		f.advance(20 * time.Second)
		for _, n := range f.nodes[1:] {
			if want := !slices.Contains(first, n); n.runningTasks("app") != map[bool]int{true: 1}[want] {
				f.t.Errorf("%s: %s runs %d allocations, want 1 if it is up (up: %t) and 0 otherwise", fakeNow(), n.name, n.runningTasks("app"), want)
			}
		}

		for _, n := range first {
			n.recoverNode()
		}
		f.advance(time.Minute)
		if now := f.imageHolders(name); len(now) != cluster.ImageCopies {
			f.t.Errorf("%s: after all nodes returned, %d store the image, want %d", fakeNow(), len(now), cluster.ImageCopies)
		}
		for _, n := range f.nodes[1:] {
			if n.runningTasks("app") != 1 || strings.Contains(n.log.String(), "cannot store a pushed image") {
				f.t.Errorf("%s: %s runs %d allocations, want 1 and no image storage error in its log", fakeNow(), n.name, n.runningTasks("app"))
			}
		}
	})
}
