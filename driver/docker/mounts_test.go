package docker

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/mount"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestOwnMountsReplaceTaskDirectories(t *testing.T) {
	taskDirs := []mount.Mount{{Target: "/alloc"}, {Target: "/alloc/logs", ReadOnly: true}, {Target: "/local"}, {Target: "/secrets"}}
	for name, c := range map[string]struct {
		own   []mount.Mount
		binds []string
		want  []string
	}{
		"none":         {want: []string{"/alloc", "/alloc/logs", "/local", "/secrets"}},
		"bind":         {binds: []string{"/srv/keys:/secrets/:ro"}, want: []string{"/alloc", "/alloc/logs", "/local"}},
		"with logs":    {own: []mount.Mount{{Target: "/alloc/"}}, want: []string{"/local", "/secrets", "/alloc/"}},
		"subdirectory": {own: []mount.Mount{{Target: "/local/a"}}, want: []string{"/alloc", "/alloc/logs", "/local", "/secrets", "/local/a"}},
	} {
		var got []string
		for _, m := range withoutReplaced(slices.Concat(taskDirs, c.own), len(taskDirs), c.binds) {
			got = append(got, m.Target)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: mounts are %q, want %q", name, got, c.want)
		}
	}
}

func TestProjectCannotBindALinkThatLeavesItsAllocation(t *testing.T) {
	root, host := t.TempDir(), t.TempDir()
	task := driver.Task{AllocDir: filepath.Join(root, "alloc"), LocalDir: filepath.Join(root, "web", "local")}
	if err := errors.Join(os.MkdirAll(task.LocalDir, 0o755), os.Mkdir(task.AllocDir, 0o755), os.Symlink(host, filepath.Join(task.AllocDir, "link"))); err != nil {
		t.Fatal(err)
	}
	var o Options
	o.Volumes.Enabled = true
	for _, source := range []string{"../alloc/link", filepath.Join(task.AllocDir, "link", "below")} {
		for project, want := range map[string]error{"": nil, "shop": errLinkToHost} {
			task.JobMeta = map[string]string{cluster.MetaComposeProject: project}
			if _, _, err := o.resolveBind(task, source, nil); err != want {
				t.Errorf("bind of %s in project %q: %v, want %v", source, project, err, want)
			}
		}
	}
}
