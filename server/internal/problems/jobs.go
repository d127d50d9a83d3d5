// This file finds unhealthy and blocked jobs, and failed deployments.

package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
)

// rollbackNotice is how long a failed deployment stays a problem after its job was rolled back.
const rollbackNotice = time.Hour

// placementCauses are the causes for which a job is blocked rather than unhealthy.
var placementCauses = []cluster.CauseCode{cluster.CauseNoRoom, cluster.CauseNoNode, cluster.CausePortTaken, cluster.CausePlanningFailed,
	cluster.CauseWaitsForNode, cluster.CauseVolumeMissing, cluster.CauseVolumeTaken, cluster.CausePreempted}

// IsAuxiliary reports whether a job's failure is reported elsewhere: that of a build to the user who
// started it, and that of a sync as a problem of its project.
func IsAuxiliary(job *cluster.Job) bool { return buildjob.IsBuild(job) || syncjob.UsesDriver(job) }

func (f *finder) findJobProblems() {
	for job := range f.Snapshot.Jobs(cluster.AllNamespaces, "") {
		switch {
		case job.Stop || job.ParentID != "": // a parent stands for its launches
		case IsAuxiliary(job):
		case job.Meta[cluster.MetaComposeOneOff] != "" && job.Status == cluster.JobStatusDead: // its user has seen it, and it is kept until `down`
		case job.IsTemplate():
			f.findLaunchProblems(job)
		default:
			d := f.diagnose(job)
			f.addUnhealthyJob(job, d, f.findFailedDeployment(job, d))
		}
	}
}

func (f *finder) diagnose(job *cluster.Job) *cluster.Diagnosis {
	return diagnosis.Of(f.Snapshot, job, f.nodes, f.Now)
}

func jobKey(job *cluster.Job) string { return job.Namespace + "/" + job.ID }

func jobProblem(code api.ProblemCode, job *cluster.Job) api.Problem {
	return api.Problem{Code: code, Severity: api.SeverityWarning, Object: job.ID, Namespace: job.Namespace, JobID: job.ID,
		Remedy: "See the causes, the logs and the remedies", Command: whyCommand(job)}
}

// whyCommand returns the command that diagnoses a job. In a project, that of a launch's service does.
func whyCommand(job *cluster.Job) string {
	if job.ProjectName() != "" {
		return command("why", job.Namespace, job.DisplayName())
	}
	return command("job why", job.Namespace, job.ID)
}

// jobName names a job in a sentence, such as "job web" or "service shop/web".
func jobName(job *cluster.Job) string {
	if job.ProjectName() != "" {
		return "service " + qualified(job.Namespace, job.DisplayName())
	}
	return "job " + qualified(job.Namespace, job.ID)
}

// jobTitle is jobName at the start of a sentence.
func jobTitle(job *cluster.Job) string {
	name := jobName(job)
	return strings.ToUpper(name[:1]) + name[1:]
}

// containerName names an allocation in a sentence.
func containerName(a *cluster.Allocation) string {
	if a.Job.ProjectName() != "" {
		return a.ContainerName("")
	}
	return "allocation " + a.ID.Short()
}

// addUnhealthyJob adds the problem of a job, if it has one besides its failed deployment. deployment
// is the ID of that problem, or "".
func (f *finder) addUnhealthyJob(job *cluster.Job, d *cluster.Diagnosis, deployment string) {
	if d.Condition != cluster.ConditionUnhealthy || d.Code == cluster.CauseRolloutFailed && d.Running >= d.Wanted {
		return
	}
	p := jobProblem(api.ProblemJobUnhealthy, job)
	p.ID = "job/" + jobKey(job) // without the code, which can change during one outage
	p.Severity, p.Since, p.Detail = severity(d.Running == 0), fromNanos(d.Since), firstCause(d)
	p.Title = jobTitle(job) + strings.TrimPrefix(d.Text, job.DisplayName())
	if slices.Contains(placementCauses, d.Code) {
		p.Code = api.ProblemJobBlocked
	}
	if p.CausedBy = cmp.Or(f.lostNodeOf(job, d), f.failedDiskOf(d), f.replicaOutageOf(job)); p.CausedBy == "" {
		p.CausedBy = deployment
	}
	f.add("", p)
}

func firstCause(d *cluster.Diagnosis) string {
	if len(d.Causes) == 0 {
		return ""
	}
	return d.Causes[0].Text
}

// lostNodeOf returns the ID of the node-down problem that explains a diagnosis, or "". That node had
// an allocation that is not replaced yet, or has a volume that the job needs.
func (f *finder) lostNodeOf(job *cluster.Job, d *cluster.Diagnosis) string {
	if len(f.down) == 0 {
		return ""
	}
	for _, c := range d.Causes {
		if id := f.downProblem(c.NodeID); id != "" && c.Code == cluster.CauseNodeLost {
			return id
		}
	}
	if !slices.Contains(placementCauses, d.Code) {
		return ""
	}
	for v := range f.Snapshot.Volumes(job.Namespace) {
		if id := f.downProblem(v.Holder()); id != "" && v.Share == nil && usesVolume(job, v.Name) {
			return id
		}
	}
	return ""
}

func usesVolume(job *cluster.Job, name string) bool {
	base, _, _ := strings.Cut(name, "[") // the index of a per_alloc volume
	for i := range job.TaskGroups {
		for _, v := range job.TaskGroups[i].Volumes {
			if v.Source == name || v.Source == base {
				return true
			}
		}
	}
	return false
}

// findFailedDeployment adds a problem if the job's version has failed to deploy, or is a recent
// automatic rollback. In the first case it returns the problem's ID.
func (f *finder) findFailedDeployment(job *cluster.Job, d *cluster.Diagnosis) string {
	stuck := slices.ContainsFunc(d.Causes, func(c cluster.Cause) bool { return c.Code == cluster.CauseRolloutFailed })
	var failed *cluster.Deployment
	for one := range f.Snapshot.DeploymentsByJob(job.Namespace, job.ID) {
		rolledBack := one.RollbackVersion() != nil && one.JobVersion+1 == job.Version && f.Now.Sub(fromNanos(one.ModifyTime)) < rollbackNotice
		if one.Status == cluster.DeploymentFailed && one.JobCreateIndex == job.CreateIndex && (stuck && one.JobVersion == job.Version || rolledBack) &&
			(failed == nil || one.CreateIndex > failed.CreateIndex) {
			failed = one
		}
	}
	if failed == nil {
		return ""
	}
	p := jobProblem(api.ProblemDeploymentFailed, job)
	p.ID = problemID(p.Code, fmt.Sprintf("%s/%d", jobKey(job), failed.JobVersion))
	p.Title = fmt.Sprintf("The deployment of %s, version %d, failed", jobName(job), failed.JobVersion)
	p.Detail, p.Since = failed.StatusDescription, fromNanos(failed.ModifyTime)
	p.Remedy, p.Command = "See which allocations failed, and submit a fixed version", command("deployment status", job.Namespace, failed.ID.Short())
	if job.ProjectName() != "" {
		p.Detail = strings.Replace(p.Detail, "unhealthy allocations", "unhealthy replicas", 1)
		p.Remedy, p.Command = "See what happened, and deploy a fixed version", command("why -since 1h", job.Namespace, job.DisplayName())
	}
	f.add("", p)
	if failed.JobVersion != job.Version {
		return ""
	}
	return p.ID
}
