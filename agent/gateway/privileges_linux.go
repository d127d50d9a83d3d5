package gateway

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// nobodyID is the user who owns nothing, on every machine.
const nobodyID = 65534

// Drop has the process go on as nobody if it is root's: ports that it listens at stay its own. A gateway needs no file after its start, so the
// folders that it was started in may be closed to others.
func Drop() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobodyID), syscall.Setuid(nobodyID)); err != nil {
		return fmt.Errorf("drop privileges: %w", err)
	}
	return nil
}
