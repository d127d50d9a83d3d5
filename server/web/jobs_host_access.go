// This file decides whether a submitted job may use options that give control of a host.

package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/hostaccess"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// admitHostAccess sets the job's HostAccess, and denies a restricted job that no node would run. It
// also denies what a project has no opt-in for.
// Call it after all other changes to the job.
func (h *apiHandler) admitHostAccess(r *request, sn *state.Snapshot, job *cluster.Job) error {
	if syncjob.UsesDriver(job) {
		return cluster.Errorf(cluster.CodeRejected, "job %q uses the driver %q, which is reserved for the runs of projects: use `cluster project sync`", job.ID, syncjob.Driver)
	}
	if err := h.admitRunJob(r, sn, job); err != nil {
		return err
	}
	uses := hostaccess.OfJob(job)
	if len(uses) == 0 && !hostaccess.AnySeesHostFiles(job) {
		job.HostAccess = ""
		return nil
	}
	var unsupported error
	if c, gated := h.Core.(interface{ CheckSupported(state.Kind) error }); gated {
		unsupported = c.CheckSupported(state.KindHostAccess)
	}
	isOperator := r.authorizer.May(api.WriteOperator, acl.Resource{})
	job.HostAccess = hostAccessOf(job, sn.Job(job.Namespace, job.ID), isOperator)
	if len(uses) == 0 && job.HostAccess == cluster.HostAccessApproved { // there is nothing to approve
		job.HostAccess = ""
	}
	if job.HostAccess != cluster.HostAccessRestricted || len(uses) == 0 {
		if unsupported != nil {
			job.HostAccess = ""
		}
		return nil
	}
	nodes := slices.Collect(sn.Nodes())
	for _, u := range uses {
		if !u.Undecided && !slices.ContainsFunc(nodes, u.AllowedOn) {
			return cluster.Errorf(cluster.CodeForbidden, "Permission denied: %s", u.Refusal())
		}
	}
	if unsupported != nil {
		return cluster.Errorf(cluster.CodeOf(unsupported), "option %s needs the capability operator:write until all servers are upgraded: %w", uses[0], unsupported)
	}
	return nil
}

// hostAccessOf returns the HostAccess for a job with options that need it. old can be nil.
func hostAccessOf(job, old *cluster.Job, isOperator bool) cluster.HostAccess {
	// An operator who only starts or reverts a stored job has not reviewed it.
	if isOperator && job.HostAccess != cluster.HostAccessRestricted {
		return cluster.HostAccessApproved
	}
	if old != nil {
		unchanged := *job
		unchanged.HostAccess = old.HostAccess
		if state.SameSpec(&unchanged, old) {
			return old.HostAccess
		}
	}
	return cluster.HostAccessRestricted
}

// authorizeAttach denies a deploy-only token the standard input of a task with host access,
// because that token could not have submitted the task.
func (h *apiHandler) authorizeAttach(r *request, sn *state.Snapshot, job *cluster.Job) error {
	if job.HostAccess != cluster.HostAccessApproved {
		return nil
	}
	if err := h.authorize(r, sn); err != nil || r.authorizer.May(api.WriteOperator, acl.Resource{}) {
		return err
	}
	return h.requireCapability(r, api.AllocExec, r.resource(sn))
}
