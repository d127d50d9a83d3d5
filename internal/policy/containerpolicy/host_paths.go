// This file tells the host paths that hold a user's data from the others. The paths must be clean.

package containerpolicy

import (
	"path"
	"slices"
	"strings"
)

// IsSocket reports whether a host path is named like a Unix socket.
func IsSocket(source string) bool {
	return path.Ext(source) == ".sock" || path.Ext(source) == ".socket"
}

// HoldsNoData reports whether a host path is the same on every node, or has no content to lose.
func HoldsNoData(source string) bool {
	return source == "/etc/localtime" || source == "/etc/timezone" || IsSocket(source) ||
		isInAny(source, "/run", "/var/run", "/proc", "/sys", "/lib/modules") &&
			!isInAny(source, "/run/media", "/run/mount") // removable disks
}

// BelongsToHost reports whether a path is part of the operating system, which a volume cannot replace.
func BelongsToHost(source string) bool {
	return source == "/" || HoldsNoData(source) || isInAny(source, "/dev", "/etc", "/usr", "/lib", "/boot", "/var/log", "/var/lib/docker")
}

func isInAny(source string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(source+"/", dir+"/") })
}
