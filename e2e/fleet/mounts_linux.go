package fleet

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
)

// shareMounts makes later mounts under dir propagate to child mount namespaces. systemd makes the
// whole root shared, but other hosts share nothing.
func shareMounts(dir string) error {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 4 && fields[4] == dir {
			return nil
		}
	}
	if err := syscall.Mount(dir, dir, "", syscall.MS_BIND|syscall.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s on itself: %w", dir, err)
	}
	if err := syscall.Mount("", dir, "", syscall.MS_SHARED|syscall.MS_REC, ""); err != nil {
		return fmt.Errorf("share mounts below %s: %w", dir, err)
	}
	return nil
}

// Unmount removes the mounts that killed agents have left under dir, such as their tasks' secrets
// directories.
func Unmount(dir string) {
	for _, mount := range slices.Backward(Mounts(dir)) { // innermost first
		_ = syscall.Unmount(mount, syscall.MNT_DETACH) // open files keep it alive until they are closed
	}
}

// unmountNamespaces removes the namespaces that are mounted under dir, as a power loss would.
// Otherwise an allocation keeps its old interface until the kernel has freed the host's previous
// network namespace, and the agent cannot create the new one.
func unmountNamespaces(dir string) {
	for _, mount := range mountsOfType(dir, "nsfs") {
		_ = syscall.Unmount(mount, syscall.MNT_DETACH)
	}
}

// Mounts returns the mount points below dir, outermost first.
func Mounts(dir string) []string { return mountsOfType(dir, "") }

// mountsOfType is Mounts for the file system types with a prefix.
func mountsOfType(dir, prefix string) (mounts []string) {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) > 4 && strings.HasPrefix(fields[4], dir+"/") && strings.Contains(line, " - "+prefix) {
			mounts = append(mounts, fields[4])
		}
	}
	return mounts
}
