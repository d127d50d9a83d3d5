// This file finds out whether the host's package manager asks for a reboot.

package hosthealth

import (
	"io/fs"
	"slices"
)

// RebootRequired reports whether the file system has the marker of Debian and Ubuntu, or that of SUSE.
func RebootRequired(root fs.FS) bool {
	return slices.ContainsFunc([]string{"run/reboot-required", "run/reboot-needed"}, func(name string) bool {
		_, err := fs.Stat(root, name)
		return err == nil
	})
}
