//go:build unix

package artifact

import (
	"os"
	"os/exec"
	"syscall"
)

// nobodyID is the user that owns nothing.
const nobodyID = 65534

// gitUser is the user that git runs as, if this process may choose: the task's, or nobody where that is root.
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

// restrictCommand has a program run as that user, and ends it with all that it started.
func restrictCommand(c *exec.Cmd, uid, gid int) {
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if uid, gid, switchUser := gitUser(uid, gid); switchUser {
		c.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
}
