//go:build !linux

package varcmd

import (
	"os/exec"
	"syscall"
)

func bindToParent(*exec.Cmd, bool) {}

func signalProcessGroup(command *exec.Cmd, signal syscall.Signal) {
	if command.Process.Signal(signal) != nil { // this OS may only support Kill
		_ = command.Process.Kill()
	}
}
