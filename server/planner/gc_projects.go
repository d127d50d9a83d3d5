// This file decides which dead jobs and terminal allocations a project keeps from garbage collection.

package planner

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// projectService identifies a service of a project.
type projectService struct{ namespace, project, service string }

// oneOffServiceOf returns the service that the job of a `compose run` belongs to. ok is false for
// other jobs.
func oneOffServiceOf(job *cluster.Job) (service projectService, ok bool) {
	if job.Meta[cluster.MetaComposeOneOff] == "" || len(job.TaskGroups) == 0 {
		return service, false
	}
	return projectService{job.Namespace, job.Meta[cluster.MetaComposeProject], job.TaskGroups[0].Name}, true
}

// lastOneOffRuns returns the newest finished `compose run` of each service.
func lastOneOffRuns(snapshot *state.Snapshot) map[projectService]*cluster.Job {
	runs := map[projectService]*cluster.Job{}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		service, ok := oneOffServiceOf(job)
		if last := runs[service]; ok && job.Status == cluster.JobStatusDead && (last == nil || last.CreateIndex < job.CreateIndex) {
			runs[service] = job
		}
	}
	return runs
}

// isKeptByProject reports whether the job stays until its project removes it. The job is the only
// record that a service was stopped, or that a migration has completed or failed. Launches and
// earlier one-off runs are history.
func (s *garbageSet) isKeptByProject(job *cluster.Job) bool {
	if job.Meta[cluster.MetaComposeProject] == "" || job.ParentID != "" {
		return false
	}
	service, isOneOff := oneOffServiceOf(job)
	return !isOneOff || s.lastRuns[service] == job
}

// allocSlot is a position in a job that successive allocations fill.
type allocSlot struct {
	group string
	index int
	node  cluster.ID // only in system jobs
}

func slotOf(job *cluster.Job, a *cluster.Allocation) allocSlot {
	if job.IsSystem() {
		return allocSlot{group: a.TaskGroup, node: a.NodeID}
	}
	return allocSlot{group: a.TaskGroup, index: int(a.Index)}
}

// isInGroup reports whether the job still has the allocation's slot.
func isInGroup(job *cluster.Job, a *cluster.Allocation) bool {
	group := job.Group(a.TaskGroup)
	return group != nil && (job.IsSystem() || int(a.Index) < group.Count)
}

// newestInSlot returns the job's newest allocation in the slot of a.
func (s *garbageSet) newestInSlot(job *cluster.Job, a *cluster.Allocation) *cluster.Allocation {
	newest := s.newest[job.Key()]
	if newest == nil {
		newest = map[allocSlot]*cluster.Allocation{}
		for other := range s.snapshot.AllocsByJob(job.Namespace, job.ID) {
			if slot := slotOf(job, other); newest[slot] == nil || newest[slot].CreateIndex < other.CreateIndex {
				newest[slot] = other
			}
		}
		s.newest[job.Key()] = newest
	}
	return newest[slotOf(job, a)]
}
