// This file names projects, services and containers for people. Every table, log, alert and page
// uses these names, whatever the format of the project's files.

package cluster

import (
	"cmp"
	"strconv"
	"strings"
)

// ProjectName returns the project that the job belongs to, or "". A backup test belongs to none.
func (j *Job) ProjectName() string {
	name := j.Meta[MetaComposeProject]
	if name == "" || j.IsBackupTest() {
		return ""
	}
	return strings.TrimPrefix(name, "kube.") // the engine's prefix for manifests
}

// ServiceName returns the job's name within its project. A launch has its parent's name.
func (j *Job) ServiceName() string {
	id := cmp.Or(j.ParentID, j.ID)
	if project := j.ProjectName(); project != "" && j.Meta[MetaKubeObject] == "" {
		return strings.TrimPrefix(id, project+"-")
	}
	return id
}

// DisplayName returns PROJECT/SERVICE, or the ID of a job outside a project.
func (j *Job) DisplayName() string {
	if project := j.ProjectName(); project != "" {
		return project + "/" + j.ServiceName()
	}
	return j.ID
}

// ContainerName names one of the allocation's tasks, or with "" the whole replica:
//
//	shop/web-2          the second replica of the service web
//	shop/db-0           a pod of a StatefulSet, which keeps its ordinal
//	shop/agent@n2       a global service or DaemonSet on the node n2
//	shop/web.api-2      a group of a job that has several
//	shop/web-2/proxy    one of several tasks; in Compose each is a service, so shop/proxy-2
//	shop/web-run-1a2b   a container of `compose run`
//
// An allocation outside a project keeps its Name.
func (a *Allocation) ContainerName(task string) string {
	job, group := a.Job, a.Group()
	if job.ProjectName() == "" || group == nil {
		return a.Name()
	}
	name, suffix := job.DisplayName(), ""
	switch {
	case job.Meta[MetaComposeOneOff] != "":
		return name
	case len(job.TaskGroups) > 1:
		name += "." + group.Name
	case task != "" && job.IsComposeService():
		name, task = job.ProjectName()+"/"+task, ""
	}
	if task != "" && len(group.Tasks) > 1 {
		suffix = "/" + task
	}
	switch {
	case job.IsSystem():
		return name + "@" + cmp.Or(a.NodeName, a.NodeID.Short()) + suffix
	case strings.HasPrefix(job.Meta[MetaKubeObject], "statefulset/"):
		return name + "-" + strconv.Itoa(int(a.Index)) + suffix
	}
	return name + "-" + strconv.Itoa(int(a.Index)+1) + suffix
}

// IsComposeService reports whether the job has the form of a translated Compose service: its job,
// its only group and one of its tasks are named after the service.
func (j *Job) IsComposeService() bool {
	if len(j.TaskGroups) != 1 || j.Meta[MetaComposeProject] == "" {
		return false
	}
	g := &j.TaskGroups[0]
	return j.Meta[MetaComposeOneOff] != "" || cmp.Or(j.ParentID, j.ID) == j.Meta[MetaComposeProject]+"-"+g.Name && g.Task(g.Name) != nil
}
