//go:build !unix

package artifact

import "os/exec"

func gitUser(int, int) (int, int, bool) { return 0, 0, false }

func restrictCommand(*exec.Cmd, int, int) {}
