// This file plans the steps for a project's jobs.

package deploy

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// planJobs is the last phase of a plan. It requires the steps for volumes, and the images' references.
// Each of its own phases changes the text of jobs that are submitted anyway.
func (p *planner) planJobs(ctx context.Context) error {
	err := p.runPhases(ctx, p.decideActions, p.planAutoRevert, p.finishJobs)
	p.plan.Warnings, p.plan.Held = p.warnings, p.held
	return err
}

// decideActions decides which jobs are submitted, and with which revisions and optional settings.
func (p *planner) decideActions(ctx context.Context) error {
	return runSteps(ctx, p.chooseActions, p.planFeatureLevels, p.addLevel3)
}

// finishJobs requires the jobs as they will be submitted.
func (p *planner) finishJobs(ctx context.Context) error {
	return runSteps(ctx, p.planAnonymousVolumes, p.completeJobSteps, p.planPrune)
}

// chooseActions compares each job with the cluster. A job whose text is unchanged, but which must
// restart, gets a new revision.
func (p *planner) chooseActions(ctx context.Context) error {
	p.plan.Jobs = nil
	replaced := map[string]bool{}  // by service
	completed := map[string]bool{} // by job ID
	for _, j := range p.selected {
		if err := p.readSecrets(ctx, j); err != nil {
			return err
		}
		step, err := p.chooseAction(ctx, j, replaced, completed)
		if err != nil {
			return err
		}
		if step.Restart.Cause != "" {
			p.plan.Record.Revisions[j.ID]++
		}
		if step.Action != project.ActionNone && step.Action != project.ActionCreate && len(j.ChangedItems(j.stored.Items)) > 0 {
			p.plan.Record.NextSecretVersion(j.ID)
		}
		for i, change := range step.Groups {
			for _, task := range j.spec.TaskGroups[i].Tasks {
				replaced[task.Name] = replaced[task.Name] || change.Replaced || step.Restart.Cause != ""
			}
		}
		p.plan.Jobs = append(p.plan.Jobs, step)
	}
	p.planReruns(completed)
	return nil
}

// planReruns runs completed jobs again. Compose does that in every deployment. Here it takes a related
// job that gets new containers, so that a deployment without changes does nothing.
func (p *planner) planReruns(completed map[string]bool) {
	if p.bundle.OneOff != nil || p.request.NoStart {
		return
	}
	var starting []*project.Job
	for i, step := range p.plan.Jobs {
		if startsContainers(step) && !step.IsTemplate {
			starting = append(starting, p.selected[i].Job)
		}
	}
	for i, j := range p.selected {
		step := &p.plan.Jobs[i]
		if step.Action != project.ActionNone || step.Outdated || !completed[j.ID] {
			continue
		}
		if cause := p.bundle.RerunCause(j.Job, starting); cause != "" || p.request.Rerun {
			step.Action, step.AwaitRollout, step.PruneSecrets, step.Settled = project.ActionRestart, true, true, false
			step.Restart = project.Restart{Cause: project.RestartRerun, Names: strings.Fields(cause)}
			p.plan.Record.Revisions[j.ID]++
		}
	}
}

// startsContainers reports whether all containers of the job are new after the step.
func startsContainers(step project.JobStep) bool {
	return step.Action == project.ActionCreate || step.Action == project.ActionStart ||
		slices.ContainsFunc(step.Groups, func(g project.GroupChange) bool { return g.Replaced })
}

// chooseAction notes in completed whether all of the job's replicas have exited successfully.
func (p *planner) chooseAction(ctx context.Context, j *selectedJob, replaced, completed map[string]bool) (step project.JobStep, err error) {
	old, exists := p.jobs[j.ID]
	if exists || j.dryRun == nil {
		if err := p.planPlacement(ctx, j); err != nil {
			return step, err
		}
	}
	if !exists {
		return describeStep(j, project.ActionCreate, project.Restart{}, nil), nil
	}
	allocs, _, err := p.client.JobAllocations(ctx, j.ID, false, p.query())
	if err != nil {
		return step, err
	}
	last, _, err := p.client.JobDeployment(ctx, j.ID, p.query())
	if err != nil && !isNotFound(err) {
		return step, err
	}
	allocs, last = rollout.Latest(j.spec, allocs), cmp.Or(last, new(cluster.Deployment))
	outdated := slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
		return !a.ClientStatus.Terminal() && a.JobVersion < last.JobVersion
	})
	facts := p.requestedChanges(j, replaced)
	facts.Stopped, facts.Edited = old.Stop, j.dryRun.Diff.Type != cluster.DiffNone
	facts.Failed = slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return a.ClientStatus == cluster.ClientFailed })
	settled := isSettled(j.spec, old.Status, last)
	facts.Failed = facts.Failed && (!p.request.Unattended || !settled || j.spec.IsBatch())
	facts.UpdateFailed = outdated && last.Status == cluster.DeploymentFailed
	completed[j.ID] = len(allocs) > 0 && !slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
		return a.ClientStatus != cluster.ClientComplete || a.DesiredStatus != cluster.DesiredRun
	})
	keep := p.request.NoRecreate && !old.Stop && !facts.Failed && !completed[j.ID] && j.replacesAllocations(facts)
	facts.StartOnly = facts.StartOnly || keep
	action, restart := project.ChooseAction(facts)
	step = describeStep(j, action, restart, allocs)
	step.Outdated, step.Degraded = keep, p.isDegraded(j)
	if action == project.ActionNone && !facts.StartOnly { // an earlier run may have submitted it without waiting
		step.AwaitRollout, step.Settled = last.Status == cluster.DeploymentRunning, settled
		step.PruneSecrets = step.AwaitRollout || j.spec.IsBatch() || last.Status == cluster.DeploymentSuccessful && !outdated
	}
	return step, nil
}

// replacesAllocations reports whether deploying the job would replace its running containers.
func (j *selectedJob) replacesAllocations(facts project.JobFacts) bool {
	for _, updates := range j.dryRun.Annotations.DesiredTGUpdates {
		if updates.DestructiveUpdate > 0 {
			return true
		}
	}
	return len(facts.ChangedSecrets)+len(facts.ReplacedDependencies) > 0
}

// requestedChanges returns the facts about a job that follow from the request and the other steps.
func (p *planner) requestedChanges(j *selectedJob, replaced map[string]bool) project.JobFacts {
	named := len(p.request.Services) == 0 ||
		slices.ContainsFunc(j.Services, func(name string) bool { return slices.Contains(p.request.Services, name) })
	facts := project.JobFacts{StartOnly: p.bundle.OneOff != nil,
		Recreate:       p.request.Recreate && named || p.request.RecreateDependencies && !named,
		ChangedSecrets: j.ChangedItems(j.stored.Items)}
	for _, v := range p.plan.Volumes {
		if v.Seed != nil && slices.Contains(j.Volumes, v.Name) {
			facts.ReseededPaths = append(facts.ReseededPaths, v.Path)
		}
	}
	for _, d := range j.DependsOn {
		if d.Restart && replaced[d.Service] {
			facts.ReplacedDependencies = append(facts.ReplacedDependencies, d.Service)
		}
	}
	return facts
}

// describeStep returns the step for an action. allocs are the job's replicas before it.
func describeStep(j *selectedJob, action project.Action, restart project.Restart, allocs []api.AllocListStub) project.JobStep {
	changed := action != project.ActionNone
	step := project.JobStep{ID: j.ID, Services: j.Services, Action: action, Restart: restart, OneOff: j.oneOff,
		VariableIndex: j.stored.ModifyIndex, AwaitRollout: changed, PruneSecrets: changed,
		Type: j.spec.Type, IsTemplate: j.spec.IsTemplate(), Schedule: project.DescribeSchedule(j.spec), HostPaths: j.HostPaths, Hosts: j.Hosts}
	if action == project.ActionUpdate {
		step.Diff = j.dryRun.Diff
	}
	for i := range j.spec.TaskGroups {
		g := &j.spec.TaskGroups[i]
		destructive := restart.Cause != "" || j.dryRun.Annotations.DesiredTGUpdates[g.Name].DestructiveUpdate > 0
		step.Groups = append(step.Groups, project.GroupChange{Name: g.Name, Count: g.Count, StopFirst: g.NoOverlapReason() != "",
			Replaced: destructive && (action == project.ActionRestart || action == project.ActionUpdate)})
	}
	for _, placement := range j.dryRun.Placements {
		step.Nodes = lists.AppendUnique(step.Nodes, placement.NodeName)
	}
	if !changed || action == project.ActionRestart || len(step.Nodes) == 0 {
		for _, a := range allocs {
			step.Nodes = lists.AppendUnique(step.Nodes, a.NodeName)
		}
	}
	return step
}

// completeJobSteps adds what depends on the final text of the jobs, and notes them in the record.
func (p *planner) completeJobSteps(ctx context.Context) error {
	record, startOnly := &p.plan.Record, p.bundle.OneOff != nil
	if origin := p.request.Origin; origin.Location != "" && (!startOnly || record.Dir == "") {
		record.OriginKind, record.Dir = origin.Kind, origin.Location
	}
	maps.DeleteFunc(record.Routes, func(id string, _ []project.ServiceRoutes) bool {
		return !startOnly && !p.owns(id) && !slices.Contains(p.bundle.Declared, id)
	})
	var images []api.ImageListStub
	if slices.ContainsFunc(p.selected, func(j *selectedJob) bool { return j.FilesImage != "" }) {
		images, _, _ = p.client.ImageList(ctx, p.query()) // after an error, the files are pushed again
	}
	for i, j := range p.selected {
		step := &p.plan.Jobs[i]
		startOnly := startOnly || step.Outdated
		step.Digest = project.Digest(j.HCL)
		step.StoreSecrets = (step.Action != project.ActionNone || !startOnly) && !maps.Equal(j.items(false), j.stored.Items)
		step.PruneSecrets = step.PruneSecrets && !startOnly && j.hasEarlierItems()
		if step.PruneSecrets && step.Action == project.ActionNone {
			settled, err := p.settledItems(ctx, j)
			if err != nil {
				return err
			}
			step.PruneSecrets = !maps.Equal(settled, j.stored.Items)
		}
		if j.FilesImage != "" {
			image := findImage(images, j.FilesImage)
			step.PushFiles = image == nil || len(image.Holders) <= len(image.DownHolders)
			if step.Action != project.ActionNone {
				record.NotePushed(j.FilesImage)
			}
		}
		if j.oneOff {
			continue
		}
		if step.Action != project.ActionNone {
			record.NoteRoutes(j.spec)
		}
		if len(j.DependsOn) == 0 {
			delete(record.Dependencies, j.ID)
		} else if step.Action != project.ActionNone || record.Dependencies[j.ID] != nil || record.DependsOn[j.ID] == nil {
			record.Dependencies[j.ID] = j.DependsOn
		}
		delete(record.DependsOn, j.ID)
		for _, d := range j.DependsOn {
			record.DependsOn[j.ID] = append(record.DependsOn[j.ID], p.bundle.Job(d.Service).ID)
		}
		if len(j.Items) > 0 {
			record.WithSecrets = lists.AppendUnique(record.WithSecrets, j.ID)
		}
	}
	return nil
}
