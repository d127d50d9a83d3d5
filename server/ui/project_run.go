// This file implements the page of a project's run: its plan, problems and progress.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// projectRunPage is the page of one run.
type projectRunPage struct {
	projectKey
	Run                    *api.ProjectRun
	Title                  string
	Problems               []sourceProblem
	Steps                  []planStep
	Services               []api.ProjectService // set after a deployment
	Names                  serviceNames         // set if the run names jobs
	MayChange, MayReadLogs bool
	Applies                bool // see canApply
}

type planStep struct {
	api.PlanStep
	Changes   []diffRow
	Truncated bool
}

// sourceProblem is an error or a warning with the lines around it.
type sourceProblem struct {
	api.SourceProblem
	Anchor string // selects its line in the editor; "" if the line is unknown
	Lines  []sourceLine
}

type sourceLine struct {
	Number int
	Text   string
	Marked bool
}

const (
	contextLines      = 2 // before and after a problem's line
	maxSourceProblems = 100
	maxSourceLine     = 300 // bytes
)

// locateProblems returns the errors and then the warnings. files is nil if the source is not available.
func locateProblems(problems []api.SourceProblem, files map[string]string) (all []sourceProblem) {
	names := slices.Sorted(maps.Keys(files))
	lines := map[string][]string{}
	for name, text := range files {
		lines[name] = strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	}
	for _, fatal := range []bool{true, false} {
		for _, problem := range problems {
			if problem.Fatal != fatal || len(all) == maxSourceProblems {
				continue
			}
			one, file := sourceProblem{SourceProblem: problem}, problem.File
			if file == "" && len(names) == 1 {
				file = names[0]
			}
			if line := min(problem.Line, len(lines[file])); line > 0 { // a parser can report the line after the last
				one.Anchor, one.Lines = fmt.Sprintf("source%d-L%d", slices.Index(names, file), line), linesAround(lines[file], line)
			}
			all = append(all, one)
		}
	}
	return all
}

func linesAround(lines []string, line int) (around []sourceLine) {
	for n := max(1, line-contextLines); n <= min(len(lines), line+contextLines); n++ {
		text := lines[n-1]
		if len(text) > maxSourceLine {
			text = strings.ToValidUTF8(text[:maxSourceLine], "") + "…"
		}
		around = append(around, sourceLine{n, text, n == line})
	}
	return around
}

// canApply reports whether a run has ended with a plan that a new run can carry out.
func canApply(r *api.ProjectRun) bool {
	return r.State == api.RunWaiting || r.Kind == api.RunDiff && r.State == api.RunSucceeded
}

func runTitle(kind api.ProjectRunKind) string {
	return cmp.Or(map[api.ProjectRunKind]string{api.RunDiff: "Plan", api.RunImages: "Image update"}[kind], "Deployment")
}

func showProjectRun(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := v.project()
	run, err := v.readRun(ctx, key, v.PathValue("run"))
	if err != nil {
		return err
	}
	p := projectRunPage{projectKey: key, Run: run, Title: runTitle(run.Kind) + " of " + key.Name, Applies: canApply(run)}
	p.MayChange, _ = v.May(ctx, api.SubmitJob, key.Namespace, "")
	p.MayReadLogs, _ = v.May(ctx, api.ReadLogs, key.Namespace, "")
	if len(run.Reverted)+len(run.Kept) > 0 {
		p.Names = v.readServiceNames(ctx, key)
	}
	if run.Detail != nil {
		var files map[string]string
		if run.UploadID != "" && len(run.Detail.Problems) > 0 {
			if upload, err := v.ProjectUpload(ctx, key.Name, run.UploadID, key.query()); err == nil { // it needs more permissions
				files = upload.Files
			}
		}
		p.Problems = locateProblems(run.Detail.Problems, files)
		for _, step := range run.Detail.Plan {
			one := planStep{PlanStep: step}
			if step.Diff != nil && step.Diff.Type != cluster.DiffAdded {
				one.Changes = diffRows(step.Diff)
				one.Truncated = len(one.Changes) == maxDiffRows
			}
			p.Steps = append(p.Steps, one)
		}
	}
	if run.Kind != api.RunDiff && run.State == api.RunSucceeded {
		if project, _, err := v.Project(ctx, key.Name, key.query()); err == nil { // optional
			p.Services = project.Services
		}
	}
	return v.render("project_run", pageInfo{title: p.Title, section: "applications"}, p)
}

func (pr *pageRequest) readRun(ctx context.Context, key projectKey, id string) (*api.ProjectRun, error) {
	run, _, err := pr.ProjectRun(ctx, key.Name, id, key.query())
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil, cluster.Errorf(cluster.CodeNotFound, "This run of project %q does not exist. Only the recent runs are kept.", key.Name)
	}
	return run, err
}

// changeProjectRun cancels a run, or applies its plan with the confirmations that the user has checked.
func changeProjectRun(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key, id := v.project(), v.PathValue("run")
	if v.PostFormValue("do") == "cancel" {
		if err := v.CancelProjectRun(ctx, key.Name, id, key.query()); err != nil {
			return err
		}
		return v.redirect(key.runURL(id))
	}
	run, err := v.readRun(ctx, key, id)
	if err != nil {
		return err
	}
	if !canApply(run) {
		return cluster.Errorf(cluster.CodeConflict, "This run has no plan to apply.")
	}
	for i, c := range run.Confirmations {
		if !slices.Contains(v.PostForm["confirm"], strconv.Itoa(i)) {
			return cluster.Errorf(cluster.CodeInvalid, "The plan needs this confirmation: %s", c.Question)
		}
	}
	request := api.ProjectRunRequest{Kind: run.Kind, ProjectRunOptions: run.Options, UploadID: run.UploadID, Allow: run.Allow, Prune: run.Prune}
	if request.Confirmed = run.Confirmations; run.Kind == api.RunDiff {
		request.Kind = api.RunSync
	}
	if run.Commit != nil {
		request.ConfirmedCommit = run.Commit.Hash
	}
	return v.startRun(ctx, key, request)
}
