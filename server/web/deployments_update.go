// This file implements the routes that promote, fail, pause and resume deployments.

package web

import (
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// deploymentUpdate is the input of a user's change to a deployment.
type deploymentUpdate struct {
	deployment *cluster.Deployment
	job        *cluster.Job // nil if it was purged
	allocs     []*cluster.Allocation
	state      *state.Snapshot
	now        time.Time
}

// updateDeployment calls decide on the latest state of the requested deployment, and commits the
// result.
func (h *apiHandler) updateDeployment(r *request, named string, decide func(deploymentUpdate) (*state.UpdateDeployment, error)) (writeResult, error) {
	id, err := r.pathID("deployment")
	if err != nil {
		return writeResult{}, err
	}
	if named != "" && !strings.EqualFold(named, r.arg) {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "Deployment ID does not match: the path has %.128q, the body %.128q", r.arg, named)
	}
	if result, done := h.cachedResult(r); done {
		return deploymentUpdateResult(result, h.Core.Snapshot().Deployment(id)), nil
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		d := sn.Deployment(id)
		if d == nil {
			return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "deployment not found")
		}
		r.auditObject(d.Namespace, d.JobID+" ("+id.Short()+")")
		now := time.Now()
		command, err := decide(deploymentUpdate{d, sn.Job(d.Namespace, d.JobID), slices.Collect(sn.AllocsByJob(d.Namespace, d.JobID)), sn, now})
		if err != nil {
			return writeResult{}, err
		}
		command.At, command.RequestID = now.UnixNano(), r.requestID()
		result, err := h.Core.Apply(r.Context(), command)
		if err != nil {
			return writeResult{}, err
		}
		return deploymentUpdateResult(result, &command.Deployment), nil
	})
}

// deploymentUpdateResult builds the response to a deployment update. d is nil if the deployment was
// garbage collected.
func deploymentUpdateResult(result state.Result, d *cluster.Deployment) writeResult {
	response := api.DeploymentUpdateResponse{EvalID: result.EvalID, DeploymentModifyIndex: result.Index, Meta: api.Meta{Index: result.Index, KnownLeader: true}}
	if !result.EvalID.IsZero() {
		response.EvalCreateIndex = result.Index
	}
	if d != nil {
		response.RevertedJobVersion = d.RollbackVersion()
	}
	return writeResult{response, result.Index}
}

// commandWithEval returns the command that stores next, with an evaluation for its next step.
func (u deploymentUpdate) commandWithEval(next *cluster.Deployment) *state.UpdateDeployment {
	command := &state.UpdateDeployment{Deployment: *next}
	if u.job != nil {
		command.Eval = scheduler.Step(next, u.job, randomSeed())
	}
	return command
}

func (h *apiHandler) promoteDeployment(r *request) (writeResult, error) {
	var req api.DeploymentPromoteRequest
	if err := r.decode("promotion", &req); err != nil {
		return writeResult{}, err
	}
	switch {
	case req.All && len(req.Groups) > 0:
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "promote deployment: All and Groups are mutually exclusive")
	case !req.All && len(req.Groups) == 0:
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "promote deployment: set All or Groups")
	}
	return h.updateDeployment(r, req.DeploymentID, func(s deploymentUpdate) (*state.UpdateDeployment, error) {
		next, err := scheduler.Promote(s.deployment, s.allocs, req.Groups, s.now)
		if err != nil {
			return nil, err
		}
		return s.commandWithEval(next), nil
	})
}

// failDeployment fails the deployment. Its evaluation makes the leader roll back to the last stable
// version if auto-revert applies.
func (h *apiHandler) failDeployment(r *request) (writeResult, error) {
	var req struct{ DeploymentID string }
	if err := r.decodeOptional("deployment", &req); err != nil {
		return writeResult{}, err
	}
	return h.updateDeployment(r, req.DeploymentID, func(s deploymentUpdate) (*state.UpdateDeployment, error) {
		next, err := scheduler.Fail(s.deployment)
		if err != nil {
			return nil, err
		}
		next = scheduler.WithAutoRevert(next, s.state.JobVersions(next.Namespace, next.JobID), slices.Collect(s.state.DeploymentsByJob(next.Namespace, next.JobID)), state.SameSpec, s.now)
		return s.commandWithEval(next), nil
	})
}

func (h *apiHandler) pauseDeployment(r *request) (writeResult, error) {
	var req api.DeploymentPauseRequest
	if err := r.decode("pause", &req); err != nil {
		return writeResult{}, err
	}
	return h.updateDeployment(r, req.DeploymentID, func(s deploymentUpdate) (*state.UpdateDeployment, error) {
		if req.Pause {
			next, err := scheduler.Pause(s.deployment)
			if err != nil {
				return nil, err
			}
			return &state.UpdateDeployment{Deployment: *next}, nil
		}
		next, err := scheduler.Resume(s.deployment, s.now)
		if err != nil {
			return nil, err
		}
		return s.commandWithEval(next), nil
	})
}

func (h *apiHandler) setDeploymentHealth(r *request) (writeResult, error) {
	var req api.DeploymentHealthRequest
	if err := r.decode("allocation health", &req); err != nil {
		return writeResult{}, err
	}
	return h.updateDeployment(r, req.DeploymentID, func(s deploymentUpdate) (*state.UpdateDeployment, error) {
		if err := scheduler.ValidateHealthUpdate(s.deployment, s.allocs, req.HealthyAllocationIDs, req.UnhealthyAllocationIDs); err != nil {
			return nil, err
		}
		command := s.commandWithEval(s.deployment)
		command.Healthy, command.Unhealthy = req.HealthyAllocationIDs, req.UnhealthyAllocationIDs
		return command, nil
	})
}

// unblockDeployment always fails, because only multi-region deployments can be blocked.
func (h *apiHandler) unblockDeployment(r *request) (writeResult, error) {
	return writeResult{}, cluster.Errorf(cluster.CodeRejected, "can't unblock deployment: there is only one region, so deployments are never blocked; resume a paused one with `cluster deployment resume %.8s`", r.arg)
}
