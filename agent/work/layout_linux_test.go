package work

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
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
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const taskUser, otherUser = 4321, 4322
	parent, err := os.MkdirTemp("", "allocs")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(parent) })
	if err := os.Chmod(parent, 0o711); err != nil {
		t.Fatal(err)
	}
	create := func(name string, tasks ...pathAccess) allocDir {
		dirs := allocDir(filepath.Join(parent, name))
		if err := os.Mkdir(string(dirs), 0o755); err != nil { // as an earlier release left it
			t.Fatal(err)
		}
		if err := dirs.create("web", "4321", layoutFor(tasks, 0)); err != nil {
			t.Fatal(err)
		}
		return dirs
	}
	container := create("container", pathAccess{kind: imageMounts})
	mixed := create("mixed", pathAccess{kind: imageMounts}, pathAccess{kind: asAnyUser})
	process := create("process", pathAccess{asUser, taskUser})
	for _, test := range []struct {
		uid  uint32
		dir  string
		want bool
	}{
		{taskUser, container.shared(), false},
		{taskUser, container.secrets("web"), false},
		{taskUser, mixed.secrets("web"), false},
		{otherUser, mixed.local("web"), false},
		{otherUser, mixed.shared(), true},
		{taskUser, process.shared(), true},
		{taskUser, process.secrets("web"), true},
		{otherUser, process.shared(), false},
		{otherUser, process.local("web"), false},
	} {
		if got := canWrite(t, test.uid, test.dir); got != test.want {
			t.Errorf("user %d can write to %s: %v, want %v", test.uid, test.dir, got, test.want)
		}
	}
}
