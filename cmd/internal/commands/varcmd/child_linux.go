// This file controls the child process of `cluster var lock`.

package varcmd

import (
	"os/exec"
	"syscall"
)

// bindToParent makes the command terminate when this process exits, even if it is killed. Without a
// terminal, the command also gets its own process group. The caller must stay locked to one OS
// thread until the command exits.
func bindToParent(command *exec.Cmd, terminal bool) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: !terminal}
}

// signalProcessGroup signals the command, and its whole process group if bindToParent created one.
func signalProcessGroup(command *exec.Cmd, signal syscall.Signal) {
	pid := command.Process.Pid
	if command.SysProcAttr.Setpgid {
		pid = -pid
	}
	_ = syscall.Kill(pid, signal) // it may have exited
}
