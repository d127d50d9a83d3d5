package cmd

import (
	"os/exec"
	"syscall"
)

// bindToParent has the command end with this process, even if that is killed, and, away from a terminal, be one with all that it starts. Whoever starts
// it keeps to one thread of the system until it has ended.
func bindToParent(command *exec.Cmd, terminal bool) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: !terminal}
}

// signalProcessGroup sends the signal to the command, and to what it has started where together made them one.
func signalProcessGroup(command *exec.Cmd, signal syscall.Signal) {
	pid := command.Process.Pid
	if command.SysProcAttr.Setpgid {
		pid = -pid
	}
	_ = syscall.Kill(pid, signal) // it may have ended
}
