package cgroup

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMemoryLimitIsTheLowestOfAllAncestors(t *testing.T) {
	const v2, v1 = "30 1 0:26 / AT rw - cgroup2 cgroup2 rw\n", "31 1 0:27 /docker/c AT/memory rw - cgroup cgroup rw,memory\n"
	stat := func(limit string) string { return "rss 1\nhierarchical_memory_limit " + limit + "\ntotal_rss 1\n" }
	for name, c := range map[string]struct {
		mounts, own string
		files       map[string]string
		want        int64
	}{
		"unit":         {v2, "0::/a/b/c\n", map[string]string{"a/b/c/memory.max": "max\n", "a/b/memory.max": "512\n", "a/memory.max": "900\n"}, 512},
		"container":    {v2, "0::/supervisor\n", map[string]string{"memory.max": "512\n"}, 512},
		"sibling":      {v2, "0::/a\n", map[string]string{"a/memory.max": "max\n", "b/memory.max": "512\n"}, 0},
		"v1":           {v2 + v1, "4:memory:/docker/c/a\n0::/\n", map[string]string{"memory/a/memory.stat": stat("512")}, 512},
		"v1 unlimited": {v1, "4:memory:/docker/c\n", map[string]string{"memory/memory.stat": stat("9223372036854771712")}, 0},
		"no cgroups":   {"", "", nil, 0},
	} {
		at := t.TempDir()
		for file, content := range c.files {
			path := filepath.Join(at, file)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got := memoryLimit(fakeProc(t, at, c.mounts, c.own), "self"); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, c.want)
		}
	}
}
