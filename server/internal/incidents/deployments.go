// This file records deployments, and finds the users who made changes.

package incidents

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

func deploymentSeries(id cluster.ID) string { return "deployment/" + id.String() }

// deploymentIncident returns the incident of a deployment, if it has one.
func (o *observer) deploymentIncident(id cluster.ID) (record, bool) {
	if ids := o.series[deploymentSeries(id)]; len(ids) > 0 {
		return o.records[ids[0]], true
	}
	return record{}, false
}

func (o *observer) observeDeployments() {
	for d := range o.Snapshot.Deployments() {
		r, known := o.deploymentIncident(d.ID)
		if known && !r.isOpen() {
			continue
		}
		if !known {
			job := o.Snapshot.Job(d.Namespace, d.JobID)
			if job == nil || job.IsBackupTest() {
				continue
			}
			r.Incident = jobIncident(job)
			r.Kind, r.Start = api.IncidentDeployment, fromNanos(d.CreateTime)
		}
		if !d.Active() {
			r.End = later(r.Start, fromNanos(d.ModifyTime))
		}
		if !known {
			if r, known = o.create(deploymentSeries(d.ID), r.Incident); !known {
				continue
			}
			r.User = o.findUser(func(e *cluster.AuditEntry) bool {
				return e.Index == d.JobSpecModifyIndex && e.Namespace == d.Namespace && e.Object == d.JobID
			})
		}
		verb := "is being deployed"
		switch d.Status {
		case cluster.DeploymentSuccessful:
			verb = "deployed"
		case cluster.DeploymentFailed:
			verb, r.Severity, r.Cause = "failed to deploy", api.SeverityWarning, d.StatusDescription
		case cluster.DeploymentCancelled:
			verb, r.Cause = "was not deployed", d.StatusDescription
		}
		r.Title = fmt.Sprintf("%s version %d %s", subject(r.Incident), d.JobVersion, verb)
		o.put(r)
	}
}

// findUser returns the user of the newest successful audit entry that matches, or "".
func (o *observer) findUser(matches func(*cluster.AuditEntry) bool) string {
	if o.audit == nil {
		o.audit = slices.AppendSeq([]*cluster.AuditEntry{}, acl.AuditEntries(o.Snapshot))
	}
	for _, e := range slices.Backward(o.audit) {
		if e.Result == "" && matches(e) {
			return e.Who
		}
	}
	return ""
}
