// This file finds the installed kernels on which the host could not use its replicas.

package drbd

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

func isSupported(version string) bool { return strings.HasPrefix(version, "8.4.") }

// UnusableKernels describes the installed kernels that lack a supported DRBD module. That includes the
// running one, whose module can have been replaced since it was loaded.
func UnusableKernels(ctx context.Context) []string {
	return unusableKernels("/lib/modules", func(name string, args ...string) (string, error) { return run(ctx, nil, name, args...) })
}

func unusableKernels(modulesDir string, run runner) (all []string) {
	// A removed kernel leaves its directory behind, but not this file.
	lists, _ := filepath.Glob(filepath.Join(modulesDir, "*", "modules.order"))
	for _, list := range lists {
		release := filepath.Base(filepath.Dir(list))
		version, err := run("modinfo", "-k", release, "-F", "version", "drbd")
		_, missing := errors.AsType[*exec.ExitError](err)
		switch version = strings.TrimSpace(version); {
		case missing:
			all = append(all, release+" has no drbd module")
		case err != nil:
			all = append(all, fmt.Sprintf("%s was not checked: %v", release, err))
		case !isSupported(version):
			all = append(all, fmt.Sprintf("%s has DRBD %.20s", release, version))
		}
	}
	return all
}
