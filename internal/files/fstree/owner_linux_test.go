package fstree

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

func TestDoCreatesFilesAsOwnerWithLocalPrivileges(t *testing.T) {
	testhost.NeedsRoot(t)
	root, outer, inner := newRoot(t), Owner{999, 998}, Owner{5, 6}
	must(t, root.Chmod(".", 0o700))
	create := func(name string) func() error { return func() error { return root.Mkdir(name, 0o700) } }
	must(t, outer.Do(func() error { return errors.Join(inner.Do(create("inner")), create("outer")()) }), create("after")())
	for name, want := range map[string]Owner{"inner": inner, "outer": outer, "after": {0, os.Getegid()}} {
		info, err := root.Lstat(name)
		if must(t, err); OwnerOf(info) != want {
			t.Errorf("%s belongs to %v, want %v", name, OwnerOf(info), want)
		}
	}
}

func TestAsOwnerDoesNotRepeatOnLocalFiles(t *testing.T) {
	calls := 0
	if err := AsOwner(t.TempDir(), func() error { calls++; return fs.ErrPermission }); err != fs.ErrPermission || calls != 1 {
		t.Errorf("got the error %v after %d calls", err, calls)
	}
}
