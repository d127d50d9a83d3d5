//go:build unix

package artifact

import (
	"os"
	"os/exec"
	"syscall"
)

// nobodyID is the conventional UID and GID of the user "nobody".
const nobodyID = 65534

// gitUser returns the UID and GID to run git as: the task's, or nobodyID instead of root. It reports
// false if this process cannot switch users.
func gitUser(uid, gid int) (int, int, bool) {
	if os.Geteuid() != 0 {
		return 0, 0, false
	}
	if uid <= 0 {
		return nobodyID, nobodyID, true
	}
	if gid <= 0 {
		gid = nobodyID
	}
	return uid, gid, true
}

// restrictCommand makes c run as gitUser in its own process group, which is killed on cancellation.
func restrictCommand(c *exec.Cmd, uid, gid int) {
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if uid, gid, switchUser := gitUser(uid, gid); switchUser {
		c.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
}
