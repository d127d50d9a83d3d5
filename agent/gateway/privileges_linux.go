package gateway

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// nobodyID is the conventional UID and GID of the user "nobody".
const nobodyID = 65534

// DropPrivileges switches the process from root to the user "nobody", and does nothing for other
// users. Open ports stay open. A gateway opens no files after startup, so its directories need not
// be accessible to that user.
func DropPrivileges() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobodyID), syscall.Setuid(nobodyID)); err != nil {
		return fmt.Errorf("drop privileges: %w", err)
	}
	return nil
}
