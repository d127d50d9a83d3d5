// This file deploys the formats that need one plan of the engine: Compose files and job files.

package projectrun

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/jobfiles"
	"github.com/cluster/cluster/server/api"
)

// services implements deployment.
type services struct {
	*run
	in       deploy.Input
	builder  *imagebuild.ComposeBuilder // nil for job files
	blockers []project.Problem          // see loadCompose; with any, in must not be deployed
	skipped  []string                   // see withoutSkipped
	planned  *project.Plan
	outline  *outline
}

func (r *run) openJobs(files *sourceFiles) (deployment, error) {
	source, err := jobfiles.Load(jobfiles.Options{Name: r.spec.Project, Namespace: r.spec.Namespace, Root: r.root,
		Dir: filepath.Join(r.root, files.dir), Files: files.names, Values: r.values})
	return &services{run: r, in: deploy.Input{Source: source, CheckTasks: projectcli.TaskChecker(r.command)}}, err
}

func (s *services) plan(ctx context.Context) (_ *outline, err error) {
	request := s.request()
	request.Origin, request.RemoveOrphans = s.origin(), s.spec.Settings.Prune
	s.planned, err = s.engine.Plan(ctx, s.in, request)
	if len(s.blockers) > 0 {
		s.inputs.invalid = true
		if invalid, is := errors.AsType[*project.InvalidError](err); is {
			// Those of placements stay, because leaving values out asks no more of nodes.
			if !errors.As(err, new(*deploy.AllowanceError)) {
				invalid.Problems = withoutSkipped(invalid.Problems, s.skipped)
			}
			invalid.Problems = slices.Concat(s.blockers, invalid.Problems)
			return nil, err
		}
		return nil, &project.InvalidError{Project: s.spec.Project, Problems: s.blockers}
	}
	if err != nil {
		return nil, err
	}
	s.outline = s.describe(s.planned)
	return s.outline, s.checkCopiedPaths()
}

func (s *services) apply(ctx context.Context, o deploy.ApplyOptions) error {
	if s.builder != nil {
		s.builder.Current = currentBuilds(s.planned)
	}
	s.onPlanned = func(final *project.Plan) {
		s.planned, *s.outline = final, *s.describe(final)
		s.reporter.setOutline(s.outline)
	}
	err := s.engine.Apply(ctx, s.in, s.planned, o)
	if errors.As(err, new(*deploy.StaleError)) { // it has changed no job
		s.started, s.changed = false, nil
	}
	return err
}

// currentBuilds returns the references of the built images that the plan does not build again, by name.
func currentBuilds(plan *project.Plan) map[string]string {
	current := map[string]string{}
	for name, image := range plan.Record.Images {
		if plan.Record.BuildInputs[image.Reference] != "" {
			current[name] = image.Reference
		}
	}
	for _, build := range plan.Builds {
		delete(current, build.Name)
	}
	return current
}

func (s *services) cleanUp(ctx context.Context) error { return s.engine.Cleanup(ctx, s.in, s.planned) }

// describe returns the outline of a plan.
func (s *services) describe(plan *project.Plan) *outline {
	r := s.run
	o := &outline{confirmations: plan.Confirmations, changes: plan.HasChanges() || len(plan.Builds) > 0}
	name := func(id string) string { return project.ServiceName(plan.Project, id) }
	for _, build := range plan.Builds {
		o.steps = append(o.steps, api.PlanStep{Kind: "image", Name: build.Name, Action: "build",
			Note: "for " + build.Service + ", which is updated if the image changes"})
	}
	o.steps = append(o.steps, volumeSteps(plan)...)
	for _, j := range plan.Jobs {
		o.steps = append(o.steps, jobStep(j))
	}
	for _, held := range plan.Held {
		step, sentence := r.describeHeld(held, name)
		o.steps, o.outOfSync = append(o.steps, step), append(o.outOfSync, sentence)
	}
	for _, id := range plan.Remove {
		o.steps = append(o.steps, api.PlanStep{Kind: "service", Name: name(id), Action: "remove", JobID: id, Note: "its volumes are kept"})
	}
	for _, id := range plan.KeptOrphans {
		o.outOfSync = append(o.outOfSync, fmt.Sprintf("Service %s is no longer in the files, and is not pruned: turn on pruning, or run %s.",
			name(id), r.commandLine("job stop", "-purge", id)))
	}
	for _, path := range plan.ChangedPaths {
		o.undeployed = append(o.undeployed, project.DisplayPath(path))
		remedy := "run " + r.commandLine("project sync", r.spec.Project, "-reseed")
		o.outOfSync = append(o.outOfSync, fmt.Sprintf("%s has changed, but its services use a copy in volume %s: to copy it again, %s; "+
			"if they only read it, mount it with :ro.", project.DisplayPath(path), plan.Record.Paths[path].Volume, remedy))
	}
	if s.in.Files != nil {
		o.outOfSync = append(o.outOfSync, ignoredPaths(plan, s.in.Files.Dir)...)
	}
	return o
}

// ignoredPaths describes the paths that the source in dir has, but that stay in place on a node.
func ignoredPaths(plan *project.Plan, dir string) (sentences []string) {
	for _, source := range slices.Sorted(maps.Keys(plan.Record.Paths)) {
		path := plan.Record.Paths[source]
		used := slices.ContainsFunc(plan.Volumes, func(v project.VolumeStep) bool { return v.Name == path.Volume })
		if _, err := os.Lstat(filepath.Join(dir, source)); err == nil && used && path.Storage == project.InPlace && !filepath.IsAbs(source) {
			sentences = append(sentences, fmt.Sprintf("%s stays in place on its node, so the source's version of it is not deployed: "+
				"edit it there, or run `cluster up --to-volume %[1]s` on that node.", project.DisplayPath(source)))
		}
	}
	return sentences
}

func jobStep(j project.JobStep) api.PlanStep {
	step := api.PlanStep{Kind: "service", Name: strings.Join(j.Services, ", "), Action: string(j.Action), JobID: j.ID, Diff: j.Diff}
	if j.Action != project.ActionNone {
		step.Note = projectcli.JobNote(j)
	}
	return step
}

// describeHeld returns the step of a job that stays as it is, and the sentence for OutOfSync.
func (r *run) describeHeld(held project.HeldJob, name func(id string) string) (api.PlanStep, string) {
	reason := "it is stopped"
	if held.Stopped != held.ID {
		reason = name(held.Stopped) + " is stopped"
	}
	then := "" // the leader syncs a repository when the job starts
	if r.spec.Source != api.SourceGit && r.spec.Kind != api.RunImages {
		then = ", and then " + r.commandLine("project sync", r.spec.Project)
	}
	return api.PlanStep{Kind: "service", Name: name(held.ID), Action: string(project.ActionNone), JobID: held.ID, Note: "not deployed, because " + reason},
		fmt.Sprintf("Service %s is not deployed, because %s: run %s or %s%s.", name(held.ID), reason,
			r.commandLine("start", r.spec.Project), r.commandLine("start", r.spec.Project+"/"+name(held.Stopped)), then)
}

// volumeSteps returns the steps for the volumes that a plan creates or changes.
func volumeSteps(plan *project.Plan) (steps []api.PlanStep) {
	for _, v := range plan.Volumes {
		var notes []string
		add := func(applies bool, text string) {
			if applies {
				notes = append(notes, text)
			}
		}
		add(v.NodeName != "", "on node "+v.NodeName)
		add(project.IsSharedClass(v.Class), "in class "+v.Class)
		if v.Seed != nil && len(v.Seed.Files)+len(v.Seed.Deleted) > 0 {
			add(v.IsNew(), "filled once from "+project.DisplayPath(v.Path))
			add(!v.IsNew(), fmt.Sprintf("copied from %s: %s", project.DisplayPath(v.Path), v.Seed))
		}
		add(v.Replication != nil && v.IsNew(), "replicated")
		add((v.Replication != nil || v.Sharing != nil) && !v.IsNew(), "its storage settings change")
		if v.Backup != nil {
			add(v.Backup.To == nil, "its backup policy is removed")
			add(v.Backup.To != nil, fmt.Sprint("backups: ", v.Backup.To))
		}
		step := api.PlanStep{Kind: "volume", Name: v.Name, Action: string(project.ActionUpdate), Note: strings.Join(notes, "; ")}
		if v.IsNew() {
			step.Action = string(project.ActionCreate)
		}
		if v.IsNew() || len(notes) > 0 {
			steps = append(steps, step)
		}
	}
	return steps
}
