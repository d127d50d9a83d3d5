// This file applies the fs_group of volume blocks.

package work

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/cluster/cluster/agent/work/internal/fsgroup"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// fsGroupState tracks the volumes of an allocation that have got their fs_group. The zero value is
// ready for use.
type fsGroupState struct {
	mu      sync.Mutex      // held while files are changed; a stop cancels that
	applied map[string]bool // by the name of the volume block
}

// applyFSGroups applies fs_group to the volumes of a task that is about to start. That happens once
// per allocation, so that the modes which a prestart task sets stay as they are.
func (r *allocRunner) applyFSGroups(ctx context.Context, s *taskSetup) error {
	for name, v := range s.fsGroupVolumes {
		if err := r.applyFSGroup(ctx, name, v, s.notice); err != nil {
			return fmt.Errorf("apply fs_group to volume %q: %w", name, err)
		}
	}
	return nil
}

func (r *allocRunner) applyFSGroup(ctx context.Context, name string, v nodevolumes.TaskVolume, notice func(string)) error {
	state := &r.fsGroups
	state.mu.Lock()
	defer state.mu.Unlock()
	rec := r.record()
	if state.applied[name] || rec.hasStartedWith(name) {
		return nil
	}
	request := rec.group().Volumes[name]
	if !v.Files.OwnsFiles(v.HostVolume) {
		driver.Warn(notice, fmt.Sprintf("volume %q: fs_group does not change the files of a share or a host directory; make sure that group %d can write there", name, *request.FSGroup))
	} else if err := fsgroup.Apply(ctx, v.Path, *request.FSGroup, request.FSGroupChange == "on_root_mismatch"); err != nil {
		return err
	}
	if state.applied == nil {
		state.applied = map[string]bool{}
	}
	state.applied[name] = true
	return nil
}

// hasStartedWith reports whether a task that mounts the volume has started.
func (r allocRecord) hasStartedWith(volume string) bool {
	mounts := func(m cluster.VolumeMount) bool { return m.Volume == volume && m.Destination != "" }
	for i, t := range r.Tasks {
		if t.StartedAt != 0 && slices.ContainsFunc(r.spec(i).VolumeMounts, mounts) {
			return true
		}
	}
	return false
}
