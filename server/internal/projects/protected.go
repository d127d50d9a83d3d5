// This file finds the variables and volumes that api.ManageProjects does not cover. Writing them would give
// access to a host, which the permission to submit jobs does not.

package projects

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// Protection is what one caller must not change in a namespace. Its methods return the reason, or "" if
// the object is not protected.
type Protection struct {
	sn          *state.Snapshot
	namespace   string
	directories map[string]bool // the names of registered volumes
	jobs        []protectedJob
	optIns      []optInProject
}

// optInProject is a project with opt-ins. Anyone who may submit jobs can remove its jobs, and have a sync
// deploy them again, so what they use stays protected without them.
type optInProject struct {
	*Project
	reason      string
	volumes     []string // of its records
	withSecrets []string // the IDs of the jobs whose variables its records list
	removed     []string // the IDs of the jobs whose deployed version is gone
}

const registeredReason = "it is a registered host directory or share"

// protectedJob is a version of a job that the caller could not have submitted.
type protectedJob struct {
	*cluster.Job
	reason  string
	byOptIn bool // only because of its project's opt-ins
}

// NewProtection finds the jobs and projects that have more access to hosts than the caller's own jobs can get.
func NewProtection(sn *state.Snapshot, open vars.Open, namespace string, caller *acl.Authorizer) (*Protection, error) {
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
				p.jobs = append(p.jobs, protectedJob{Job: version, reason: fmt.Sprintf("job %q, whose host access an operator has approved", job.ID)})
			} else if name := p.hostVolumeOf(version, caller); name != "" {
				p.jobs = append(p.jobs, protectedJob{Job: version, reason: fmt.Sprintf("job %q, which mounts the host directory or share %q", job.ID, name)})
			}
		}
	}
	for _, one := range All(sn, namespace) {
		if !isOperator && one.Settings != nil && len(one.Settings.Allow) > 0 {
			if err := p.addOptInProject(one, open); err != nil {
				return nil, err
			}
		}
	}
	return p, nil
}

func (p *Protection) addOptInProject(one *Project, open vars.Open) error {
	found := optInProject{Project: one, reason: fmt.Sprintf("project %q, which has the opt-in %s", one.Name, one.Settings.Allow[0])}
	deployed := map[string]api.ProjectJobVersion{} // by the last sync, or since: the caller can add revisions
	revisions := lists.Sorted(slices.Values(ReadHistory(p.sn, one.Key).Revisions), func(a, b Revision) int { return cmp.Compare(b.Number, a.Number) })
	for _, r := range revisions {
		if maps.Copy(deployed, r.Jobs); r.Source != api.SourceCLI && r.RollbackTo == 0 {
			break
		}
	}
	for _, id := range slices.Sorted(maps.Keys(deployed)) {
		if job := p.sn.JobVersion(p.namespace, id, deployed[id].Version); job != nil && versionOf(job) == deployed[id] {
			p.jobs = append(p.jobs, protectedJob{Job: job, reason: found.reason, byOptIn: true})
		} else {
			found.removed = append(found.removed, id)
		}
	}
	for _, name := range []string{one.Name, kube.EngineName(one.Name)} {
		v, err := vars.Get(p.sn, open, p.namespace, project.RecordPath(name))
		if err != nil {
			return err
		}
		if v != nil {
			record, _ := project.DecodeRecord(v.Items[recordItem]) // a user's own variable has no entries
			found.volumes = append(found.volumes, volumesOf(record)...)
			found.withSecrets = append(found.withSecrets, record.WithSecrets...)
		}
	}
	p.optIns = append(p.optIns, found)
	return nil
}

// mayMount reports whether a sync can mount the volume.
func (o optInProject) mayMount(name string) bool {
	// Job files have no record of their volumes, and this opt-in alone gives no access to hosts.
	mountsAny := len(o.removed) > 0 && len(o.Settings.Allow) > 1 && slices.Contains(o.Settings.Allow, api.OptInOtherProjects)
	return mountsAny || slices.Contains(o.volumes, name)
}

// mayRead reports whether the variable is that of one of its jobs, which need not exist.
func (o optInProject) mayRead(path string) bool {
	return slices.ContainsFunc(slices.Concat(o.removed, o.withSecrets), func(id string) bool {
		return path == "nomad/jobs" || strings.HasPrefix(path+"/", project.VariablePath(id)+"/")
	})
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
	for _, one := range p.optIns {
		if write && name != "" && one.mayMount(name) {
			return "it can be used by " + one.reason
		}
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
		if isOf(one.Name) || one.mayRead(path) || isObject && one.hasManifests() {
			return "it is used by " + one.reason, nil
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

func (o optInProject) hasManifests() bool {
	return o.Settings.Format == api.FormatKubernetes || o.newestRun(func(r *Run) bool { return r.Format == api.FormatKubernetes }) != nil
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

// Project returns why the caller could not sync the project's jobs, even without its opt-ins.
func (p *Protection) Project(name string) string {
	for _, job := range p.jobs {
		if syncjob.ProjectOf(job.Job) == name && !job.byOptIn {
			return "it has " + job.reason
		}
	}
	return ""
}
