// This file keeps a leader that cannot store updates from presenting its last state as current.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// outdatedSummary follows a job's ID.
const outdatedSummary = " may be down: its status is outdated, because the leader cannot write to its disk"

// outdatedCause returns why this leader's state does not advance, or nil if it does.
func (h *apiHandler) outdatedCause() *cluster.Cause {
	if leader := h.Core.Leadership(); !leader.Self || leader.Trouble == nil {
		return nil
	}
	return &cluster.Cause{Code: cluster.CauseDiskFailed,
		Text:     "the leader cannot write its Raft log, so failed tasks are neither reported nor rescheduled",
		Remedies: []cluster.Remedy{{Command: "cluster problems", Text: "shows the disk's error and its remedy"}}}
}

// flagOutdated puts outdatedCause first for a job that was last seen running.
func (h *apiHandler) flagOutdated(d *cluster.Diagnosis) *cluster.Diagnosis {
	if cause := h.outdatedCause(); cause != nil && d.Running > 0 {
		d.Condition, d.Code, d.Since, d.Text = cluster.ConditionUnhealthy, cause.Code, 0, d.JobID+outdatedSummary
		d.Causes = append([]cluster.Cause{*cause}, d.Causes...)
	}
	return d
}

// conditionView returns the function that gives a job's entry in the list of conditions.
func (h *apiHandler) conditionView(sn *state.Snapshot) func(*cluster.Job) api.JobCondition {
	conditions, cause := h.conditions.forSnapshot(sn), h.outdatedCause()
	return func(j *cluster.Job) api.JobCondition {
		c := conditions.conditionOf(j)
		if cause != nil && c.Running > 0 {
			c.Condition, c.Code, c.Since, c.Text = cluster.ConditionUnhealthy, cause.Code, 0, j.ID+outdatedSummary
		}
		return c
	}
}
