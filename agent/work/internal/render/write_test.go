package render

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// bindDriver mounts the path in a task's option "source".
type bindDriver struct{ driver.Driver }

func (bindDriver) BindSources(_ string, config map[string]any) []string {
	source, _ := config["source"].(string)
	return []string{source}
}

func TestOnlyMountedTemplatesAreRewrittenInPlace(t *testing.T) {
	a := &cluster.Allocation{TaskGroup: "g", Job: &cluster.Job{TaskGroups: []cluster.TaskGroup{{Name: "g", Tasks: []cluster.Task{
		{Name: "web", Driver: "fake", Config: map[string]any{"source": "${NOMAD_TASK_DIR}/own"}},
		{Name: "side", Driver: "fake", Config: map[string]any{"source": "../alloc/shared"}},
	}}}}}
	dir := t.TempDir()
	r := &Renderer{Alloc: a, Spec: &a.Group().Tasks[0], Node: new(cluster.Node), Dirs: allocfs.Dir(dir), Drivers: map[string]driver.Driver{"fake": bindDriver{}}}
	for name, inPlace := range map[string]bool{"web/local/own": true, "alloc/shared": true, "web/local/other": false, "web/local/" + strings.Repeat("n", 255): false} {
		var first *os.File // like a mount, it keeps the first inode
		for _, text := range []string{"first", "longer than that", "short"} {
			k := &Result{Files: []File{{Path: name, text: []byte(text), owner: allocfs.Ownership{Mode: 0o444, UID: -1, GID: -1}}}}
			err := r.Write(k, func(*File) bool { return true })
			if err != nil {
				t.Fatal(err)
			}
			if first == nil {
				if first, err = os.Open(filepath.Join(dir, name)); err != nil {
					t.Fatal(err)
				}
				defer first.Close()
			}
			seen := make([]byte, 100)
			n, _ := first.ReadAt(seen, 0)
			now, _ := os.ReadFile(filepath.Join(dir, name))
			if want := map[bool]string{true: text, false: "first"}[inPlace]; string(seen[:n]) != want || string(now) != text {
				t.Errorf("%.30s has %q, and its first inode %q; want %q and %q", name, now, seen[:n], text, want)
			}
		}
	}
}

func TestSetgidBitIsKeptOnlyForImages(t *testing.T) {
	for name, want := range map[string]fs.FileMode{"docker": 0o755 | fs.ModeSetgid | fs.ModeSetuid, "exec": 0o755, "raw_exec": 0o755} {
		r := Renderer{Spec: &cluster.Task{Driver: name}, Node: new(cluster.Node)}
		if got := r.fileMode(0o6755); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}
