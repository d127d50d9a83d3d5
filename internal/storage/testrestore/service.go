// This file chooses the service that a test starts on a volume.

package testrestore

import (
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
)

// Service is a task group whose container uses a volume.
type Service struct {
	Job   *cluster.Job
	Group *cluster.TaskGroup
	Task  *cluster.Task // the first long-running container that mounts the volume
	Index int           // of the allocation that has the volume
}

// FindService returns the service to start on the named volume, or nil if no long-running container mounts
// it. It prefers one that writes to the volume, then one that is not stopped, then one that loads dumps.
func FindService(jobs iter.Seq[*cluster.Job], volume string) (best *Service) {
	index, bestRank := indexOf(volume), 0
	for job := range jobs {
		if job.IsBatch() || job.ParentID != "" {
			continue
		}
		for g := range job.TaskGroups {
			group := &job.TaskGroups[g]
			for t := range group.Tasks {
				s := &Service{job, group, &group.Tasks[t], index}
				if rank := s.rank(volume); rank > bestRank {
					best, bestRank = s, rank
				}
			}
		}
	}
	return best
}

// indexOf returns the number in a name such as "data[2]", or 0.
func indexOf(volume string) int {
	_, suffix, _ := strings.Cut(volume, "[")
	index, _ := strconv.Atoi(strings.TrimSuffix(suffix, "]"))
	return index
}

// rank is 0 if the task cannot test the volume.
func (s *Service) rank(volume string) (rank int) {
	const mounts, isMain, loads, isActive, writes = 1, 2, 4, 8, 16
	if !s.Task.HasImage() || !s.Task.IsLongRunning() {
		return 0
	}
	for _, m := range s.Task.VolumeMounts {
		if s.sourceOf(m) != volume {
			continue
		}
		if rank |= mounts; !m.ReadOnly && !s.Group.Volumes[m.Volume].ReadOnly {
			rank |= writes
		}
		if !s.Job.Stop && s.Group.Count > 0 {
			rank |= isActive
		}
		if s.Task.Lifecycle == nil {
			rank |= isMain
		}
		if s.Task.Action(backupaction.Load) != nil {
			rank |= loads
		}
	}
	return rank
}

// Loader returns the name of the container that can load a dump of the volume in the copy, or "". s can be nil.
func (s *Service) Loader(volume string) string {
	if s == nil {
		return ""
	}
	for i := range s.Group.Tasks {
		t := &s.Group.Tasks[i]
		written := s.Group.WrittenVolumes(t)
		if t.HasImage() && t.IsLongRunning() && t.Action(backupaction.Load) != nil && len(written) == 1 && written[0].SourceFor(s.Index) == volume {
			return t.Name
		}
	}
	return ""
}

// sourceOf returns the name of the persistent volume that a mount leads to, or "".
func (s *Service) sourceOf(m cluster.VolumeMount) string {
	if request := s.Group.Volumes[m.Volume]; request != nil {
		return request.SourceFor(s.Index)
	}
	return ""
}

// Volumes returns the sorted names of the group's persistent volumes.
func (s *Service) Volumes() []string {
	names := map[string]bool{}
	for _, request := range s.Group.Volumes {
		names[request.SourceFor(s.Index)] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// tasks returns those that a test runs: the containers that mount one of the restored volumes, and the init
// containers that prepare a scratch volume for them. Others would only wait for the network.
func (s *Service) tasks(restored map[string]string) (kept []*cluster.Task) {
	mountsRestored := func(t *cluster.Task) bool {
		return slices.ContainsFunc(t.VolumeMounts, func(m cluster.VolumeMount) bool { return restored[s.sourceOf(m)] != "" })
	}
	preparesScratch := func(t *cluster.Task) bool {
		return !t.IsLongRunning() && slices.ContainsFunc(t.VolumeMounts, func(m cluster.VolumeMount) bool {
			return s.Group.ScratchVolume(m.Volume) != nil &&
				slices.ContainsFunc(s.Task.VolumeMounts, func(own cluster.VolumeMount) bool { return own.Volume == m.Volume })
		})
	}
	for i := range s.Group.Tasks {
		t := &s.Group.Tasks[i]
		startsInTime := t.IsLongRunning() || t.Hook() == cluster.HookPrestart
		if t.HasImage() && startsInTime && (mountsRestored(t) || preparesScratch(t)) {
			kept = append(kept, t)
		}
	}
	return kept
}
