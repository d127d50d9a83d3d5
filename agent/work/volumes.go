// This file mounts volumes into tasks and enforces single-writer access.

package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// CheckVolumes returns an error if a host volume does not exist. A missing path is never created:
// it may be an unmounted disk, and jobs would start with empty data.
func CheckVolumes(all []cluster.HostVolume) error {
	for _, v := range all {
		_, err := os.Stat(v.Path)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("open host volume %q: %s does not exist on this host: mount its disk, create the directory, or remove client.host_volume.%s from the configuration", v.Name, v.Path, v.Name)
		}
		if err != nil {
			return fmt.Errorf("open host volume %q: %w", v.Name, err)
		}
	}
	return nil
}

// attachVolumes resolves the task's volume mounts. It waits while a volume is not mounted, or an
// operation such as a backup holds it.
func (s *taskSetup) attachVolumes(ctx context.Context) error {
	if len(s.spec.VolumeMounts) == 0 {
		return nil
	}
	a, ok := s.driver.(driver.VolumeMounter)
	if !ok {
		return driver.Invalidf("mount volumes: driver %q does not support volumes", s.spec.Driver)
	}
	if err := a.Attaches(); err != nil {
		return driver.Invalidf("mount volumes: %w", err)
	}
	for reported := ""; ; {
		unavailable, err := s.tryAttachVolumes(ctx)
		if unavailable == nil {
			return err
		}
		s.releaseVolumes() // a waiting task must not keep its other volumes from switching over
		s.task.Volumes, s.fsGroupVolumes = nil, nil
		if reported != unavailable.Error() {
			reported = unavailable.Error()
			s.notice(reported)
		}
		if !timeutil.Sleep(ctx, volumePollInterval) {
			return fmt.Errorf("mount volumes: %w", context.Cause(ctx))
		}
	}
}

// tryAttachVolumes returns why the task has to wait, or else the result.
func (s *taskSetup) tryAttachVolumes(ctx context.Context) (unavailable, err error) {
	for _, m := range s.spec.VolumeMounts {
		if scratch := s.alloc.Group().ScratchVolume(m.Volume); scratch != nil && m.Destination != "" {
			if err := s.attachScratch(m, *scratch); err != nil {
				return nil, fmt.Errorf("mount scratch volume %q: %w", m.Volume, err)
			}
			continue
		}
		request := s.alloc.Group().Volumes[m.Volume]
		if request == nil || m.Destination == "" {
			continue
		}
		source := request.SourceFor(int(s.alloc.Index))
		volume, exists, err := s.openVolume(ctx, source)
		if cluster.CodeOf(err) == cluster.CodeUnavailable {
			return err, nil
		}
		if err != nil {
			return nil, fmt.Errorf("mount volume %q: %w", m.Volume, err)
		}
		if !exists {
			return nil, withCause(cluster.CauseVolumeMissing, driver.Invalidf("mount volume %q: this node has no host volume %q", m.Volume, source))
		}
		if volume.ReadOnly && !request.ReadOnly {
			return nil, withCause(cluster.CauseVolumeMissing, driver.Invalidf("mount volume %q: host volume %q is read-only on this node, but the group requests write access", m.Volume, source))
		}
		if err := CheckVolumes([]cluster.HostVolume{volume.HostVolume}); err != nil {
			return nil, withCause(cluster.CauseVolumeMissing, err) // not permanent: the disk may come back
		}
		if err := s.attachVolume(m, volume, !request.ReadOnly && !volume.ReadOnlyShare); err != nil {
			return nil, fmt.Errorf("mount volume %q: %w", m.Volume, err)
		}
	}
	return nil, nil
}

// attachVolume adds one mount to the task. writable tells whether the group may change the volume.
func (s *taskSetup) attachVolume(m cluster.VolumeMount, v nodevolumes.TaskVolume, writable bool) (err error) {
	attached := driver.Volume{Source: v.Path, ReadOnly: !writable || m.ReadOnly, Propagation: m.PropagationMode, Populate: m.Populate && writable}
	name := path.Clean(s.scope.Interpolate(m.Subpath))
	if !filepath.IsLocal(name) {
		return driver.Invalidf("subpath %q is outside the volume: use a relative path", name)
	}
	request := s.alloc.Group().Volumes[m.Volume] // nil for a scratch volume
	hasFSGroup := request != nil && request.FSGroup != nil && writable
	if hasFSGroup {
		if s.fsGroupVolumes == nil {
			s.fsGroupVolumes = map[string]nodevolumes.TaskVolume{}
		}
		s.fsGroupVolumes[m.Volume] = v
	}
	isOpenToPod := s.alloc.Group().Pod && v.Files.IsWorldWritable(v.HostVolume) // as a claim's volume is
	if isOpenToPod && !s.isRemapped() {
		if err := v.Files.HideFromHost(v.HostVolume); err != nil {
			return err
		}
	}
	if name != "." {
		if attached.Source, err = s.pinSubpath(v, name, writable, request == nil || hasFSGroup || isOpenToPod); err != nil {
			return fmt.Errorf("subpath %q: %w", name, err)
		}
	}
	if attached.Target, err = s.mountTarget(s.scope.Interpolate(m.Destination), attached.Source); err != nil {
		return driver.Invalidf("%w", err)
	}
	if attached.Populate { // in case the image has no directory there
		if err := v.Files.ShareIfNew(v.HostVolume); err != nil {
			return err
		}
		if warning := volume.PopulateWarning(attached.Source); warning != "" {
			driver.Warn(s.notice, fmt.Sprintf("volume %q: %s", m.Volume, warning))
		}
	}
	// Giving the directory to the task's user would replace the group of fs_group.
	attached.Unclaimed = v.Files.UnclaimedAt(v.HostVolume, name) && !(hasFSGroup && v.Files.OwnsFiles(v.HostVolume))
	if !hasOwnFilesystem(s.driver) && attached.Unclaimed && !attached.ReadOnly {
		if uid, gid, ok := allocfs.LookupOwner(s.task.User); ok {
			if err := os.Chown(attached.Source, uid, gid); err != nil {
				return err
			}
		}
	}
	s.task.Volumes = append(s.task.Volumes, attached)
	return nil
}

// mountTarget returns the path at which the task sees a volume. Tasks that use the host's file
// system need an existing mount point, which is created only inside the allocation directory.
func (s *taskSetup) mountTarget(jobPath, source string) (string, error) {
	if _, own := s.driver.(driver.Mounter); own {
		return path.Join("/", jobPath), nil
	}
	target := jobPath
	if !filepath.IsAbs(target) {
		target = filepath.Join(s.dirs.Task(s.spec.Name), target)
	}
	target = filepath.Clean(target)
	info, err := os.Stat(source)
	if err != nil {
		return "", err
	}
	if within, own := strings.CutPrefix(target, string(s.dirs)+"/"); own {
		if err := s.dirs.CreateMountPoint(within, info.IsDir()); err != nil {
			return "", fmt.Errorf("create destination %s: %w", jobPath, err)
		}
	}
	targetInfo, err := os.Stat(target)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%s does not exist on this node, and tasks of the %s driver use the host's file system: create it on the node, or use a destination such as \"${NOMAD_TASK_DIR}/data\"", target, s.spec.Driver)
	case err != nil:
		return "", err
	case target == "/" || targetInfo.IsDir() != info.IsDir():
		return "", fmt.Errorf("destination %s cannot be used for %s: only one of them is a directory, or the destination is the root directory", target, source)
	}
	return target, nil
}

// volumeBlocker describes the allocation that holds a volume which this one may not share, or
// returns "". A stopping allocation keeps its volumes until it is done. Of two allocations that
// have not started, the older goes first.
func (n *Node) volumeBlocker(own allocRecord) string {
	if own.Standby || own.holdsVolumes() || own.group() == nil || len(own.group().Volumes) == 0 {
		return ""
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, r := range n.runners {
		other := r.record()
		if id == own.Alloc.ID || other.isDone() {
			continue
		}
		if !other.holdsVolumes() && (other.isStopping() || other.Standby || compareAge(other.Alloc, own.Alloc) > 0) {
			continue
		}
		if volume := n.volumes.ConflictingVolume(own.Alloc, other.Alloc); volume != "" {
			return fmt.Sprintf("volume %q is in use by allocation %s of job %q; waiting for it to be released", volume, id.String()[:8], other.Alloc.JobID())
		}
	}
	return ""
}

// holdsVolumes reports whether a task of the allocation may have started.
func (r allocRecord) holdsVolumes() bool {
	return slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.StartedAt != 0 || !r.Standby && t.Stage == stageStarting })
}

// compareAge orders allocations by creation, oldest first.
func compareAge(a, b *cluster.Allocation) int {
	return cmp.Or(cmp.Compare(a.CreateIndex, b.CreateIndex), a.ID.Compare(b.ID))
}

// volumePollInterval is the time between attempts to get a volume that is held.
const volumePollInterval = 500 * time.Millisecond

// openVolume looks up a volume, which stays in use until releaseVolumes.
func (s *taskSetup) openVolume(ctx context.Context, name string) (v nodevolumes.TaskVolume, exists bool, err error) {
	if _, configured := s.node.HostVolume(name); !configured && !s.assigned {
		if err := s.confirmAssignment(ctx, name); err != nil {
			return v, false, err
		}
		s.assigned = true
	}
	v, exists, err = s.client.volumes.OpenForTask(ctx, s.alloc, name, s.spec.Hook() == cluster.HookPoststop)
	if exists && err == nil {
		s.volumes = append(s.volumes, v)
	}
	return v, exists, err
}
