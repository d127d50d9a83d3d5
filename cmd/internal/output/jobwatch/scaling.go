// This file handles scaling that happens during a deployment.

package jobwatch

import (
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// carriedOver reports whether scaling has moved the monitored deployment to a later version.
func (s *State) carriedOver() bool {
	return s.Deployment != nil && s.Deployment.JobVersion > s.Job.Version
}

// scalesOnly reports whether the monitored change is a scaling that leaves a failed, paused or
// unpromoted deployment as it is.
func (s *State) scalesOnly() bool {
	d, e := s.Deployment, s.Evaluation()
	return d != nil && e != nil && e.TriggeredBy == cluster.TriggerJobScaling && !s.inherited &&
		d.JobSpecModifyIndex < s.Job.JobModifyIndex &&
		(d.Status == cluster.DeploymentFailed || d.Status == cluster.DeploymentPaused || d.AwaitsPromotion())
}

// startedVersions lists the job versions that a monitored scaling has started, each on a new line.
// It is empty for other changes.
func (s *State) startedVersions() (text string) {
	if e := s.Evaluation(); e == nil || e.TriggeredBy != cluster.TriggerJobScaling || s.inherited {
		return ""
	}
	started := map[uint64]int{}
	for _, a := range s.Allocs {
		if a.CreateIndex > s.Job.JobModifyIndex && a.DesiredStatus == cluster.DesiredRun {
			started[a.JobVersion]++
		}
	}
	for _, version := range slices.Sorted(maps.Keys(started)) {
		text += fmt.Sprintf("\nStarted %s of version %d", termfmt.Plural(started[version], "allocation"), version)
		switch {
		case version < s.Job.Version:
			text += ", which served before the deployment"
		case s.scalesOnly():
			text += " (the deployment's version, with the new count)"
		default:
			text += " (the latest version, with the new count)"
		}
	}
	return text
}

// scaledResult returns the result of a change for which scalesOnly holds. It counts the allocations
// of all versions.
func (s *State) scaledResult() Result {
	running := 0
	for _, a := range s.Allocs {
		switch {
		case a.DesiredStatus != cluster.DesiredRun:
		case a.ClientStatus == cluster.ClientPending:
			return Result{}
		case a.ClientStatus == cluster.ClientRunning:
			running++
		}
	}
	state := "is still " + s.Deployment.Status
	switch s.Deployment.Status {
	case cluster.DeploymentRunning:
		state = "still waits for promotion"
	case cluster.DeploymentFailed:
		state = "has failed and is not retried"
	}
	v := Result{Done: true, Text: fmt.Sprintf("Job %q is scaled (running allocations: %d). Deployment %q %s",
		s.Job.ID, running, s.FormatID(s.Deployment.ID), state)}
	wanted := 0
	for i := range s.Job.TaskGroups {
		wanted += s.Job.TaskGroups[i].Count
	}
	if running < wanted && !s.Job.IsSystem() {
		v.Provisional, v.Status = true, exitcode.Failed
		v.Text += fmt.Sprintf("\nThe job needs %d: see `cluster job why %s`", wanted, s.Job.ID)
	}
	return v
}
