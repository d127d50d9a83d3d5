// This file implements the routes of project runs.

package web

import (
	"cmp"
	"crypto/rand"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

func (r *request) runNotFound(id string) error {
	return cluster.Errorf(cluster.CodeNotFound, "run %.40q of project %.70q not found: only the recent ones are kept", id, r.arg)
}

// createProjectRun queues a run. Its ID follows from the request ID, so a retry returns the same run.
func (h *projectHandler) createProjectRun(r *request) (writeResult, error) {
	var req api.ProjectRunRequest
	if err := r.decodeUpTo(maxRegistration, "run", &req); err != nil {
		return writeResult{}, err
	}
	user, err := h.authorizeRunRequest(r, req)
	if err != nil {
		return writeResult{}, err
	}
	if req.Kind == api.RunDiff {
		r.auditAction("plan project")
	}
	id := projects.NewID(cmp.Or(r.requestID(), rand.Text()))
	done, _, err := h.editProject(r, func(e *projects.Edit) error {
		if req.Upload == nil && req.UploadID == "" && e.Settings == nil && len(projects.Jobs(h.Core.Snapshot(), e.Key)) == 0 {
			return r.projectNotFound()
		}
		_, err := e.Request(h.sealer(), id, req, user)
		return err
	})
	if err != nil {
		return done, err
	}
	run := projects.Read(h.Core.Snapshot(), r.project()).Run(id)
	if run == nil {
		return done, r.runNotFound(id)
	}
	return writeResult{run.ProjectRun, done.index}, nil
}

// authorizeRunRequest checks what a run does for the caller with the permissions of the project's owner.
func (h *projectHandler) authorizeRunRequest(r *request, req api.ProjectRunRequest) (api.ProjectOwner, error) {
	sn := h.Core.Snapshot()
	if req.Upload == nil && req.UploadID == "" {
		p, err := h.authenticate(sn, r.caller)
		if err == nil && req.Reseed {
			err = h.requireCapability(r, api.WriteVolume, acl.Resource{Namespace: r.namespace})
		}
		return api.ProjectOwner{Name: p.name}, err
	}
	user, err := h.projectOwner(r, req.Allow)
	if err == nil && req.Upload == nil { // the plan and the jobs would show the source
		err = h.authorizeUpload(r, sn, req.UploadID)
	}
	if err == nil && req.Kind == api.RunSync { // the caller becomes the owner
		err = h.checkProjectOwner(r, user, "", req.Allow)
	}
	return user, err
}

func (h *projectHandler) readProjectRun(r *request, sn *state.Snapshot) (readResult, error) {
	id := r.query.Get("id")
	return readResult{projects.RunWatchKeys(r.project(), id), func(api.Meta) (_ any, err error) {
		run := projects.Read(sn, r.project()).Run(id)
		if run == nil {
			return nil, r.runNotFound(id)
		}
		if r.authorizer.May(api.ReadLogs, acl.Resource{Namespace: r.namespace}) {
			run.Detail, err = projects.ReadDetail(sn, h.sealer(), r.project(), id)
		}
		return run.ProjectRun, err
	}}, nil
}

func (h *projectHandler) cancelProjectRun(r *request) (writeResult, error) {
	p, err := h.authenticate(h.Core.Snapshot(), r.caller)
	if err != nil {
		return writeResult{}, err
	}
	done, _, err := h.editProject(r, func(e *projects.Edit) error {
		run := e.Run(r.query.Get("id"))
		if run == nil {
			return r.runNotFound(r.query.Get("id"))
		}
		e.Cancel(run, api.ProjectRunResult{State: api.RunCanceled, Message: p.name + " has canceled it"})
		return nil
	})
	return done, err
}

func (h *projectHandler) reportProjectRun(r *request) (writeResult, error) {
	if r.run == nil {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "report on project %.70q: only the task of a run can do that", r.arg)
	}
	var report api.ProjectRunReportRequest
	if err := r.decodeUpTo(api.MaxRunReport, "report", &report); err != nil {
		return writeResult{}, err
	}
	done, _, err := h.editProject(r, func(e *projects.Edit) error {
		run := e.Run(r.run.RunID)
		if run == nil || run.State != api.RunRunning {
			return r.runNotFound(r.run.RunID)
		}
		return e.Report(h.sealer(), run, report)
	})
	return done, err
}

func (h *projectHandler) readProjectRunInput(r *request, sn *state.Snapshot) (readResult, error) {
	id, _ := cluster.ParseID(r.query.Get("alloc"))
	if a := sn.Alloc(id); a != nil && a.NodeID == r.caller.Node {
		if p, run := projects.RunOf(sn, a); run != nil {
			in, err := p.Input(sn, h.sealer(), run)
			return staticResult(in), err
		}
	}
	return readResult{}, cluster.Errorf(cluster.CodeNotFound, "allocation %.36s is not a running project run of this node", r.query.Get("alloc"))
}
