package cmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// rollsOut reports whether the deployment is for this version of the job, or was until scaling
// carried it over to a later version.
func rollsOut(d *cluster.Deployment, job *cluster.Job) bool {
	carried := d.JobVersion > job.Version && d.JobSpecModifyIndex != 0 && d.JobSpecModifyIndex <= job.JobModifyIndex
	return d.JobCreateIndex == job.CreateIndex && (d.JobVersion == job.Version || carried)
}

// carriedOver reports whether scaling has moved the followed deployment to a later version.
func (s *monitorState) carriedOver() bool {
	return s.deployment != nil && s.deployment.JobVersion > s.job.Version
}

// scalesOnly reports whether the followed change is a scaling that leaves a failed, paused or
// unpromoted deployment as it is.
func (s *monitorState) scalesOnly() bool {
	d, e := s.deployment, s.evaluation()
	return d != nil && e != nil && e.TriggeredBy == cluster.TriggerJobScaling && !s.inherited &&
		d.JobSpecModifyIndex < s.job.JobModifyIndex &&
		(d.Status == cluster.DeploymentFailed || d.Status == cluster.DeploymentPaused || d.AwaitsPromotion())
}

// startedVersions lists the job versions that a followed scaling has started, each on a new line.
// It is empty for other changes.
func (s *monitorState) startedVersions() (text string) {
	if e := s.evaluation(); e == nil || e.TriggeredBy != cluster.TriggerJobScaling || s.inherited {
		return ""
	}
	started := map[uint64]int{}
	for _, a := range s.allocs {
		if a.CreateIndex > s.job.JobModifyIndex && a.DesiredStatus == cluster.DesiredRun {
			started[a.JobVersion]++
		}
	}
	for _, version := range slices.Sorted(maps.Keys(started)) {
		text += fmt.Sprintf("\nStarted %s of version %d", plural(started[version], "allocation"), version)
		switch {
		case version < s.job.Version:
			text += ", which served before the deployment"
		case s.scalesOnly():
			text += " (the deployment's version, with the new count)"
		default:
			text += " (the latest version, with the new count)"
		}
	}
	return text
}

// scaledResult judges such a scaling by the allocations of all versions.
func (s *monitorState) scaledResult() monitorResult {
	running := 0
	for _, a := range s.allocs {
		switch {
		case a.DesiredStatus != cluster.DesiredRun:
		case a.ClientStatus == cluster.ClientPending:
			return monitorResult{}
		case a.ClientStatus == cluster.ClientRunning:
			running++
		}
	}
	state := "is still " + s.deployment.Status
	switch s.deployment.Status {
	case cluster.DeploymentRunning:
		state = "still waits for promotion"
	case cluster.DeploymentFailed:
		state = "has failed and is not retried"
	}
	v := monitorResult{done: true, text: fmt.Sprintf("Job %q is scaled (running allocations: %d). Deployment %q %s",
		s.job.ID, running, s.formatID(s.deployment.ID), state)}
	wanted := 0
	for i := range s.job.TaskGroups {
		wanted += s.job.TaskGroups[i].Count
	}
	if running < wanted && !s.job.OnEveryNode() {
		v.provisional, v.status = true, exitFailed
		v.text += fmt.Sprintf("\nThe job needs %d: see `cluster job why %s`", wanted, s.job.ID)
	}
	return v
}
