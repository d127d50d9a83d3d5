// This file decides which service, task and container a name selects.

package target

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/lazy"
)

// servicesOf returns the services of a project's job. Compose services that share a network are tasks
// of one job.
func servicesOf(job *cluster.Job) (all []Service) {
	if !job.IsComposeService() || len(job.TaskGroups[0].Tasks) == 1 {
		return []Service{{Name: job.DisplayName(), Job: job}}
	}
	for _, task := range project.Tasks(job) {
		all = append(all, Service{Name: job.ProjectName() + "/" + task.Name, Job: job, Task: task.Name})
	}
	return all
}

// containerSuffix matches what cluster.Allocation.ContainerName adds to a service's name: a group, a
// number or a node, and a task. Each can be missing.
var containerSuffix = lazy.Regexp(`^(\.[^/@]+?)?(-\d+|@[^/]+)?(?:/(.+))?$`)

// match returns the service that a full name selects, and the replicas if it selects only some.
func match(services []Service, name string) (best Service, container string, found bool) {
	for _, s := range services {
		suffix, hasPrefix := strings.CutPrefix(name, s.Name)
		parts := containerSuffix().FindStringSubmatch(suffix)
		if !hasPrefix || parts == nil || found && len(s.Name) < len(best.Name) {
			continue
		}
		group, replica, task := strings.TrimPrefix(parts[1], "."), parts[2], parts[3]
		if group != "" && (len(s.Job.TaskGroups) == 1 || s.Job.Group(group) == nil) || task != "" && (s.Task != "" || !hasTask(s.Job, task)) {
			continue
		}
		if best, container, found = s, "", true; task != "" {
			best.Task = task
		}
		if group+replica != "" {
			container = s.Name + parts[1] + replica
		}
	}
	return best, container, found
}

// allocationSuffix matches what follows a job's ID in the name of an allocation, or of one of its tasks.
var allocationSuffix = lazy.Regexp(`^\.[^/\[]+\[\d+\](/[^\[]+)?$`)

// isAllocationName reports whether a name is that of a container of a job outside a project.
func isAllocationName(job *cluster.Job, name string) bool {
	suffix, found := strings.CutPrefix(name, job.ID)
	return found && job.ProjectName() == "" && allocationSuffix().MatchString(suffix)
}

func hasTask(job *cluster.Job, name string) bool {
	for _, task := range project.Tasks(job) {
		if task.Name == name {
			return true
		}
	}
	return false
}

// replicaSuffix matches the rest of a container's name after its group or its replica.
var replicaSuffix = lazy.Regexp(`^(-\d+|@[^/]+)?(/.+)?$`)

// selectsContainer reports whether Target.Container covers a container's name.
func selectsContainer(selection, container string) bool {
	suffix, found := strings.CutPrefix(container, selection)
	if strings.Contains(selection, "@") { // a node's name can end with a number
		return found && (suffix == "" || suffix[0] == '/')
	}
	return found && replicaSuffix().MatchString(suffix)
}
