// This file implements stopping, starting, rolling back and removing a project's jobs. It runs the
// deployment engine, whose requests are authorized and audited as the caller's own. That reads no files.

package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
)

// projectChangeTimeout limits each wait for a project's lock, and for its services to start.
const projectChangeTimeout = 5 * time.Minute

// callerTransport serves requests in this process, as requests of one caller.
type callerTransport struct {
	handler http.Handler
	caller  Caller
}

func (t callerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	inner := req.Clone(context.WithValue(req.Context(), callerKey{}, t.caller))
	inner.RequestURI, inner.Body = req.URL.RequestURI(), cmp.Or[io.ReadCloser](req.Body, http.NoBody)
	got := newRecorder()
	if err := cmp.Or(forwardRecovering(Local(t.handler), got, inner), req.Context().Err()); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: got.status, Header: got.header, Body: io.NopCloser(&got.body), ContentLength: int64(got.body.Len()), Request: req}, nil
}

// projectChange is one request's change to a project.
type projectChange struct {
	api.ProjectChange
	client *api.Client
	query  api.Query
	user   string
	// engines has one engine for the project's Kubernetes jobs, and one for the others, if it has such jobs.
	engines []*deploy.Engine
}

// newProjectChange returns a change without engines. router is the whole API.
func (h *handlerBase) newProjectChange(r *request, router http.Handler) (*projectChange, error) {
	caller := r.caller
	caller.By = cluster.ID{}
	client, err := api.New(api.Config{Address: "http://localhost", Token: caller.Token, HTTP: &http.Client{Transport: callerTransport{router, caller}}})
	if err != nil {
		return nil, err
	}
	user, err := h.authenticate(h.Core.Snapshot(), r.caller)
	if err != nil {
		return nil, err
	}
	return &projectChange{ProjectChange: api.ProjectChange{Jobs: []string{}, Values: map[string][]string{}}, client: client,
		query: api.Query{Namespace: r.namespace}, user: user.name}, nil
}

func (h *projectHandler) openProjectChange(r *request) (*projectChange, error) {
	c, err := h.newProjectChange(r, h.router)
	if err != nil {
		return nil, err
	}
	p, meta, err := c.client.Project(r.Context(), r.arg, c.query)
	if err != nil {
		return nil, err
	}
	if err := h.awaitIndex(r.Context(), meta.Index); err != nil {
		return nil, err
	}
	if p.Sync == api.SyncRunning && r.route != api.ProjectDown {
		return nil, cluster.Errorf(cluster.CodeRejected, "project %q is being deployed: wait for that, or end it with `%s`", r.arg, r.project().Command("cancel"))
	}
	var names []string
	for _, job := range projects.Jobs(h.Core.Snapshot(), r.project()) {
		if name := job.Meta[cluster.MetaComposeProject]; !slices.Contains(names, name) {
			names = append(names, name)
			c.engines = append(c.engines, c.newEngine(name))
		}
	}
	for _, engine := range c.engines {
		if err := engine.Load(r.Context()); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *projectChange) newEngine(name string) *deploy.Engine {
	return deploy.New(deploy.Config{Name: name, Namespace: c.query.Namespace, Client: c.client, Holder: c.user,
		LockTimeout: projectChangeTimeout, OnEvent: c.noteEvent})
}

// awaitIndex returns when this server's state is as new as a response of the leader.
func (h *projectHandler) awaitIndex(ctx context.Context, index uint64) error {
	ctx, cancel := context.WithTimeout(ctx, h.leaderTimeout)
	defer cancel()
	if index > h.Core.Snapshot().Index() {
		if _, err := h.Core.Store().Wait(ctx, index-1, projectViewKeys()...); err != nil {
			return cluster.Errorf(cluster.CodeUnavailable, "this server lags behind the leader: try again")
		}
	}
	return nil
}

func (c *projectChange) noteEvent(event deploy.Event) {
	if warning, ok := event.(deploy.Warning); ok {
		c.Warnings = append(c.Warnings, warning.String())
	}
}

// withCode gives a code to an error of the engine itself, which is the user's to resolve.
func withCode(err error) error {
	if _, coded := errors.AsType[*cluster.Error](err); err != nil && !coded {
		return cluster.Errorf(cluster.CodeRejected, "%w", err)
	}
	return err
}

// changeProject calls change for each engine.
func (h *projectHandler) changeProject(r *request, change func(*projectChange, *deploy.Engine) error) (*projectChange, error) {
	c, err := h.openProjectChange(r)
	for i := 0; err == nil && i < len(c.engines); i++ {
		err = change(c, c.engines[i])
	}
	return c, withCode(err)
}

// selectJobs returns the engine's jobs that match.
func (h *projectHandler) selectJobs(r *request, engine *deploy.Engine, matches func(*cluster.Job) bool) []string {
	return slices.DeleteFunc(engine.ServiceJobIDs(), func(id string) bool {
		job := h.Core.Snapshot().Job(r.namespace, id)
		return job == nil || job.ParentID != "" || !matches(job)
	})
}

func (h *projectHandler) hasKubeJobs(r *request, engine *deploy.Engine) bool {
	return len(h.selectJobs(r, engine, func(j *cluster.Job) bool { return j.Meta[cluster.MetaKubeObject] != "" })) > 0
}

func (h *projectHandler) stopProject(r *request) (any, error) {
	c, err := h.changeProject(r, func(c *projectChange, engine *deploy.Engine) error {
		ids := h.selectJobs(r, engine, project.IsStoppable)
		c.Jobs = append(c.Jobs, ids...)
		return engine.Stop(r.Context(), ids)
	})
	if err != nil {
		return nil, err
	}
	if len(c.Jobs) > 0 && !projects.Exists(h.Core.Snapshot(), r.project()) {
		c.Warnings = append(c.Warnings, "stopped jobs are garbage collected after some hours, and the project must then be deployed from its files again")
	}
	return c.ProjectChange, nil
}

func (h *projectHandler) startProject(r *request) (any, error) {
	c, err := h.changeProject(r, func(c *projectChange, engine *deploy.Engine) error {
		ids := h.selectJobs(r, engine, func(j *cluster.Job) bool { return j.Stop && !engine.Record().HasStopped(j) })
		c.Jobs = append(c.Jobs, ids...)
		if len(ids) == 0 {
			return nil
		}
		// The leader syncs the commits that the jobs have missed as soon as the first one starts.
		return engine.StartLocked(r.Context(), ids, deploy.StartOptions{Timeout: projectChangeTimeout})
	})
	if err != nil {
		return nil, err
	}
	return c.ProjectChange, nil
}

func (h *projectHandler) rollBackProject(r *request) (any, error) {
	var req api.ProjectRollbackRequest
	if err := r.decodeOptional("rollback", &req); err != nil {
		return nil, err
	}
	var target api.ProjectRevision
	c, err := h.changeProject(r, func(c *projectChange, engine *deploy.Engine) (err error) {
		if target.Number == 0 {
			if target, err = projects.RollbackTarget(h.Core.Snapshot(), r.project(), req.Revision); err != nil {
				return err
			}
		}
		request := deploy.RollbackRequest{Jobs: target.Jobs}
		var plan *deploy.Rollback
		if h.hasKubeJobs(r, engine) {
			plan, err = c.rollBackWorkloads(r.Context(), c.newDeployer(), r.arg, request, req.DryRun)
		} else {
			err = deploy.RetryStale(func() (err error) {
				if plan, err = engine.PlanRollback(r.Context(), request); err != nil || req.DryRun {
					return err
				}
				return engine.RollBack(r.Context(), plan, deploy.ApplyOptions{Detach: true, Timeout: projectChangeTimeout})
			})
		}
		if err == nil {
			c.Jobs, c.Stateful, c.Warnings = append(c.Jobs, plan.Jobs...), append(c.Stateful, plan.Stateful...), append(c.Warnings, plan.Warnings...)
			maps.Copy(c.Values, plan.Values)
		}
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case target.Number == 0:
		return nil, cluster.Errorf(cluster.CodeRejected, "project %q has no jobs to roll back", r.arg)
	case !req.DryRun:
		err = c.client.CreateProjectRevision(r.Context(), r.arg, api.ProjectRevisionRequest{RollbackTo: target.Number}, c.query)
	}
	c.Revision, c.Warnings = target.Number, slices.Compact(slices.Sorted(slices.Values(c.Warnings)))
	return c.ProjectChange, err
}

func (c *projectChange) newDeployer() *kubedeploy.Deployer {
	return &kubedeploy.Deployer{Client: c.client, Holder: c.user, LockTimeout: projectChangeTimeout,
		OnEvent: func(_ string, event deploy.Event) { c.noteEvent(event) }}
}

// rollBackWorkloads rolls back a project's Kubernetes workloads together with their jobs.
func (c *projectChange) rollBackWorkloads(ctx context.Context, d *kubedeploy.Deployer, name string, r deploy.RollbackRequest, dryRun bool) (done *deploy.Rollback, _ error) {
	err := deploy.RetryStale(func() error {
		plan, err := d.PlanRollback(ctx, kubedeploy.RollbackRequest{Namespace: c.query.Namespace, Project: name, RollbackRequest: r})
		if err != nil {
			return err
		}
		if done = plan.Rollback; dryRun {
			return nil
		}
		return d.RollBack(ctx, plan, kubedeploy.ApplyOptions{Detach: true, Timeout: projectChangeTimeout})
	})
	return done, err
}

// revertLockTimeout limits each wait of a revert for a lock. Clients expect a write to return at once.
const revertLockTimeout = 10 * time.Second

// revertWorkload is revertJob for the job of a stored Kubernetes workload in the named project.
func (h *apiHandler) revertWorkload(r *request, name string, version *cluster.Job) (writeResult, error) {
	c, err := h.newProjectChange(r, h)
	if err != nil {
		return writeResult{}, err
	}
	d := c.newDeployer()
	d.LockTimeout = revertLockTimeout
	plan, err := c.rollBackWorkloads(r.Context(), d, name, deploy.RollbackRequest{Only: []string{version.ID}, RestoreStop: true,
		Jobs: map[string]api.ProjectJobVersion{version.ID: {Version: version.Version, CreateIndex: version.CreateIndex}}}, false)
	if err != nil {
		return writeResult{}, withCode(err)
	}
	sn := h.Core.Snapshot()
	job := sn.Job(version.Namespace, version.ID)
	if job == nil {
		return writeResult{}, jobNotFound()
	}
	warnings := append(c.Warnings, plan.Warnings...)
	if len(plan.Jobs) == 0 {
		warnings = append(warnings, fmt.Sprintf("the job is unchanged, because version %d has the same pod template, and Secrets, Services, routes and policies "+
			"keep their current content: apply the earlier manifests to restore them", version.Version))
	}
	result := state.Result{Index: sn.Index(), JobModifyIndex: job.JobModifyIndex}
	for eval := range sn.EvalsByJob(job.Namespace, job.ID) {
		if len(plan.Jobs) > 0 && eval.JobModifyIndex == job.JobModifyIndex && eval.TriggeredBy == cluster.TriggerJobRegister {
			result.EvalID = eval.ID
		}
	}
	response := registerResponse(result)
	response.Warnings = strings.Join(warnings, "\n")
	return writeResult{response, result.Index}, nil
}

func (h *projectHandler) downProject(r *request) (any, error) {
	c, err := h.changeProject(r, func(c *projectChange, engine *deploy.Engine) error {
		c.Jobs = append(c.Jobs, engine.JobIDs()...)
		if h.hasKubeJobs(r, engine) {
			return c.deleteKubeObjects(r.Context(), r.project())
		}
		return removeAllJobs(r.Context(), engine)
	})
	if err != nil {
		return nil, err
	}
	if len(c.engines) == 0 {
		err = h.releaseRoutes(r, c)
	}
	return c.ProjectChange, err
}

func removeAllJobs(ctx context.Context, engine *deploy.Engine) error {
	return deploy.RetryStale(func() error {
		plan, err := engine.PlanDown(ctx, deploy.DownRequest{})
		if err != nil {
			return err
		}
		return engine.Down(ctx, plan, nil)
	})
}

// releaseRoutes removes the routes of a project that has no jobs.
func (h *projectHandler) releaseRoutes(r *request, c *projectChange) error {
	declared, err := h.declaredRoutes(h.Core.Snapshot())
	switch i := slices.IndexFunc(declared, func(d routes.Declaration) bool { return d.Owner() == api.ProjectName(r.project()) }); {
	case i < 0:
		return err
	case declared[i].IsObject:
		return c.deleteKubeObjects(r.Context(), r.project())
	}
	return removeAllJobs(r.Context(), c.newEngine(r.arg))
}

// deleteKubeObjects deletes a project's stored objects with their jobs, as `kube delete -p` does.
func (c *projectChange) deleteKubeObjects(ctx context.Context, key projects.Key) error {
	d := c.newDeployer()
	selection := kubedeploy.Selection{Namespace: key.Namespace, Project: key.Name, Matches: func(o *kube.Object) bool { return o.Project == key.Name }}
	return deploy.RetryStale(func() error {
		plan, err := d.PlanDelete(ctx, []kubedeploy.Selection{selection}, false)
		if err != nil {
			return err
		}
		if len(plan.Confirmations) > 0 {
			return fmt.Errorf("%s To confirm that, use `cluster kube delete -n %s -p %s`", plan.Confirmations[0].Question, key.Namespace, cluster.ShellWord(key.Name))
		}
		return d.Apply(ctx, plan, kubedeploy.ApplyOptions{Detach: true, Timeout: projectChangeTimeout})
	})
}
