//go:build !linux

package artifact

import "os/exec"

func startGit(c *exec.Cmd) error { return c.Start() }
