// This file implements named volumes and their migration to and from Docker Engine.

package builtin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// unmigratedFile, next to the directories of the named volumes, lists the volumes that remain in
// Docker Engine and why. A task that requests such a volume must not start with an empty one.
const unmigratedFile = ".elsewhere"

func (d *Driver) volumesRoot() string { return filepath.Join(d.config.Docker.Dir, volumesDir) }

// namedVolumeDir returns the directory of a named volume, creating it if necessary.
func (d *Driver) namedVolumeDir(name string) (string, error) {
	if !volumeNamePattern.MatchString(name) {
		return "", fmt.Errorf("%q is not a valid volume name: use only letters, digits, dots, dashes and underscores", name)
	}
	dir := filepath.Join(d.volumesRoot(), name)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	unmigrated, err := d.loadUnmigrated()
	if err != nil {
		return "", err
	}
	if reason := unmigrated[name]; reason != "" {
		return "", fmt.Errorf("volume %q was not migrated from this node's previous Docker Engine: %s: declare its data as a host_volume, or create the directory %s to start empty", name, reason, dir)
	}
	return dir, os.MkdirAll(dir, 0o755)
}

func (d *Driver) loadUnmigrated() (names map[string]string, err error) {
	err = atomicfile.ReadJSON(filepath.Join(d.volumesRoot(), unmigratedFile), &names)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the list of unmigrated volumes: %w", err)
	}
	return names, nil
}

// SetEngineVolumes records the volumes that remain in Docker Engine, each with the reason. Tasks that
// request them are rejected.
func (d *Driver) SetEngineVolumes(names map[string]string) error {
	file := filepath.Join(d.volumesRoot(), unmigratedFile)
	err := atomicfile.WriteJSON(file, names, atomicfile.NoSync)
	if err != nil {
		return fmt.Errorf("write the list of unmigrated volumes: %w", err)
	}
	return nil
}

// Busy returns the IDs of the running tasks.
func (d *Driver) Busy(ctx context.Context) (tasks []string, err error) {
	all, err := d.processes.List(ctx)
	for _, status := range all {
		if _, held := d.images.Held(status.ID); held && status.Exit == nil {
			tasks = append(tasks, status.ID)
		}
	}
	return tasks, err
}

// NamedVolumes returns all named volumes.
func (d *Driver) NamedVolumes(context.Context) (found []docker.NamedVolume, err error) {
	entries, err := os.ReadDir(d.volumesRoot())
	for _, entry := range entries {
		if entry.IsDir() && volumeNamePattern.MatchString(entry.Name()) {
			found = append(found, docker.NamedVolume{Name: entry.Name(), Folder: filepath.Join(d.volumesRoot(), entry.Name())})
		}
	}
	return found, err
}

// MakeVolume creates a volume and returns its directory. An existing volume is an error unless it
// is empty.
func (d *Driver) MakeVolume(_ context.Context, name string) (dir string, err error) {
	if !volumeNamePattern.MatchString(name) {
		return "", driver.Invalidf("%q is not a valid volume name for the built-in runtime", name)
	}
	dir = filepath.Join(d.volumesRoot(), name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	content, err := os.ReadDir(dir)
	if err == nil && len(content) > 0 {
		err = fmt.Errorf("this node already has a volume %q from when it used the built-in runtime: save what you need from %s, then remove that directory", name, dir)
	}
	return dir, err
}

// RemoveVolume removes a volume and its contents. A missing volume is not an error.
func (d *Driver) RemoveVolume(_ context.Context, name string) error {
	if !volumeNamePattern.MatchString(name) {
		return nil
	}
	return os.RemoveAll(filepath.Join(d.volumesRoot(), name))
}
