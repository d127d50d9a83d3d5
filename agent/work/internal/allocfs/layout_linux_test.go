package allocfs

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// canWrite reports whether a user of the host can create a file in the directory.
func canWrite(t *testing.T, uid uint32, dir string) bool {
	t.Helper()
	touch := exec.Command("/bin/sh", "-c", `: >"$0/probe-$$"`, dir)
	touch.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	if err := touch.Start(); err != nil {
		t.Fatal(err)
	}
	return touch.Wait() == nil
}

func TestHostUsersStayOutOfAllocation(t *testing.T) {
	testhost.NeedsRoot(t)
	const taskUser, otherUser = 4321, 4322
	parent, err := os.MkdirTemp("", "allocs")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(parent) })
	if err := os.Chmod(parent, 0o711); err != nil {
		t.Fatal(err)
	}
	create := func(name string, tasks ...PathAccess) Dir {
		dirs := Dir(filepath.Join(parent, name))
		if err := os.Mkdir(string(dirs), 0o755); err != nil { // as an earlier release left it
			t.Fatal(err)
		}
		if err := dirs.Create("web", "4321", LayoutFor(tasks, 0)); err != nil {
			t.Fatal(err)
		}
		return dirs
	}
	container := create("container", PathAccess{Kind: ImageMounts})
	mixed := create("mixed", PathAccess{Kind: ImageMounts}, PathAccess{Kind: AsAnyUser})
	process := create("process", PathAccess{AsUser, taskUser})
	for _, test := range []struct {
		uid  uint32
		dir  string
		want bool
	}{
		{taskUser, container.Shared(), false},
		{taskUser, container.Secrets("web"), false},
		{taskUser, mixed.Secrets("web"), false},
		{otherUser, mixed.Local("web"), false},
		{otherUser, mixed.Shared(), true},
		{taskUser, process.Shared(), true},
		{taskUser, process.Secrets("web"), true},
		{otherUser, process.Shared(), false},
		{otherUser, process.Local("web"), false},
	} {
		if got := canWrite(t, test.uid, test.dir); got != test.want {
			t.Errorf("user %d can write to %s: %v, want %v", test.uid, test.dir, got, test.want)
		}
	}
}
