// This file selects the host directories that are mounted into a task.

package jail

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/files/fstree"
)

// systemDirs are the host directories that programs need. /etc/resolv.conf may link into the ones
// in /run.
var systemDirs = []string{"/bin", "/etc", "/lib", "/lib32", "/lib64", "/sbin", "/usr", "/run/resolvconf", "/run/systemd/resolve", "/nix/store", "/gnu/store"}

// systemMounts returns read-only mounts for the existing systemDirs.
func systemMounts() []container.Mount {
	var all []container.Mount
	for _, dir := range systemDirs {
		if info, err := os.Stat(dir); err == nil && info.IsDir() {
			all = append(all, container.Mount{Source: dir, Target: dir, ReadOnly: true})
		}
	}
	return all
}

// hostMounts returns the host paths to mount for a task of the named driver. requested is the
// task's unveil option.
func (o Options) hostMounts(name string, requested []string) ([]container.Mount, error) {
	if name != Exec2 {
		return systemMounts(), nil
	}
	var all []container.Mount
	if o.UnveilDefaults {
		all = systemMounts()
	}
	for _, text := range slices.Concat(o.UnveilPaths, requested) {
		m, err := parseUnveil(text)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc([]string{taskMounts.AllocDir, taskMounts.LocalDir, taskMounts.SecretsDir, "/tmp", "/dev", "/proc", "/sys"}, func(own string) bool { return fstree.IsWithin(m.Target, own) }) {
			continue // the task has its own
		}
		if _, err := os.Stat(m.Source); err != nil {
			return nil, fmt.Errorf("option \"unveil\": the path does not exist on this node: %w", err)
		}
		all = append(all, m)
	}
	return all, nil
}

// parseUnveil parses an entry such as "rwx:/srv/data", with r for read, w for write, c for create
// and x for execute.
func parseUnveil(text string) (container.Mount, error) {
	perms, target, ok := strings.Cut(text, ":")
	if !ok || perms == "" || strings.Trim(perms, "rwxc") != "" || !filepath.IsAbs(target) || filepath.Clean(target) == "/" {
		return container.Mount{}, fmt.Errorf(`option "unveil" expects entries such as "r:/srv/models" or "rwxc:/srv/data", not %q`, text)
	}
	target = filepath.Clean(target)
	return container.Mount{Source: target, Target: target, ReadOnly: !strings.ContainsAny(perms, "wc")}, nil
}
