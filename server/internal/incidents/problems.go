// This file records the entries of the problem list.

package incidents

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/internal/problems"
)

func problemSeries(id string) string { return "problem/" + id }

// observeProblems records the selected problems. One that returns for the same cause counts once more.
func (o *observer) observeProblems(selects func(api.Problem) bool) {
	for _, p := range o.Problems {
		if !selects(p) || p.Code == api.ProblemDeploymentFailed { // the deployment has its own incident
			continue
		}
		r, found := o.find(problemSeries(p.ID), o.Now)
		if !(found && r.isOpen()) && o.repeatsFailure(p) {
			continue
		}
		cause, _ := o.find(problemSeries(p.CausedBy), o.Now)
		switch {
		case !found, !r.isOpen() && r.CausedBy != cause.ID:
			if r, found = o.create(problemSeries(p.ID), o.problemIncident(p)); !found {
				continue
			}
		case !r.isOpen():
			r.End, r.Last, r.Count = time.Time{}, o.Now, r.Count+1
		}
		// Texts with counts or sizes change often, and each change would be a write.
		if r.Title == "" || r.Severity != api.SeverityCritical && p.Severity == api.SeverityCritical {
			r.Code, r.Severity, r.Title, r.Cause = p.Code, p.Severity, p.Title, p.Detail
		}
		if r.CausedBy == "" && cause.CausedBy == "" {
			r.CausedBy = cause.ID
		}
		o.put(r)
	}
}

// problemIncident returns the fields of a new incident that never change.
func (o *observer) problemIncident(p api.Problem) api.Incident {
	i := api.Incident{Object: p.Object, Namespace: p.Namespace, Project: p.Project, JobID: p.JobID}
	if job := o.Snapshot.Job(p.Namespace, p.JobID); job != nil {
		i = jobIncident(job)
	}
	i.Kind, i.Start, i.VolumeID, i.NodeID = api.IncidentProblem, o.Now, p.VolumeID, p.NodeID
	if !p.NodeID.IsZero() {
		i.NodeName = o.nodeName(p.NodeID)
	}
	if !o.isImplausible(p.Since) {
		i.Start = earlier(fromNanos(p.Since.UnixNano()), o.Now)
	}
	for _, id := range o.series[problemSeries(p.ID)] { // Since can be from before the problem's last end
		if !i.Start.After(o.records[id].End) {
			i.Start = o.Now
		}
	}
	return i
}

// failureCauses are the diagnoses that follow from the failures of tasks.
var failureCauses = []cluster.CauseCode{cluster.CauseOutOfMemory, cluster.CauseCrashLoop, cluster.CauseTaskFailed, cluster.CauseStartFailed,
	cluster.CauseImageMissing, cluster.CauseFileMissing, cluster.CauseLaunchFailed, cluster.CauseRolloutFailed}

// repeatsFailure reports whether a job's problem only says what the incident of its task already does. Such
// a problem also outlasts the outage.
func (o *observer) repeatsFailure(p api.Problem) bool {
	job := o.Snapshot.Job(p.Namespace, p.JobID)
	if job == nil || p.Code != api.ProblemJobUnhealthy && p.Code != api.ProblemPeriodicFailed {
		return false
	}
	open, recent := false, false
	for _, r := range o.records {
		if r.Task != "" && r.Namespace == p.Namespace && r.JobID == p.JobID {
			open, recent = open || o.lasting[r.ID], recent || p.Since.Sub(r.End) <= mergeWindow
		}
	}
	if job.IsTemplate() || !open && !recent {
		return open
	}
	d := diagnosis.Of(o.Snapshot, job, slices.Collect(o.Snapshot.Nodes()), o.Now)
	return slices.Contains(failureCauses, d.Code)
}

// nodeDownIncident returns the ID of the incident in which the node was down at or just before a time, or "".
func (o *observer) nodeDownIncident(node cluster.ID, at time.Time) string {
	r, _ := o.find(problemSeries(problems.NodeDownID(node)), at)
	if at.Before(r.Start) || !r.isOpen() && at.Sub(r.End) > pollInterval {
		return ""
	}
	return r.ID
}
