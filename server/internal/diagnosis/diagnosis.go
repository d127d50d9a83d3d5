// Package diagnosis gathers the input of a job's diagnosis from the state.
package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

// Of diagnoses a job for the leader's background tasks. A panic there would crash each new leader in
// turn, so it becomes a diagnosis that reports the job as unhealthy.
func Of(sn *state.Snapshot, job *cluster.Job, nodes []*cluster.Node, now time.Time) (d *cluster.Diagnosis) {
	defer func() {
		if panicValue := recover(); panicValue != nil {
			d = &cluster.Diagnosis{JobID: job.ID, Namespace: job.Namespace, Version: job.Version, Condition: cluster.ConditionUnhealthy,
				Text: fmt.Sprintf("%s cannot be diagnosed, which is a bug: %v", job.DisplayName(), panicValue)}
		}
	}()
	return Collect(sn, job, nodes, now).Diagnose()
}

// Collect gathers the state that a job's diagnosis needs. nodes must be all nodes. extras
// add data that only the full diagnosis needs, also for the newest child job.
func Collect(sn *state.Snapshot, job *cluster.Job, nodes []*cluster.Node, now time.Time, extras ...func(*cluster.DiagnosisInput)) *cluster.DiagnosisInput {
	e := &cluster.DiagnosisInput{
		Now: now, Job: job, Versions: sn.JobVersions(job.Namespace, job.ID), Evals: slices.Collect(sn.EvalsByJob(job.Namespace, job.ID)),
		Deployments: slices.Collect(sn.DeploymentsByJob(job.Namespace, job.ID)), Allocs: slices.Collect(sn.AllocsByJob(job.Namespace, job.ID)),
		Nodes: nodes, Node: sn.Node, Scaling: sn.ScalingEvents(job.Namespace, job.ID), BrokerPaused: sn.IsEvalBrokerPaused(),
		InMaintenance: func(node cluster.ID) bool { return maintenance.Of(sn, node) != nil },
	}
	e.Evals = slices.DeleteFunc(e.Evals, func(eval *cluster.Evaluation) bool {
		return eval.JobModifyIndex != 0 && eval.JobModifyIndex < job.CreateIndex
	}) // of a purged job
	for _, add := range extras {
		add(e)
	}
	if !job.IsTemplate() {
		return e
	}
	e.Summary = sn.JobSummary(job.Namespace, job.ID)
	e.Summary.HeldUp = BlockedLaunch(sn, job, now)
	var newest *cluster.Job
	for launch := range sn.Jobs(job.Namespace, job.ID+"/") {
		if launch.ParentID == job.ID && (newest == nil || launch.CreateIndex > newest.CreateIndex) {
			newest = launch
		}
	}
	if newest != nil && !newest.IsTemplate() {
		e.Launch = Collect(sn, newest, nodes, now, extras...).Diagnose()
	}
	return e
}

// BlockedLaunch returns why a due launch of a periodic job is blocked, or "".
func BlockedLaunch(sn *state.Snapshot, job *cluster.Job, now time.Time) string {
	launches := sn.Launches(job.Namespace, job.ID)
	if launches == nil || job.Stop || !job.IsPeriodic() || !job.Periodic.Enabled {
		return ""
	}
	slots, err := job.Periodic.Schedule()
	if err != nil {
		return ""
	}
	turn := launches.NextAction(slots, now)
	if turn.Slot == 0 {
		return ""
	}
	if err := sn.Admits(job.PeriodicLaunch(turn.Slot)); err != nil {
		return err.Error()
	}
	return ""
}
