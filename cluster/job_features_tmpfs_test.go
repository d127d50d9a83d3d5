package cluster

import "testing"

func TestTmpfsOwnerNeedsFeatureLevel2(t *testing.T) {
	for option, want := range map[string]int{"size": 0, "uid": 2, "gid": 2} {
		mount := map[string]any{"type": "tmpfs", "tmpfs_options": []any{map[string]any{option: 1.0}}}
		g := TaskGroup{Tasks: []Task{{Driver: "docker", Config: map[string]any{"image": "app", "mount": []any{mount}}}}}
		if got, _ := g.FeatureLevel(); got != want {
			t.Errorf("feature level with %s = %d, want %d", option, got, want)
		}
	}
}
