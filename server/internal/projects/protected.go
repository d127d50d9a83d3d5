// This file finds the variables and volumes that api.ManageProjects does not cover. Writing them would give
// access to a host, which the permission to submit jobs does not.

package projects

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
)

// Protection is what one caller must not change in a namespace. Its methods return the reason, or "" if
// the object is not protected.
type Protection struct {
	sn          *state.Snapshot
	namespace   string
	directories map[string]bool // the names of registered volumes
	jobs        []protectedJob
	optIns      []*Project // the projects that have any
}

const registeredReason = "it is a registered host directory or share"

// protectedJob is a version of a job that the caller could not have submitted.
type protectedJob struct {
	*cluster.Job
	reason string
}

// NewProtection finds the jobs and projects that have more access to hosts than the caller's own jobs can get.
func NewProtection(sn *state.Snapshot, namespace string, caller *acl.Authorizer) *Protection {
	p := &Protection{sn: sn, namespace: namespace, directories: map[string]bool{}}
	for v := range sn.Volumes(namespace) {
		if shares.IsRegistered(v) {
			p.directories[v.Name] = true
		}
	}
	isOperator := caller.May(api.WriteOperator, acl.Resource{})
	for job := range sn.Jobs(namespace, "") {
		for _, version := range activeVersions(sn, job) {
			if version.HostAccess == cluster.HostAccessApproved && !isOperator {
				p.jobs = append(p.jobs, protectedJob{version, fmt.Sprintf("job %q, whose host access an operator has approved", job.ID)})
			} else if name := p.hostVolumeOf(version, caller); name != "" {
				p.jobs = append(p.jobs, protectedJob{version, fmt.Sprintf("job %q, which mounts the host directory or share %q", job.ID, name)})
			}
		}
	}
	if !isOperator {
		p.optIns = slices.DeleteFunc(All(sn, namespace), func(one *Project) bool { return one.Settings == nil || len(one.Settings.Allow) == 0 })
	}
	return p
}

// activeVersions returns the versions of a job that run, or that can start without being submitted again.
func activeVersions(sn *state.Snapshot, job *cluster.Job) []*cluster.Job {
	all := []*cluster.Job{job}
	add := func(version *cluster.Job) {
		if !slices.ContainsFunc(all, func(j *cluster.Job) bool { return j.Version == version.Version && j.CreateIndex == version.CreateIndex }) {
			all = append(all, version)
		}
	}
	var stable *cluster.Job // the target of auto_revert
	for _, version := range sn.JobVersions(job.Namespace, job.ID) {
		if version.Stable && (stable == nil || version.Version > stable.Version) {
			stable = version
		}
	}
	add(cmp.Or(stable, job))
	for a := range sn.AllocsByJob(job.Namespace, job.ID) {
		if a.Occupies() {
			add(a.Job)
		}
	}
	return all
}

// hostVolumeOf returns a registered or static volume of the job that the caller may not mount, or "".
func (p *Protection) hostVolumeOf(job *cluster.Job, caller *acl.Authorizer) string {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, v := range g.Volumes {
			for index := range max(1, g.Count) {
				name := v.SourceFor(index)
				if !caller.Volume(name, !v.ReadOnly) && (p.directories[name] || IsStaticVolume(p.sn, name)) {
					return name
				}
				if !v.PerAlloc {
					break
				}
			}
		}
	}
	return ""
}

// IsStaticVolume reports whether the configuration of a node has a host volume with the name.
func IsStaticVolume(sn *state.Snapshot, name string) bool {
	for n := range sn.Nodes() {
		if _, configured := n.HostVolume(name); configured {
			return true
		}
	}
	return false
}

// Volume returns why the caller must not use the volumes with this name. Only write covers those of jobs.
func (p *Protection) Volume(name string, write bool) string {
	if p.directories[name] {
		return registeredReason
	}
	for _, job := range p.jobs {
		for i := range job.TaskGroups {
			for _, v := range job.TaskGroups[i].Volumes {
				if write && name != "" && (v.Source == name || v.PerAlloc && strings.HasPrefix(name, v.Source+"[")) {
					return "it is used by " + job.reason
				}
			}
		}
	}
	return ""
}

// OldCopy returns why the caller must not adopt or delete an old copy of a volume.
func (p *Protection) OldCopy(old cluster.VolumeCopy) string {
	if !old.Replica && shares.IsRegistered(&cluster.Volume{ID: old.ID, HostPath: old.HostPath}) {
		return registeredReason
	}
	return p.Volume(old.Name, true)
}

// Variable returns why the caller must not change a variable.
func (p *Protection) Variable(path string) (string, error) {
	isObject := strings.HasPrefix(path, kubeVariablePrefix) // manifests can refer to any object of their namespace
	isOf := func(name string) bool {
		return path == api.ProjectVariablePath(name) || recordOf(path) == project.RecordPath(name) || recordOf(path) == project.RecordPath(kube.EngineName(name))
	}
	for _, one := range p.optIns {
		if isOf(one.Name) || isObject && (one.Settings.Format == api.FormatKubernetes || slices.ContainsFunc(Jobs(p.sn, one.Key), isFromManifest)) {
			return fmt.Sprintf("it is used by project %q, which has the opt-in %s", one.Name, one.Settings.Allow[0]), nil
		}
	}
	for _, job := range p.jobs {
		reads, err := p.isReadBy(job.Job, path)
		if name := syncjob.ProjectOf(job.Job); reads || err != nil || name != "" && isOf(name) || isObject && isFromManifest(job.Job) {
			return "it is used by " + job.reason, err
		}
	}
	return "", nil
}

func isFromManifest(job *cluster.Job) bool {
	return job.Meta[cluster.MetaComposeProject] == kube.EngineName(syncjob.ProjectOf(job))
}

// isReadBy reports whether a task of the job may read the variable.
func (p *Protection) isReadBy(job *cluster.Job, path string) (bool, error) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			task, err := acl.TaskAuthorizer(p.sn, &cluster.Allocation{Job: job, TaskGroup: g.Name}, g.Tasks[k].Name)
			if err != nil || task.Variable(acl.ReadVariable, p.namespace, path) {
				return true, err
			}
		}
	}
	return false, nil
}

// Project returns why the caller could not sync the project's jobs.
func (p *Protection) Project(name string) string {
	for _, job := range p.jobs {
		if syncjob.ProjectOf(job.Job) == name {
			return "it has " + job.reason
		}
	}
	return ""
}
