// Package containerpolicy has what a node allows containers, by default and by namespace. The scheduler
// and the drivers both use it, so that they agree.
package containerpolicy

import (
	"path"
	"slices"
	"strings"
)

// DefaultCaps returns the default of allow_caps: Docker's default capabilities without NET_RAW.
func DefaultCaps() []string {
	return strings.Fields("AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT")
}

// AllCaps returns all capabilities, indexed by number.
func AllCaps() []string {
	return []string{
		"CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP", "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST",
		"NET_ADMIN", "NET_RAW", "IPC_LOCK", "IPC_OWNER", "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT", "SYS_NICE",
		"SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP", "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM",
		"BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF", "CHECKPOINT_RESTORE",
	}
}

// CapName returns the name of a capability in lowercase, without "cap_".
func CapName(name string) string { return strings.TrimPrefix(strings.ToLower(name), "cap_") }

// MissingCaps returns the names of the wanted capabilities that the list neither has nor covers with
// "all".
func MissingCaps(list, wanted []string) (missing []string) {
	for _, name := range wanted {
		covers := func(listed string) bool { return CapName(listed) == CapName(name) || CapName(listed) == "all" }
		if !slices.ContainsFunc(list, covers) && !slices.Contains(missing, CapName(name)) {
			missing = append(missing, CapName(name))
		}
	}
	return missing
}

// AllowCapsSetting returns the line for an agent's configuration that adds the wanted capabilities to
// the allowed ones. It has them all, because allow_caps replaces the default.
func AllowCapsSetting(allowed, wanted []string) string {
	return `allow_caps = ["` + strings.Join(MissingCaps(nil, slices.Concat(allowed, MissingCaps(allowed, wanted))), `", "`) + `"]`
}

// IsTimeZonePath reports whether a host path is one of the host's time zone files, or is in its time
// zone database.
func IsTimeZonePath(source string) bool {
	source = path.Clean(source)
	return source == "/etc/localtime" || source == "/etc/timezone" || strings.HasPrefix(source+"/", "/usr/share/zoneinfo/")
}

// harmlessModes are the mount modes that cannot affect the host. Others relabel the source, change its
// owner or propagate mounts.
var harmlessModes = strings.Fields("ro bind rbind private rprivate noexec nosuid nodev nocopy cached delegated consistent")

// IsTimeZoneMount reports whether a bind mount only reads the host's time zone files. modes are those
// of "source:target:modes"; empty ones are ignored.
func IsTimeZoneMount(source string, modes []string) bool {
	return IsTimeZonePath(source) && onlyReads(modes)
}

func onlyReads(modes []string) bool {
	return slices.Contains(modes, "ro") &&
		!slices.ContainsFunc(modes, func(mode string) bool { return mode != "" && !slices.Contains(harmlessModes, mode) })
}
