// This file finds the cgroup controllers that the host lacks.

package cgroup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// limitControllers are the controllers that enforce [Limits].
var limitControllers = []string{"cpu", "memory", "pids"}

// Missing returns the controllers that limits need and that are not among those available.
func Missing(available []string) []string {
	return slices.DeleteFunc(slices.Clone(limitControllers), func(name string) bool { return slices.Contains(available, name) })
}

// HostControllers returns the controllers of all mounted hierarchies, whether or not this process
// may use them. The list also has other mount options. It changes nothing on the host.
func HostControllers() []string { return hostControllers("/proc") }

func hostControllers(proc string) (all []string) {
	mounts, _ := cgroupMounts(filepath.Join(proc, "self/mountinfo")) // if this fails, so does Open
	for _, m := range mounts {
		if !m.v2 {
			all = append(all, m.options...)
			continue
		}
		names, _ := os.ReadFile(filepath.Join(m.point, "cgroup.controllers"))
		all = append(all, strings.Fields(string(names))...)
	}
	return all
}
