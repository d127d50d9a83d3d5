// This file has preflight checks for problems that Docker Engine reports only when a container
// starts.

package docker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

// checkNetwork returns the engine's error if a user-defined network does not exist. The engine
// itself checks this only when a container starts.
func (d *Driver) checkNetwork(ctx context.Context, mode container.NetworkMode) error {
	if !mode.IsUserDefined() {
		return nil
	}
	err := d.engine.call(ctx, func(ctx context.Context) error {
		_, err := d.engine.api().NetworkInspect(ctx, mode.NetworkName(), client.NetworkInspectOptions{})
		return err
	})
	if isNotFound(err) {
		return err
	}
	return nil // do not reject the task if the check itself fails
}

// checkSysctls returns an error for a sysctl that the kernel lacks, if the engine is local. Invalid
// values and per-interface sysctls are detected only at the start.
func (d *Driver) checkSysctls(settings map[string]string) error {
	if !isLocalEngine(d.engine.api().DaemonHost()) {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		path := filepath.Join("/proc/sys", strings.ReplaceAll(name, ".", "/"))
		ofInterface := strings.Contains(path, "/conf/") || strings.Contains(path, "/neigh/")
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && !ofInterface {
			return fmt.Errorf("this node's kernel has no sysctl %q: see `sysctl -a`", name)
		}
	}
	return nil
}
