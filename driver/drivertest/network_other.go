//go:build unix && !linux

// This file has the network stubs for platforms without namespaces.

package drivertest

import (
	"os/exec"

	"github.com/cluster/cluster/driver"
)

func testNetwork(h *harness) { h.Skip("network namespaces are not supported on this system") }

func startInNetwork(_ driver.Network, cmd *exec.Cmd) error { return cmd.Start() }

func startInTask(_ *process, cmd *exec.Cmd) error { return cmd.Start() }
