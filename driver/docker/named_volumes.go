// This file tracks named volumes, so that they can be migrated when the node changes its runtime.

package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/text/lazy"
)

// NamedVolume is a Docker named volume, which outlives its tasks. Another runtime can migrate it
// from its directory.
type NamedVolume struct {
	Name   string
	Folder string // host path of its contents
	Stays  string // why it cannot be migrated; "" if it can
	Shared string // a container not managed by this node that also uses it; "" if none
}

// volumeNames persists the names of the volumes that this node's tasks have used. The engine does
// not know that once the containers are removed.
type volumeNames struct {
	path string

	mu    sync.Mutex
	names map[string]bool
}

func openVolumeNames(path string) (*volumeNames, error) {
	v := &volumeNames{path: path, names: map[string]bool{}}
	var names []string
	err := atomicfile.ReadJSON(path, &names)
	if errors.Is(err, os.ErrNotExist) {
		return v, nil
	}
	for _, name := range names {
		v.names[name] = true
	}
	return v, wrap(err, "read volume names from %s", path)
}

func (v *volumeNames) all() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Sorted(maps.Keys(v.names))
}

// update adds the names if present is true, and otherwise removes them.
func (v *volumeNames) update(present bool, names ...string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	next := maps.Clone(v.names)
	for _, name := range names {
		if next[name] = present; !present {
			delete(next, name)
		}
	}
	if maps.Equal(next, v.names) {
		return nil
	}
	err := atomicfile.WriteJSON(v.path, slices.Sorted(maps.Keys(next)), atomicfile.NoSync)
	if err == nil {
		v.names = next
	}
	return wrap(err, "write volume names")
}

// anonymousVolumePattern matches the names of anonymous volumes, which are removed with their
// container.
var anonymousVolumePattern = lazy.Regexp(`^[0-9a-f]{64}$`)

// namedVolumesOf returns the named volumes among a container's mounts.
func namedVolumesOf(mounts []container.MountPoint) (names []string) {
	for _, m := range mounts {
		if m.Type == mount.TypeVolume && m.Name != "" && !anonymousVolumePattern().MatchString(m.Name) {
			names = append(names, m.Name)
		}
	}
	return names
}

// listContainers returns all of the engine's containers.
func (d *Driver) listContainers(ctx context.Context) ([]container.Summary, error) {
	var all client.ContainerListResult
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		all, err = d.engine.api().ContainerList(ctx, client.ContainerListOptions{All: true})
		return err
	})
	return all.Items, err
}

// owns reports whether a container belongs to this node.
func (d *Driver) owns(c container.Summary) bool {
	return c.Labels[labelNode] == d.config.NodeID.String() && c.Labels[labelAlloc] != ""
}

// isLive reports whether a container may have running processes.
func isLive(c container.Summary) bool {
	return c.State != container.StateCreated && c.State != container.StateExited && c.State != container.StateDead
}

// isEngineGone reports whether the engine's socket is gone and the engine held no volumes of this
// node.
func (d *Driver) isEngineGone(err error) bool {
	return errors.Is(err, errNoSocket) && len(d.usedVolumes.all()) == 0
}

// Busy returns the IDs of this node's running tasks. There are none if the engine is gone.
func (d *Driver) Busy(ctx context.Context) (tasks []string, err error) {
	all, err := d.listContainers(ctx)
	if d.isEngineGone(err) {
		return nil, nil
	}
	if errors.Is(err, errUnavailable) {
		return nil, d.errEngineNeeded()
	}
	for _, c := range all {
		if d.owns(c) && c.Labels[labelTask] != "" && isLive(c) {
			tasks = append(tasks, c.Labels[labelTask])
		}
	}
	return tasks, err
}

// errEngineNeeded explains why the unavailable engine must be started before the node can change
// its runtime.
func (d *Driver) errEngineNeeded() error {
	host, names := d.engine.api().DaemonHost(), d.usedVolumes.all()
	if len(names) == 0 {
		return fmt.Errorf("the Docker Engine at %s is not responding, and may still run tasks of this node: start it, then restart the agent", host)
	}
	return fmt.Errorf("the Docker Engine at %s is not responding, and holds volumes of this node's tasks (%s): start it, restart the agent, and stop it once the agent logs that the volumes were migrated",
		host, strings.Join(names, ", "))
}

// NamedVolumes returns the volumes that this node's tasks have used, followed by the engine's other
// volumes. The latter are not migrated, but are listed because a task may request one. It returns
// an error if a foreign container is running with a volume that is to be migrated.
func (d *Driver) NamedVolumes(ctx context.Context) (found []NamedVolume, err error) {
	all, err := d.listContainers(ctx)
	if d.isEngineGone(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	names, others := d.usedVolumes.all(), map[string]container.Summary{}
	for _, c := range all {
		for _, name := range namedVolumesOf(c.Mounts) {
			if d.owns(c) {
				names = append(names, name)
			} else if before, volumes := others[name]; !volumes || !isLive(before) {
				others[name] = c
			}
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for _, name := range names {
		v, err := d.inspectVolume(ctx, name)
		if isNotFound(err) { // removed externally
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("inspect volume %q: %w", name, err)
		}
		if other, volumes := others[name]; volumes {
			v.Shared = strings.TrimPrefix(cmp.Or(strings.Join(other.Names[:min(1, len(other.Names))], ""), other.ID), "/")
			if isLive(other) && v.Stays == "" {
				return nil, fmt.Errorf("container %q, which this node does not manage, is running with volume %q: stop it", v.Shared, name)
			}
		}
		found = append(found, v)
	}
	var volumes client.VolumeListResult
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		volumes, err = d.engine.api().VolumeList(ctx, client.VolumeListOptions{})
		return err
	})
	for _, v := range volumes.Items {
		if _, known := slices.BinarySearch(names, v.Name); !known && !anonymousVolumePattern().MatchString(v.Name) {
			found = append(found, NamedVolume{Name: v.Name, Folder: v.Mountpoint, Stays: "no task on this node is known to have used it"})
		}
	}
	return found, wrap(err, "list other volumes")
}

func (d *Driver) inspectVolume(ctx context.Context, name string) (NamedVolume, error) {
	var v client.VolumeInspectResult
	err := d.engine.call(ctx, func(ctx context.Context) (err error) {
		v, err = d.engine.api().VolumeInspect(ctx, name, client.VolumeInspectOptions{})
		return err
	})
	if err != nil {
		return NamedVolume{}, err
	}
	found := NamedVolume{Name: name, Folder: v.Volume.Mountpoint}
	switch {
	case v.Volume.Driver != "local":
		found.Stays = fmt.Sprintf("it uses the Docker volume driver %q", v.Volume.Driver)
	case len(v.Volume.Options) > 0:
		found.Stays = "it has driver options, and Docker Engine mounts it"
	case d.remapsUsers(ctx):
		found.Stays = "its files belong to user IDs that Docker Engine remaps"
	default:
		err = d.checkVisible(found.Folder)
	}
	return found, err
}

// remapsUsers reports whether the engine remaps the user IDs of containers.
func (d *Driver) remapsUsers(ctx context.Context) bool {
	d.Fingerprint(ctx)
	return d.userns.Load()
}

// checkVisible returns nil if this process and the engine see the same directory at dir.
func (d *Driver) checkVisible(dir string) error {
	host := d.engine.api().DaemonHost()
	if _, err := os.Stat(dir); err != nil || !strings.HasPrefix(host, "unix://") || differsUnderRoot(engineRoot(host), dir) {
		return fmt.Errorf("the agent cannot access the files of the Docker Engine at %s in %s: both must run on the same host and share its file systems", host, dir)
	}
	return nil
}

// MakeVolume creates a volume and returns its directory. An existing volume is an error unless it
// is empty.
func (d *Driver) MakeVolume(ctx context.Context, name string) (dir string, err error) {
	if d.remapsUsers(ctx) {
		return "", errors.New("the Docker Engine remaps user IDs (userns-remap or rootless mode), so containers could not use the volumes")
	}
	var created client.VolumeCreateResult
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		created, err = d.engine.api().VolumeCreate(ctx, client.VolumeCreateOptions{Name: name})
		return err
	})
	if err != nil {
		return "", fmt.Errorf("create volume %q: %w", name, err)
	}
	if err := d.checkVisible(created.Volume.Mountpoint); err != nil {
		return "", err
	}
	content, err := os.ReadDir(created.Volume.Mountpoint)
	if err == nil && (len(content) > 0 || created.Volume.Driver != "local" || len(created.Volume.Options) > 0) {
		err = fmt.Errorf("the Docker Engine already has a volume %q: save what you need from it, then run `docker volume rm %s`", name, name)
	}
	if err == nil {
		err = d.usedVolumes.update(true, name)
	}
	return created.Volume.Mountpoint, err
}

// RemoveVolume removes a volume and its contents, after removing this node's exited containers that
// use it. A missing volume is not an error.
func (d *Driver) RemoveVolume(ctx context.Context, name string) error {
	remove := func() error {
		return d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
			_, err := d.engine.api().VolumeRemove(ctx, name, client.VolumeRemoveOptions{})
			return err
		})
	}
	err := remove()
	if isConflict(err) {
		all, _ := d.listContainers(ctx)
		for _, c := range all {
			if d.owns(c) && !isLive(c) && slices.Contains(namedVolumesOf(c.Mounts), name) {
				if err := d.Destroy(ctx, c.Labels[labelTask]); err != nil {
					return err
				}
			}
		}
		err = remove()
	}
	if err != nil && !isNotFound(err) {
		return fmt.Errorf("remove volume %q: %w: once it is no longer in use, run `docker volume rm %s`", name, err, name)
	}
	return d.usedVolumes.update(false, name)
}

func volumeNamesPath(dir string) string { return filepath.Join(dir, "volumes") }
