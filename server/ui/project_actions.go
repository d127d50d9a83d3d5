// This file implements the actions of the project page.

package ui

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// projectNotices maps the done parameter to the notice shown after an action.
var projectNotices = map[string]string{
	"checked": "The check has finished.", "checking": "The check is still running.", "paused": "Automatic syncs and image updates are paused.",
	"resumed": "Automatic syncs and image updates are resumed.", "stop": "Stopping the project.", "start": "Starting the project.",
	"rollback": "Rolling back the project. Its data is not restored.", "remove": "The project was removed. Its volumes were kept.",
	"forgotten": "The project’s settings were removed. Its services keep running.", "saved": "The settings were saved.",
	"restarted": "Restarting the container.",
}

// jobChangeTimeout limits an action that changes a project's jobs one after another.
const jobChangeTimeout = 10 * time.Minute

// changeProject handles the page's actions.
func changeProject(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key, done, err := v.project(), "", errUnknownAction
	switch action := v.PathValue("action"); action {
	case string(api.RunSync), string(api.RunDiff), string(api.RunImages):
		options := api.ProjectRunOptions{Pull: v.PostFormValue("pull") != "", Rebuild: v.PostFormValue("rebuild") != "", Reseed: v.PostFormValue("reseed") != ""}
		return v.startRun(ctx, key, api.ProjectRunRequest{Kind: api.ProjectRunKind(action), ProjectRunOptions: options})
	case "check":
		if done, err = "checked", v.CheckProject(ctx, key.Name, true, key.query()); errors.Is(err, context.DeadlineExceeded) {
			done, err = "checking", nil
		}
	case "pause", "resume":
		done, err = action+"d", v.PauseProject(ctx, key.Name, action == "pause", key.query())
	case "remove":
		if v.PostFormValue("jobs") != "" {
			return v.changeProjectJobs(key, action)
		}
		if err = v.DeleteProject(ctx, key.Name, key.query()); err == nil {
			return v.redirect(projectsLink.URL + "?done=forgotten")
		}
	case "stop", "start", "rollback":
		return v.changeProjectJobs(key, action)
	}
	if err != nil {
		return err
	}
	return v.redirect(key.Address() + "?done=" + done)
}

// startRun queues a run, and leads to its page.
func (pr *pageRequest) startRun(ctx context.Context, key projectKey, request api.ProjectRunRequest) error {
	run, err := pr.CreateProjectRun(ctx, key.Name, request, key.query())
	if err != nil {
		return err
	}
	return pr.redirect(key.runURL(run.ID))
}

// changeProjectJobs stops, starts, rolls back or removes a project. It continues if the user leaves the
// page, because that would leave only some of the jobs changed.
func (pr *pageRequest) changeProjectJobs(key projectKey, action string) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(pr.Context()), jobChangeTimeout)
	defer cancel()
	var change *api.ProjectChange
	next := key.link()
	switch action {
	case "stop":
		change, err = pr.StopProject(ctx, key.Name, key.query())
	case "start":
		change, err = pr.StartProject(ctx, key.Name, key.query())
	case "rollback":
		revision, invalid := pr.formNumber("revision")
		if invalid != nil {
			return invalid
		}
		change, err = pr.RollBackProject(ctx, key.Name, api.ProjectRollbackRequest{Revision: int(revision)}, key.query())
	case "remove":
		if change, err = pr.removeProject(ctx, key); err == nil {
			next = projectsLink
		}
	}
	switch {
	case err != nil: // the error page would claim that nothing was changed
		return pr.render("result", pageInfo{title: "Request failed", section: "applications", status: statusOf(err)},
			resultPage{Title: "The action has not completed", Text: capitalize(err.Error()), Failed: true, Next: next})
	case len(change.Warnings) > 0:
		return pr.renderResult("applications", resultPage{Title: key.Name, Text: projectNotices[action], Warnings: change.Warnings, Next: next})
	}
	return pr.redirect(next.URL + "?done=" + action)
}

// removeProject removes a project's jobs, and then its settings and history.
func (pr *pageRequest) removeProject(ctx context.Context, key projectKey) (*api.ProjectChange, error) {
	change, err := pr.DownProject(ctx, key.Name, key.query())
	if cluster.CodeOf(err) == cluster.CodeNotFound { // it has no jobs
		change, err = &api.ProjectChange{}, nil
	}
	if err != nil {
		return nil, err
	}
	if err := pr.DeleteProject(ctx, key.Name, key.query()); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
		return nil, err
	}
	return change, nil
}

// rollbackPage asks to confirm a rollback.
type rollbackPage struct {
	projectKey
	*api.ProjectChange
	Names serviceNames
}

// showRollback previews the rollback to ?revision.
func showRollback(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := v.project()
	revision, _ := strconv.Atoi(v.URL.Query().Get("revision")) // without one, the server picks the previous revision
	change, err := v.RollBackProject(ctx, key.Name, api.ProjectRollbackRequest{Revision: revision, DryRun: true}, key.query())
	if cluster.CodeOf(err) == cluster.CodeRejected { // such as when its secret values are gone
		revisions, _, _ := v.ProjectRevisions(ctx, key.Name, key.query())
		if at := slices.IndexFunc(revisions, func(r api.ProjectRevision) bool { return r.Number == revision && r.UploadID != "" }); at >= 0 {
			return v.renderResult("applications", resultPage{Title: "Cannot roll back " + key.Name, Text: capitalize(err.Error()), Failed: true,
				Next: pageLink{"Edit revision " + strconv.Itoa(revision), key.Address() + "/edit?upload=" + url.QueryEscape(revisions[at].UploadID)}})
		}
	}
	if err != nil {
		return err
	}
	return v.render("rollback", pageInfo{title: "Roll back " + key.Name, section: "applications"}, rollbackPage{key, change, v.readServiceNames(ctx, key)})
}
