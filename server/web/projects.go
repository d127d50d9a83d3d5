// This file implements the routes that read projects and store their settings.

package web

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

// projectChecker has the leader's schedule of polls. A backend may implement it.
type projectChecker interface {
	ProjectChecks() *projects.Checks
}

var _ projectChecker = (*server.Server)(nil)

// projectHandler serves projects and their runs.
type projectHandler struct {
	*handlerBase
	router http.Handler // the whole API, for the requests of the deployment engine
}

func (h *projectHandler) endpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ProjectsList:          {read: h.listProjects},
		api.ProjectRead:           {read: h.readProject},
		api.ProjectWrite:          {write: h.writeProject, audit: "write project"},
		api.ProjectDelete:         {write: h.deleteProject, audit: "delete project"},
		api.ProjectPause:          {write: h.pauseProject, audit: "pause project"},
		api.ProjectResume:         {write: h.pauseProject, audit: "resume project"},
		api.ProjectCheck:          {write: h.checkProject, unaudited: true},
		api.ProjectWebhook:        {write: h.receiveProjectWebhook, unaudited: true},
		api.ProjectRevisionsList:  {read: h.listProjectRevisions},
		api.ProjectRevisionCreate: {write: h.createProjectRevision, unaudited: true},
		api.ProjectUploadRead:     {read: h.readProjectUpload},
		api.ProjectRunCreate:      {write: h.createProjectRun, audit: "deploy project"},
		api.ProjectRunRead:        {read: h.readProjectRun},
		api.ProjectRunCancel:      {write: h.cancelProjectRun, audit: "cancel run of project"},
		api.ProjectRunReport:      {write: h.reportProjectRun, unaudited: true, run: aboutProject},
		api.SelfProjectRun:        {read: h.readProjectRunInput},
		api.ProjectStop:           {local: h.stopProject},
		api.ProjectStart:          {local: h.startProject},
		api.ProjectRollback:       {local: h.rollBackProject},
		api.ProjectDown:           {local: h.downProject},
		api.NodeGitResolve:        {node: h.nodeOfQuery},
		api.NodeImageCheck:        {node: h.nodeOfQuery},
	}
}

func (r *request) project() projects.Key { return projects.Key{Namespace: r.namespace, Name: r.arg} }

func (r *request) projectNotFound() error {
	return cluster.Errorf(cluster.CodeNotFound, "project %.70q not found in namespace %.128q: `cluster project list` shows the projects", r.arg, r.namespace)
}

func (h *projectHandler) projectView(sn *state.Snapshot) projects.View {
	return projects.View{Snapshot: sn, Condition: h.conditions.forSnapshot(sn).conditionOf}
}

func projectViewKeys() []state.Key {
	return append(projects.WatchKeys(), state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Deployments))
}

func (h *projectHandler) listProjects(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{projectViewKeys(), func(api.Meta) (any, error) {
		return slices.DeleteFunc(h.projectView(sn).List(r.namespace), func(p api.ProjectSummary) bool {
			return !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: p.Namespace}) // a summary has the repository and its errors
		}), nil
	}}, nil
}

func (h *projectHandler) readProject(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{projectViewKeys(), func(api.Meta) (any, error) {
		p := h.projectView(sn).Project(r.project())
		if p == nil {
			return nil, r.projectNotFound()
		}
		if !r.authorizer.May(api.ReadVolume, acl.Resource{Namespace: p.Namespace}) {
			p.Volumes = []api.ProjectVolume{}
		}
		if checker, ok := h.Core.(projectChecker); ok {
			if polled := checker.ProjectChecks().LastSuccess(r.project(), projects.CheckRepository); polled.After(p.LastFetch) {
				p.LastFetch = polled.UTC()
			}
			p.ImagesCheckedAt = checker.ProjectChecks().LastSuccess(r.project(), projects.CheckImages).UTC()
		}
		if source, ok := h.Core.(problemSource); ok {
			p.Problems = slices.DeleteFunc(visibleProblems(source.Problems(), r.authorizer).Problems, func(found api.Problem) bool {
				return !isProblemOf(p, found)
			})
		}
		return p, nil
	}}, nil
}

func isProblemOf(p *api.Project, problem api.Problem) bool {
	return problem.Namespace == p.Namespace && (problem.Project == p.Name ||
		slices.ContainsFunc(p.Services, func(s api.ProjectService) bool { return s.JobID == problem.JobID }) ||
		slices.ContainsFunc(p.Volumes, func(v api.ProjectVolume) bool { return v.ID == problem.VolumeID }))
}

// editProject commits a change to the request's project, once per request. It reports whether an earlier
// attempt had done that.
func (h *projectHandler) editProject(r *request, change func(*projects.Edit) error) (done writeResult, repeated bool, err error) {
	if c, gated := h.Core.(interface{ CheckSupported(state.Kind) error }); gated { // an older leader would not limit a run
		if err := c.CheckSupported(state.KindProjects); err != nil {
			return done, false, cluster.Errorf(cluster.CodeOf(err), "change project %.70q: %w", r.arg, err)
		}
	}
	h.variables.mu.RLock() // so that the namespace is not deleted meanwhile
	defer h.variables.mu.RUnlock()
	done, err = h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		result, cached := h.cachedResult(r)
		repeated = cached
		if repeated {
			return writeResult{noBody{}, result.Index}, nil
		}
		e := projects.NewEdit(sn, r.project(), time.Now())
		if err := cmp.Or(h.checkNamespace(r), change(e)); err != nil {
			return writeResult{}, err
		}
		swaps := e.Swaps()
		if len(swaps) == 0 {
			return writeResult{noBody{}, sn.Index()}, nil
		}
		result, err := h.Core.Apply(r.Context(), &state.SwapMeta{At: e.Now.UnixNano(), RequestID: r.requestID(), Swaps: swaps})
		return writeResult{noBody{}, result.Index}, err
	})
	return done, repeated, err
}

// projectOwner returns the caller as the owner of a project with these opt-ins, if it may be that.
func (h *projectHandler) projectOwner(r *request, allow []api.ProjectOptIn) (api.ProjectOwner, error) {
	p, err := h.authenticate(h.Core.Snapshot(), r.caller)
	owner := api.ProjectOwner{Name: p.name}
	switch {
	case err != nil:
		return owner, err
	case p.token != nil:
		owner.Token = p.token.AccessorID
	case r.caller.Visitor.Standing == Operator && !server.IsTaskToken(r.caller.Token):
		owner.OnClient = !r.caller.Via.IsZero()
	default:
		return owner, cluster.Errorf(cluster.CodeForbidden, "Permission denied: %s cannot own a project, whose runs need lasting permissions: "+
			"run the command as root or a member of the group cluster, or `cluster login` with a token", p.name)
	}
	if len(allow) > 0 && !r.authorizer.May(api.WriteOperator, acl.Resource{}) {
		return owner, cluster.Errorf(cluster.CodeForbidden, "Permission denied: the opt-in %s needs the capability %q, which %s lacks: "+
			"ask an operator to make the change, or remove the project's opt-ins", allow[0], api.WriteOperator, p.name)
	}
	return owner, nil
}

func (h *projectHandler) writeProject(r *request) (writeResult, error) {
	var req api.ProjectWriteRequest
	if err := r.decode("project", &req); err != nil {
		return writeResult{}, err
	}
	owner, err := h.projectOwner(r, req.Settings.Allow)
	if err != nil {
		return writeResult{}, err
	}
	token := r.token
	if req.OwnerToken != "" {
		if token, err = h.otherOwnerToken(r, req.OwnerToken); err != nil {
			return writeResult{}, err
		}
		owner = api.ProjectOwner{Name: tokenName(token), Token: token.AccessorID}
	}
	if err := h.checkProjectOwner(r, owner, req.Settings.Format, req.Settings.Allow); err != nil {
		return writeResult{}, err
	}
	var response api.ProjectWriteResponse
	next := owner
	done, repeated, err := h.editProject(r, func(e *projects.Edit) (err error) {
		if req.OwnerToken == "" && !req.Create {
			if next, err = e.NextOwner(req.Settings, owner, token, h.Core.Time()); err != nil {
				return err
			}
		}
		response, err = e.Write(h.sealer(), req, next, rand.Text())
		return err
	})
	if repeated {
		response, err = projects.Read(h.Core.Snapshot(), r.project()).WriteResponse(h.sealer(), req)
	}
	if token != nil && token.ExpirationTime != nil && next == owner {
		response.Warnings = append(response.Warnings, fmt.Sprintf("the project stops syncing when its owner's token expires at %s: "+
			"an administrator can set a lasting one with `%s -owner ACCESSOR_ID`", token.ExpirationTime.UTC().Format(time.RFC3339), r.project().Command("update")))
	}
	return writeResult{response, done.index}, err
}

// checkProjectOwner refuses an owner who could not sync the project. format can be "".
func (h *projectHandler) checkProjectOwner(r *request, owner api.ProjectOwner, format api.ProjectFormat, allow []api.ProjectOptIn) error {
	sn := h.Core.Snapshot()
	authorizer, err := projects.OwnerAuthorizer(sn, r.project(), owner, h.Core.Time())
	if err != nil {
		return cluster.Errorf(cluster.CodeRejected, "write project %.70q: %s has expired, or may not submit jobs in its namespace", r.arg, owner.Name)
	}
	missing := projects.MissingPermission(sn, r.project(), format, authorizer)
	if missing == nil && len(allow) == 0 && projects.MissingPermission(sn, r.project(), format, authorizer.Explicit()) != nil {
		protection, err := projects.NewProtection(sn, h.variables.keys.Open, r.namespace, authorizer)
		if err != nil {
			return err
		}
		return protectedError(fmt.Sprintf("project %.70q", r.arg), protection.Project(r.arg), "a policy with the project's variables and volumes")
	}
	if missing == nil {
		return nil
	}
	advice := fmt.Sprintf("as the owner of project %.70q it could not sync, so nothing was changed: %s", r.arg, grantAdvice(api.WriteVariable))
	return permissionDenied(principal{authorizer: authorizer, name: owner.Name, advice: advice}, missing.Capability, missing.Resource)
}

func (h *projectHandler) otherOwnerToken(r *request, accessor string) (*cluster.ACLToken, error) {
	if err := h.requireCapability(r, api.ManageAccess, acl.Resource{}); err != nil {
		return nil, err
	}
	token, err := acl.Token(h.Core.Snapshot(), accessor)
	if err != nil || token == nil {
		return nil, cmp.Or(err, cluster.Errorf(cluster.CodeRejected, "no token has the accessor ID %.40q: see `cluster acl token list`", accessor))
	}
	return &token.ACLToken, nil
}

func (h *projectHandler) deleteProject(r *request) (writeResult, error) {
	var runs []projects.Run
	done, _, err := h.editProject(r, func(e *projects.Edit) error {
		runs = e.Runs
		e.Delete()
		return nil
	})
	if err != nil {
		return done, err
	}
	ctx := acl.WithAuditEntry(r.Context(), nil)
	for _, run := range runs { // their tokens are invalid by now
		if job := h.Core.Snapshot().Job(r.namespace, run.JobID); job != nil && err == nil {
			_, err = h.Core.Apply(ctx, projects.StopCommand(job, true, time.Now()))
		}
	}
	return done, err
}

func (h *projectHandler) noProjectSettings(r *request) error {
	if len(projects.Jobs(h.Core.Snapshot(), r.project())) == 0 {
		return r.projectNotFound()
	}
	return cluster.Errorf(cluster.CodeRejected, "project %q has neither a repository nor image updates: see `cluster project add -h` and `cluster project update -h`", r.arg)
}

func (h *projectHandler) pauseProject(r *request) (writeResult, error) {
	done, _, err := h.editProject(r, func(e *projects.Edit) error {
		if e.Settings == nil {
			return h.noProjectSettings(r)
		}
		e.Paused = r.route == api.ProjectPause
		return nil
	})
	return done, err
}

func (h *projectHandler) checkProject(r *request) (writeResult, error) {
	block, err := r.boolParam("block")
	if err != nil {
		return writeResult{}, err
	}
	checker, ok := h.Core.(projectChecker)
	kinds := projects.Read(h.Core.Snapshot(), r.project()).CheckKinds()
	if len(kinds) == 0 || !ok {
		return writeResult{}, h.noProjectSettings(r)
	}
	var pending []<-chan struct{}
	for _, kind := range kinds {
		pending = append(pending, checker.ProjectChecks().Request(r.project(), kind))
	}
	const maxWait = 90 * time.Second
	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()
	for i := 0; block && i < len(pending); i++ {
		select {
		case <-pending[i]:
		case <-timeout.C:
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "check project %q: no result after %s, perhaps because its server limits requests: see `%s` later",
				r.arg, maxWait, r.project().Command("status"))
		case <-r.Context().Done():
			return writeResult{}, r.Context().Err()
		}
	}
	return writeResult{value: noBody{}}, nil
}

// receiveProjectWebhook gives the same error whether the project or only the signature is missing.
func (h *projectHandler) receiveProjectWebhook(r *request) (writeResult, error) {
	body, err := r.readBody("webhook", maxWebhookBody)
	if err != nil {
		return writeResult{}, err
	}
	valid, err := projects.Read(h.Core.Snapshot(), r.project()).VerifyWebhook(h.sealer(), r.Header, body)
	if err != nil {
		return writeResult{}, err
	}
	checker, ok := h.Core.(projectChecker)
	if !valid || !ok {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "read webhook: its signature does not match a project's secret: "+
			"check the URL and its namespace, or create a secret with `cluster project update NAME -webhook`")
	}
	checker.ProjectChecks().Request(r.project(), projects.CheckRepository)
	return writeResult{value: noBody{}}, nil
}

func (h *projectHandler) listProjectRevisions(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{projects.WatchKeys(), func(api.Meta) (any, error) {
		all := projects.Revisions(sn, h.variables.keys.Open, r.project())
		if len(all) == 0 && !projects.Exists(sn, r.project()) && len(projects.Jobs(sn, r.project())) == 0 {
			return nil, r.projectNotFound()
		}
		return all, nil
	}}, nil
}

func (h *projectHandler) createProjectRevision(r *request) (writeResult, error) {
	var req api.ProjectRevisionRequest
	if err := r.decodeOptional("revision", &req); err != nil {
		return writeResult{}, err
	}
	p, err := h.authenticate(h.Core.Snapshot(), r.caller)
	if err != nil {
		return writeResult{}, err
	}
	done, _, err := h.editProject(r, func(e *projects.Edit) error {
		e.RecordDeployment(p.name, req)
		return nil
	})
	return done, err
}

// authorizeUpload checks that the caller has sent a stored source, or may read all secrets that it can have.
func (h *projectHandler) authorizeUpload(r *request, sn *state.Snapshot, id string) error {
	if run := projects.Read(sn, r.project()).Run(id); run != nil && run.UploadID == id && r.token != nil && run.Owner.Token == r.token.AccessorID {
		return nil
	}
	paths := []string{api.ProjectVariablePath(r.arg)}
	for _, job := range projects.Jobs(sn, r.project()) {
		paths = append(paths, acl.OwnPath(job))
	}
	for _, path := range paths {
		if err := h.requireCapability(r, api.ReadVariable, acl.Resource{Namespace: r.namespace, Variable: path}); err != nil {
			return err
		}
	}
	return nil
}

func (h *projectHandler) readProjectUpload(r *request, sn *state.Snapshot) (readResult, error) {
	p := projects.Read(sn, r.project())
	if p == nil {
		return readResult{}, cluster.Errorf(cluster.CodeNotFound, "project %.70q has no stored source", r.arg)
	}
	id := cmp.Or(r.query.Get("id"), p.UploadID)
	if err := h.authorizeUpload(r, sn, id); err != nil {
		return readResult{}, err
	}
	upload, err := projects.ReadUpload(sn, h.sealer(), p.Key, id)
	return staticResult(upload), err
}
