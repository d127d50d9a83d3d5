//go:build linux

package docker

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
)

// TestNamedVolumes tracks a task's volumes until they can be migrated, across an agent restart and
// with foreign containers.
func TestNamedVolumes(t *testing.T) {
	o, dir, node := testOptions(sharedEngine(t)), t.TempDir(), cluster.ID{7}
	o.Volumes.Enabled = true
	d := newTestDriver(t, Config{Options: o, Dir: dir, NodeID: node})
	api := d.engine.api()
	task := probeTask(t, d, "serve")
	task.NodeID = node
	task.Config["mount"] = []any{
		map[string]any{"type": "volume", "target": "/plain", "source": "named-plain"},
		map[string]any{"type": "volume", "target": "/other", "source": "named-other", "volume_options": []any{
			map[string]any{"driver_config": []any{map[string]any{"options": []any{map[string]any{"type": "tmpfs", "device": "tmpfs"}}}}}}},
		map[string]any{"type": "volume", "target": "/nameless"},
	}
	if err := d.Start(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	if busy, err := d.Busy(t.Context()); err != nil || !slices.Equal(busy, []string{task.ID}) {
		t.Errorf("running tasks = %q, %v; want the started one", busy, err)
	}
	if err := d.Signal(t.Context(), task.ID, "SIGTERM"); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Wait(t.Context(), task.ID); err != nil {
		t.Fatal(err)
	}
	if err := d.Destroy(t.Context(), task.ID); err != nil {
		t.Fatal(err)
	}
	d = newTestDriver(t, Config{Options: o, Dir: dir, NodeID: node})
	if busy, err := d.Busy(t.Context()); err != nil || len(busy) > 0 {
		t.Errorf("running tasks at the end = %q, %v; want none", busy, err)
	}
	if _, err := api.VolumeCreate(t.Context(), client.VolumeCreateOptions{Name: "named-by-others"}); err != nil {
		t.Fatal(err)
	}
	volumes := func() ([]NamedVolume, error) { // excludes the volumes of other tests
		found, err := d.NamedVolumes(t.Context())
		return slices.DeleteFunc(found, func(v NamedVolume) bool { return !strings.HasPrefix(v.Name, "named-") }), err
	}
	found, err := volumes()
	if len(found) != 3 || found[2].Name != "named-by-others" || found[2].Stays == "" {
		t.Errorf("volumes = %+v, %v; want the unused one listed but not migrated", found, err)
	}
	if _, err := api.VolumeRemove(t.Context(), "named-by-others", client.VolumeRemoveOptions{}); err != nil {
		t.Error(err)
	}
	found, err = volumes()
	if err != nil || len(found) != 2 || found[0].Name != "named-other" || found[0].Stays == "" || found[1].Name != "named-plain" || found[1].Stays != "" || found[1].Shared != "" {
		t.Fatalf("volumes = %+v, %v; want named-other and named-plain", found, err)
	}
	if err := os.WriteFile(filepath.Join(found[1].Folder, "file"), nil, 0o600); err != nil {
		t.Error(err)
	}
	if _, err := d.MakeVolume(t.Context(), "named-plain"); err == nil || !strings.Contains(err.Error(), "docker volume rm named-plain") {
		t.Errorf("creating a volume that is not empty: %v, want advice to remove it", err)
	}

	other, err := api.ContainerCreate(t.Context(), client.ContainerCreateOptions{Name: "somebody", Config: &container.Config{Image: probeImage, Cmd: []string{"/probe", "serve"}},
		HostConfig: &container.HostConfig{Binds: []string{"named-plain:/mine"}}})
	if err != nil {
		t.Fatal(err)
	}
	if found, err := volumes(); err != nil || found[1].Shared != "somebody" {
		t.Errorf("with a foreign container, the volumes are %+v, %v; want one marked as shared", found, err)
	}
	if _, err := api.ContainerStart(t.Context(), other.ID, client.ContainerStartOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.NamedVolumes(t.Context()); err == nil || !strings.Contains(err.Error(), `"somebody"`) {
		t.Errorf("while a foreign container runs: error = %v, want one that names it", err)
	}
	if _, err := api.ContainerRemove(t.Context(), other.ID, client.ContainerRemoveOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.RemoveVolume(t.Context(), "named-plain"), d.RemoveVolume(t.Context(), "named-plain"), d.RemoveVolume(t.Context(), "named-other")); err != nil {
		t.Error(err)
	}
	if found, err := volumes(); err != nil || len(found) > 0 {
		t.Errorf("volumes at the end = %+v, %v; want none", found, err)
	}
}
