package cgroup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMissingControllersAreFound(t *testing.T) {
	const v2, v1 = "30 1 0:26 / AT rw - cgroup2 cgroup2 rw\n", "31 1 0:27 / AT/cpu rw - cgroup cgroup rw,cpu,cpuacct\n"
	for name, c := range map[string]struct{ mounts, unified, want string }{
		"complete":        {v2, "cpuset cpu io memory pids\n", ""},
		"Raspberry Pi OS": {v2, "cpuset cpu io pids\n", "memory"},
		"hybrid":          {v2 + v1, "memory\n", "pids"},
		"no cgroups":      {"", "", "cpu memory pids"},
	} {
		at := t.TempDir()
		if err := os.WriteFile(filepath.Join(at, "cgroup.controllers"), []byte(c.unified), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(Missing(hostControllers(fakeProc(t, at, c.mounts, "0::/\n"))), " "); got != c.want {
			t.Errorf("%s: missing %q, want %q", name, got, c.want)
		}
	}
}
