package agent

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/testhost"
)

// containerNode is a testNode whose tasks are containers.
type containerNode struct{ *testNode }

func (containerNode) Mounts() driver.Mounts { return docker.Mounts }

// probeImageArchive returns a `docker save` archive of an image that contains only the probe
// binary.
func probeImageArchive(t testing.TB) string {
	t.Helper()
	program, err := os.ReadFile(drivertest.Probe(t))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	pack := func(name string, files map[string][]byte) []byte {
		path := filepath.Join(dir, name)
		file, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		w := tar.NewWriter(file)
		for name, content := range files {
			w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content)), Typeflag: tar.TypeReg})
			w.Write(content)
		}
		w.Close()
		file.Seek(0, io.SeekStart)
		content, err := io.ReadAll(file)
		file.Close()
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	layer := pack("layer", map[string][]byte{"probe": program})
	config, _ := json.Marshal(map[string]any{"architecture": runtime.GOARCH, "os": "linux", "config": map[string]any{},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}}})
	manifest, _ := json.Marshal([]map[string]any{{"Config": "config.json", "RepoTags": []string{"probe:1"}, "Layers": []string{"layer.tar"}}})
	pack("image.tar", map[string][]byte{"manifest.json": manifest, "config.json": config, "layer.tar": layer})
	return filepath.Join(dir, "image.tar")
}

// TestContainersWithoutAnEngine runs the driver conformance suite with the built-in runtime.
func TestContainersWithoutAnEngine(t *testing.T) {
	testhost.NeedsNamespaces(t)
	t.Parallel()
	saved := probeImageArchive(t)
	drivertest.Test(t, drivertest.Config{
		Parallel: true,
		Open: openOrRestart(func(t *testing.T) containerNode {
			dir := t.TempDir()
			images, err := image.Open(filepath.Join(dir, "images"), image.Settings{})
			if err == nil {
				_, err = images.Load(t.Context(), saved, nil)
			}
			if err != nil {
				t.Fatal(err)
			}
			return containerNode{newTestNode(t, testNodeConfig{Containers: dir})}
		}),
		Command: func(task *driver.Task, args ...string) {
			list := make([]any, len(args))
			for i := range args {
				list[i] = args[i]
			}
			task.Config = map[string]any{"image": "probe:1", "command": "/probe", "args": list}
		},
		Terminal: func(task *driver.Task) { task.Config["tty"] = true },
	})
}
