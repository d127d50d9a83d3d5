package docker

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/mount"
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
