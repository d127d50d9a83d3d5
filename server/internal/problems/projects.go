// This file finds failing and stale syncs, and image updates.

package problems

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
)

// staleAfter is how long polls and runs may fail for reasons outside the source, before that is a problem.
const staleAfter = 3 * time.Minute

// imageWait is how long an automatic sync may wait for an image that CI builds from the same commit.
const imageWait = 15 * time.Minute

func (f *finder) findProjectProblems() {
	for _, p := range projects.All(f.Snapshot, cluster.AllNamespaces) {
		if p.Settings == nil {
			continue
		}
		f.findStaleSync(p)
		f.findFailedRun(p, p.LastRun(api.RunSync), "Sync")
		f.findFailedRun(p, p.LastRun(api.RunImages), "Image update")
		f.findImageUpdates(p)
	}
}

func projectProblem(code api.ProblemCode, p *projects.Project) api.Problem {
	return api.Problem{Code: code, Severity: api.SeverityWarning, Object: p.Name, Namespace: p.Namespace, Project: p.Name,
		Remedy: "See the details and the remedies", Command: p.Command("status")}
}

func (f *finder) findStaleSync(p *projects.Project) {
	if p.Paused || p.Source() != api.SourceGit && p.Settings.Images.Mode != api.ImagesApply {
		return
	}
	problem, lastSuccess := projectProblem(api.ProblemSyncStale, p), "it has never synced"
	if !p.LastSuccess.IsZero() {
		lastSuccess = "its last sync was at " + formatTime(p.LastSuccess)
	}
	switch _, ownerErr := projects.OwnerAuthorizer(f.Snapshot, p.Key, p.Owner, f.ClusterTime); {
	case ownerErr != nil:
		problem.Detail, problem.Remedy, problem.Command = ownerErr.Error(), "Become its owner", p.Command("update")
	case p.Fetch.Error != "" && f.Now.Sub(p.Fetch.FailingSince) >= staleAfter:
		problem.Detail, problem.Since = p.Fetch.Error, p.Fetch.FailingSince
	case p.Interruptions > 0 && f.Now.Sub(p.InterruptedSince) >= staleAfter:
		problem.Detail, problem.Since = p.LastInterruption(), p.InterruptedSince
	default:
		return
	}
	problem.Title = fmt.Sprintf("Project %s cannot sync; %s", qualified(p.Namespace, p.Name), lastSuccess)
	f.add(p.Key.String(), problem)
}

// findFailedRun adds a problem for each failed or incomplete run, so that each is announced. It lasts until the next run
// ends, or a user deploys or rolls back. The problem has no text of a commit but its hash.
func (f *finder) findFailedRun(p *projects.Project, run *projects.Run, noun string) {
	if run == nil || projects.ReadHistory(f.Snapshot, p.Key).HasDeploymentAfter(run.EndTime) {
		return
	}
	problem, subject := projectProblem(api.ProblemSyncFailed, p), noun+" of project "+qualified(p.Namespace, p.Name)
	if run.Commit != nil {
		subject += " to commit " + api.ShortHash(run.Commit.Hash)
	}
	problem.Detail, problem.Since = run.Message, cmp.Or(run.Since, run.EndTime)
	key, lasted := cmp.Or(run.Subject(), run.ID), f.Now.Sub(problem.Since)
	if run.Awaits == api.CauseImage && run.Commit != nil && run.Trigger != api.TriggerUser && lasted < imageWait {
		return
	}
	switch run.State {
	case api.RunSucceeded:
		if len(run.Undeployed) == 0 || lasted < staleAfter {
			return
		}
		problem.Code, problem.Title = api.ProblemSyncIncomplete, "Project "+qualified(p.Namespace, p.Name)+" has changes that are not deployed"
		problem.Detail, key = "Its services still use the earlier "+strings.Join(run.Undeployed, ", "), "undeployed"
	case api.RunWaiting:
		problem.Code, problem.Title = api.ProblemSyncWaiting, subject+" is waiting"
		problem.Remedy, problem.Command = "Review and confirm it", p.Command("sync")
	case api.RunRejected:
		problem.Title = subject + " was rejected; nothing has changed"
	case api.RunRolledBack:
		problem.Title = subject + " has failed"
	case api.RunFailed:
		problem.Title, problem.Severity = subject+" has failed, and was not fully rolled back", api.SeverityCritical
	default:
		return
	}
	if run.Kind == api.RunImages && (len(p.Updates) == 0 || p.Settings.Images.Mode == "") && run.State != api.RunFailed {
		return
	}
	f.add(p.Key.String()+"/"+key, problem)
}

func (f *finder) findImageUpdates(p *projects.Project) {
	for _, u := range p.Updates {
		problem, name := projectProblem(api.ProblemImageUpdate, p), qualified(p.Namespace, p.Name)
		problem.Detail, problem.Command = "It is used by "+strings.Join(u.Services, ", "), p.Command("updates")
		if u.NewTag != "" {
			problem.Title, problem.Remedy = fmt.Sprintf("Project %s can update %s to %s", name, u.Image, u.NewTag), "Read the release notes, and change the tag in the project's files"
			f.add(p.Key.String()+"/"+u.Image+"/"+u.NewTag, problem)
		}
		if u.NewDigest != "" && !u.Attempted {
			problem.Title, problem.Since = fmt.Sprintf("Project %s can update %s to a new digest", name, u.Image), u.Since
			problem.Remedy, problem.Command = "Apply it", p.Command("updates -apply")
			f.add(p.Key.String()+"/"+u.Image+"/"+u.NewDigest, problem)
		}
	}
	if failure, lasts := p.ImageCheckFailure(f.Now); lasts {
		problem := projectProblem(api.ProblemImageCheckFailed, p)
		problem.Title, problem.Detail = "Project "+qualified(p.Namespace, p.Name)+" cannot check for image updates", failure
		problem.Command, problem.Since = p.Command("updates"), p.ImagesFailingSince
		f.add(p.Key.String(), problem)
	}
}
