// This file ends a run that has failed: it rejects the source, or rolls back the jobs.

package projectrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func asBuildError(err error) (*imagebuild.BuildError, bool) {
	return errors.AsType[*imagebuild.BuildError](err)
}

// problemsOf returns the problems of the files that an error consists of.
func problemsOf(err error) []project.Problem {
	if invalid, is := errors.AsType[*project.InvalidError](err); is {
		return invalid.Problems
	}
	if invalid, is := errors.AsType[*kubedeploy.InvalidError](err); is {
		return invalid.Problems
	}
	if build, is := asBuildError(err); is {
		build.Problem.Fatal = true
		return []project.Problem{build.Problem}
	}
	if unset, is := errors.AsType[*composefile.UnsetError](err); is {
		return append(problemsOf(unset.Cause), project.Problem{Text: unset.Variables, Fatal: true})
	}
	if errors.Is(err, deploy.ErrNoServices) {
		return []project.Problem{{Text: "the files define no enabled service, so nothing was changed or pruned: add one, or activate a profile", Fatal: true}}
	}
	problem := parseProblem(err.Error(), true)
	problem.Unreadable = project.UnreadablePath(err)
	return []project.Problem{problem}
}

// reject ends a run that has changed no job.
func (r *run) reject(err error) {
	problems := problemsOf(err)
	var lines []string
	for _, p := range problems {
		r.reporter.addProblem(p)
		lines = append(lines, reword(p.String()))
	}
	message := lines[0]
	if len(lines) > 1 {
		message = fmt.Sprintf("%d problems, such as %s", len(lines), message)
	}
	if missing, is := errors.AsType[*deploy.AllowanceError](err); is {
		lines = append(lines, missing.Advice())
	}
	lines = append(lines, r.optInAdvice(problems)...) // last, because that command syncs
	if _, is := asBuildError(err); is {
		lines = append(lines, "", r.output.tail())
	}
	r.reporter.update(func(report *api.ProjectRunReportRequest) { report.Awaits = r.causeOf(err) })
	r.reporter.end(api.RunRejected, message, strings.Join(lines, "\n"))
}

// recovery is what became of the jobs of a run that has failed.
type recovery struct {
	cause             string // why the run has failed
	reverted, kept    []string
	stateful, volumes []string // those of kept that can change data, and its cluster volumes
	values            []string // the names of those that the rollback has reverted
	warnings          []string
	first             bool  // the project had no jobs before
	err               error // of the rollback
}

// handleFailure rolls back once, to the jobs from before the run.
func (r *run) handleFailure(ctx context.Context, d deployment, cause error) {
	result := recovery{cause: cause.Error(), first: len(r.spec.Baseline) == 0}
	failed, unhealthy := errors.AsType[*deploy.StartError](cause)
	diagnosis := ""
	if unhealthy {
		diagnosis = r.diagnose(ctx, failed)
	}
	r.reporter.addEvent("The deployment has failed: " + result.cause)
	if result.first {
		result.kept = r.registeredChanges(ctx)
	} else {
		r.reporter.setMessage("Rolling back")
		result.err = r.rollBack(ctx, d, &result)
		r.reporter.setInterruptible(false)
	}
	if m, storesObjects := d.(*manifests); storesObjects && !result.first && result.err == nil {
		result.err = m.deployer.Restore(ctx, m.planned, result.kept)
	}
	switch {
	case ctx.Err() != nil || isTransient(result.err):
		r.reporter.end(api.RunInterrupted, "The rollback was interrupted after this failure: "+result.cause, result.cause+"\n"+diagnosis)
		return
	case len(result.reverted)+len(result.kept) > 0 || result.err != nil:
	case !unhealthy:
		r.reject(cause)
		return
	default: // they have failed in an earlier run
		for _, f := range failed.Failures {
			if f.JobID != "" {
				result.kept = append(result.kept, f.JobID)
			}
		}
	}
	var err error
	if result.stateful, result.volumes, err = r.engine.ChangedData(ctx, result.kept); err != nil {
		result.warnings = append(result.warnings, fmt.Sprintf("cannot tell whether data has changed: %v", err))
	}
	r.reporter.update(func(report *api.ProjectRunReportRequest) { report.Reverted, report.Kept = result.reverted, result.kept })
	state, message := result.outcome()
	r.reporter.end(state, message, strings.Join(append([]string{result.cause + "\n" + diagnosis}, r.advice(result)...), "\n"))
}

// diagnose returns what `cluster job why` says about the jobs that have failed, without its advice to revert
// or reschedule them.
func (r *run) diagnose(ctx context.Context, failed *deploy.StartError) string {
	const timeout = 10 * time.Second // the rollback waits for it
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var text strings.Builder
	out := &cli.Output{Printer: termfmt.Printer{Out: &text, ErrOut: &text, Now: time.Now}}
	for _, d := range projectcli.Diagnoses(r.command.WithCtx(ctx), r.client, r.spec.Namespace, failed) {
		for i := range d.Causes {
			d.Causes[i].Remedies = slices.DeleteFunc(d.Causes[i].Remedies, func(remedy cluster.Remedy) bool {
				return slices.ContainsFunc([]string{"cluster job revert ", "cluster job eval ", "cluster rollback ", "cluster start "},
					func(command string) bool { return strings.HasPrefix(remedy.Command, command) })
			})
			for k, remedy := range d.Causes[i].Remedies {
				d.Causes[i].Remedies[k].Text = reword(remedy.Text)
			}
		}
		out.Line("\nWhen the deployment failed:")
		jobwatch.PrintDiagnosis(out, d, false)
	}
	return text.String()
}

// registeredChanges returns those of the changed jobs that exist.
func (r *run) registeredChanges(ctx context.Context) []string {
	if err := r.engine.LoadJobs(ctx); err != nil {
		return r.changed
	}
	return slices.DeleteFunc(r.engine.JobIDs(), func(id string) bool { return !slices.Contains(r.changed, id) })
}

// rollBack outlasts a leader change, and the servers' own rollback of a job with auto_revert.
func (r *run) rollBack(ctx context.Context, d deployment, result *recovery) (err error) {
	const attempts, delay = 30, 2 * time.Second
	request := deploy.RollbackRequest{Jobs: r.spec.Baseline, KeepStateful: !r.spec.Settings.RollBackStateful, KeepImpossible: true, LiveItems: r.live}
	for range attempts {
		var plan *deploy.Rollback
		if m, hasObjects := d.(*manifests); hasObjects {
			plan, err = m.deployer.PlanUndo(ctx, m.planned, r.spec.Project, request)
		} else {
			plan, err = r.engine.PlanRollback(ctx, request)
		}
		if err == nil {
			restored := slices.DeleteFunc(plan.Restored, func(id string) bool { return !slices.Contains(r.changed, id) })
			result.reverted = slices.Compact(slices.Sorted(slices.Values(slices.Concat(result.reverted, plan.Jobs, restored))))
			result.kept, result.warnings = plan.Kept, plan.Warnings
			for _, names := range plan.Values {
				result.values = slices.Compact(slices.Sorted(slices.Values(slices.Concat(result.values, names))))
			}
			err = r.engine.RollBack(ctx, plan, deploy.ApplyOptions{Timeout: r.timeout()})
		} else if len(result.reverted) == 0 {
			result.kept = r.changed
		}
		if !isTransient(err) || !timeutil.Sleep(ctx, delay) {
			break
		}
	}
	return err
}

// outcome returns the run's state and message.
func (result recovery) outcome() (api.ProjectRunState, string) {
	cause, _, _ := strings.Cut(result.cause, "\n")
	switch {
	case result.err != nil:
		return api.RunFailed, "The deployment and its rollback have failed: " + cause
	case result.first:
		return api.RunFailed, "The first deployment has failed: " + cause
	case len(result.kept) > 0:
		return api.RunFailed, fmt.Sprintf("Failed without a rollback of %s: %s", strings.Join(result.kept, ", "), cause)
	}
	return api.RunRolledBack, "Rolled back: " + cause
}

// advice says what has happened to the jobs, and what a person can do.
func (r *run) advice(result recovery) (lines []string) {
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	fix := "Push a fix"
	switch {
	case r.spec.Kind == api.RunImages:
		fix = "Wait for a fixed image, or deploy other files"
	case r.spec.Source == api.SourceUpload:
		fix = "Deploy corrected files"
	case len(result.kept) > 0: // their images stay pinned
		fix = "Push a fix, or run " + r.commandLine("project sync", r.spec.Project, "-pull") + " if you have fixed an image under the same tag"
	}
	if len(result.reverted) > 0 {
		add("Rolled back: %s.", strings.Join(result.reverted, ", "))
	}
	if len(result.values) > 0 {
		add("Reverted values: %s.", strings.Join(result.values, ", "))
	}
	for _, text := range result.warnings {
		add("Warning: %s.", text)
	}
	if result.err != nil {
		add("The rollback has failed: %v", result.err)
	}
	switch {
	case result.first:
		add("There is no earlier version to roll back to, so the jobs stay, with their logs. %s.", fix)
		return lines
	case len(result.kept) == 0 && result.err == nil:
		add("%s to try again.", fix)
		return lines
	case len(result.stateful) > 0 && !r.spec.Settings.RollBackStateful:
		add("Not rolled back, because the new version may have migrated the data in a volume: %s.", strings.Join(result.stateful, ", "))
	}
	add("\nYour choices:")
	add("  - %s.", fix)
	add("  - Return to the earlier version with %s. That does not restore data.", r.commandLine("project rollback", r.spec.Project))
	if len(result.volumes) > 0 {
		add("  - If the volumes have a backup, return to the earlier version and its data, which loses later writes:")
		// A start after a step has failed would run the new version on the restored data.
		step := func(end, verb string, args ...string) {
			add("      %s%s", strings.Trim(r.commandLine(verb, args...), "`"), end)
		}
		step(" &&", "project stop", r.spec.Project)
		for _, name := range result.volumes {
			step(" &&", "volume restore", "-stored", "-replace", cluster.ShellWord(name), cmp.Or(r.backups[name], "BACKUP"))
		}
		step(" &&", "project rollback", "-yes", r.spec.Project)
		step("", "project start", r.spec.Project)
		add("    First choose a backup from before this deployment: %s lists them.", r.commandLine("volume backups", "VOLUME"))
	}
	return lines
}
