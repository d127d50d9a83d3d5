//go:build linux

package docker

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/cluster/cluster/cluster"
)

// newDriverOn returns a driver of the node, whose engine is handler.
func newDriverOn(t *testing.T, node cluster.ID, handler http.HandlerFunc) *Driver {
	t.Helper()
	dir, err := os.MkdirTemp("", "fake") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.44")
		w.Header().Set("Content-Type", "application/json")
		handler(w, r)
	}))
	server.Listener.Close()
	if server.Listener, err = net.Listen("unix", filepath.Join(dir, "sock")); err != nil {
		t.Fatal(err)
	}
	server.Start()
	t.Cleanup(server.Close)
	return newTestDriver(t, Config{Options: testOptions("unix://" + filepath.Join(dir, "sock")), Dir: t.TempDir(), NodeID: node})
}

func TestRemovingAVolumeDestroysOnlyOwnExitedContainers(t *testing.T) {
	node := cluster.ID{7}
	for name, c := range map[string]struct {
		node      cluster.ID
		state     container.ContainerState
		destroyed bool
	}{
		"own":             {node, container.StateCreated, true},
		"running":         {node, container.StateRunning, false},
		"of another node": {cluster.ID{8}, container.StateCreated, false},
	} {
		var touched atomic.Bool
		d := newDriverOn(t, node, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasSuffix(r.URL.Path, "/containers/json"):
				json.NewEncoder(w).Encode([]container.Summary{{ID: "user", State: c.state,
					Labels: map[string]string{labelNode: c.node.String(), labelAlloc: "a", labelTask: "t"},
					Mounts: []container.MountPoint{{Type: mount.TypeVolume, Name: "data"}}}})
			case strings.Contains(r.URL.Path, "/containers/user"):
				touched.Store(true)
				http.Error(w, `{"message": "refused"}`, http.StatusBadRequest)
			case strings.HasSuffix(r.URL.Path, "/volumes/data"):
				http.Error(w, `{"message": "in use"}`, http.StatusConflict)
			}
		})
		if err := d.RemoveVolume(t.Context(), "data"); err == nil || touched.Load() != c.destroyed {
			t.Errorf("%s: %v; the container was destroyed: %v", name, err, touched.Load())
		}
	}
}

func TestMakeVolumeRefusesAVolumeWithData(t *testing.T) {
	dir := t.TempDir()
	d := newDriverOn(t, cluster.ID{7}, func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(map[string]string{"Name": "data", "Driver": "local", "Mountpoint": dir})
	})
	if _, err := d.MakeVolume(t.Context(), "data"); err != nil {
		t.Fatalf("an empty volume: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "rows"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := d.MakeVolume(t.Context(), "data"); err == nil || !strings.Contains(err.Error(), "already has a volume") {
		t.Errorf("a volume with data: %v, want a refusal", err)
	}
}
