//go:build !linux

package cmd

import (
	"os/exec"
	"syscall"
)

func bindToParent(*exec.Cmd, bool) {}

func signalProcessGroup(command *exec.Cmd, signal syscall.Signal) {
	if command.Process.Signal(signal) != nil { // this system may know no other way
		_ = command.Process.Kill()
	}
}
