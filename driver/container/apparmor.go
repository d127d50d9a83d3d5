// This file chooses the default AppArmor profile of a container.

package container

import (
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/container/apparmor"
)

// DefaultAppArmor returns the built-in profile that denies nothing that the container's other
// settings grant.
func (b *Spec) DefaultAppArmor(mounts []Mount) string {
	mayMount := b.Seccomp != "" || slices.Contains(b.Capabilities, "SYS_ADMIN")
	hasKernelFiles := b.Unmasked || slices.ContainsFunc(mounts, func(m Mount) bool {
		top, _, _ := strings.Cut(path.Join("/", m.Target)[1:], "/")
		return top == "proc" || top == "sys"
	})
	if mayMount || hasKernelFiles || b.MachinePIDs {
		return apparmor.Relaxed
	}
	return apparmor.Default
}
