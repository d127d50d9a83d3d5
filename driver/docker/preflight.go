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

// checkNetwork is the engine's refusal of a network that does not exist, which it tells only when a container starts.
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
	return nil // an engine that does not tell is no reason to refuse a task
}

// checkSysctls says which setting the kernel does not have, for an engine of this machine. Whether it takes the value, and what is said of an
// interface that only the container has, shows at the start.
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
