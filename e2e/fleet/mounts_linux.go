package fleet

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
)

// shareMounts has what is mounted below a directory from now on be there for all who came from this mount namespace. On machines that systemd starts all of the
// root is so, on others nothing.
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

// Unmount takes away what killed agents have left mounted below a directory, such as the secrets of their tasks.
func Unmount(dir string) {
	text, _ := os.ReadFile("/proc/self/mountinfo")
	for _, line := range slices.Backward(strings.Split(string(text), "\n")) { // the innermost first
		if fields := strings.Fields(line); len(fields) > 4 && strings.HasPrefix(fields[4], dir+"/") {
			_ = syscall.Unmount(fields[4], syscall.MNT_DETACH) // whoever still has it open keeps it until he ends
		}
	}
}
