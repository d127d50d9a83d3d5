package main

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/server/api"
)

// containers measures the built-in runtime: the start latency of a container whose image is
// present, and the agent's overhead for many containers.
//
// The 200 starts take 4.6 s of CPU in our processes: most for the containers, then networks, then
// journals. On a busy host they take three to four times as long, because the kernel shares the
// CPUs among cgroups first, and the agent and all its tasks are in one. The published results used
// a higher CPU weight than other processes.
func (b *bench) containers(ctx context.Context) (err error) {
	images, err := imageHandler()
	if err != nil {
		return err
	}
	image := httptest.NewServer(images)
	defer image.Close()
	a, err := b.startWithRuntime(ctx, "containers")
	if err != nil {
		return err
	}
	defer a.stop()
	box := func(args ...string) map[string]any {
		t := task("/bench", args...)
		t["Driver"], t["Resources"] = "docker", map[string]any{"CPU": 15, "MemoryMB": 20}
		settings := t["Config"].(map[string]any)
		settings["image"], settings["volumes"] = strings.TrimPrefix(image.URL, "http://")+"/bench:1", []string{b.dir + ":/out"}
		return t
	}
	var all []time.Duration
	for i := range b.jobs + 1 {
		id := "box-" + strconv.Itoa(i)
		begin := time.Now()
		if err := a.register(ctx, id, "batch", 1, box("stamp", "/out/"+id)); err != nil {
			return err
		}
		at, err := awaitStamp(ctx, filepath.Join(b.dir, id))
		if err != nil {
			return err
		}
		if i > 0 { // the first start includes the pull
			all = append(all, at.Sub(begin))
		}
		if err := a.awaitDead(ctx, id); err != nil {
			return err
		}
		if _, err := a.api.DeregisterJob(ctx, id, true, api.Query{}); err != nil {
			return err
		}
	}
	fmt.Printf("containers: job submitted to container running: %s\n", summarize(all))
	return b.measureIdleTasks(ctx, a, box("rest"))
}

// startWithRuntime is startOnDisk with the built-in container runtime, even if the host has Docker.
func (b *bench) startWithRuntime(ctx context.Context, name string) (*agent, error) {
	config := filepath.Join(b.dir, "containers.hcl")
	if err := os.WriteFile(config, []byte("plugin \"docker\" {\n  config {\n    engine = \"built-in\"\n    volumes { enabled = true }\n  }\n}\n"), 0o644); err != nil {
		return nil, err
	}
	return b.startOnDisk(ctx, name, "-config", config)
}

// imageHandler returns a registry whose only image, bench:1, contains this program.
func imageHandler() (http.Handler, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	program, err := os.ReadFile(self)
	if err != nil {
		return nil, err
	}
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	err = w.WriteHeader(&tar.Header{Name: "bench", Mode: 0o755, Size: int64(len(program))})
	if err == nil {
		_, err = w.Write(program)
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	parts := map[string][]byte{}
	add := func(kind string, content []byte) map[string]any {
		name := fmt.Sprintf("sha256:%x", sha256.Sum256(content))
		parts[name] = content
		return map[string]any{"mediaType": "application/vnd.oci.image." + kind, "digest": name, "size": len(content)}
	}
	files := add("layer.v1.tar", layer.Bytes())
	config, err := json.Marshal(map[string]any{"os": "linux", "architecture": runtime.GOARCH, "rootfs": map[string]any{"type": "layers", "diff_ids": []any{files["digest"]}}})
	if err != nil {
		return nil, err
	}
	const manifestType = "application/vnd.oci.image.manifest.v1+json"
	manifest, err := json.Marshal(map[string]any{"schemaVersion": 2, "mediaType": manifestType, "config": add("config.v1+json", config), "layers": []any{files}})
	if err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch content, there := parts[path.Base(q.URL.Path)]; {
		case strings.Contains(q.URL.Path, "/manifests/"):
			w.Header().Set("Content-Type", manifestType)
			_, _ = w.Write(manifest)
		case there:
			_, _ = w.Write(content)
		}
	}), nil
}
