//go:build !linux

package supervise

import (
	"os"

	"github.com/cluster/cluster/cluster"
)

func openTerminal(int) (master, slave *os.File, err error) { return nil, nil, errLinuxOnly }

func resizeTerminal(*os.File, cluster.TerminalSize) {}

func readBuffered(*os.File, []byte) (int, error) { return 0, errLinuxOnly }
