// This file plans a deployment.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// planner makes one plan. Its decisions go into plan.Record; Engine.record stays as it is stored.
type planner struct {
	*translation
	plan        *project.Plan
	translated  string                    // the record from which the bundle was made
	volumes     map[string]api.VolumeStub // those that exist, by name
	unfinished  map[string]bool           // those whose creation was interrupted
	newVolumes  map[string]cluster.ID     // the node for each volume to create
	secondaries map[string]cluster.ID     // and for its second replica, if that is known
	docker      takeover
	siblings    []sibling
	deployed    []*cluster.Job // the project's services; read only if it has siblings, or had some

	classes          []api.StorageClass // see storageClasses
	classesRead      bool
	features         *api.JobFeatures                  // see jobFeatures
	sharing          map[string]*project.SharingChange // by volume
	staleCredentials map[string]bool                   // the volumes whose variable does not match the files
}

// Plan compares a project with the cluster, and writes nothing. It fails, usually with a
// *project.InvalidError, if a selected service could not run.
func (e *Engine) Plan(ctx context.Context, in Input, request project.Request) (*project.Plan, error) {
	if err := e.Load(ctx); err != nil {
		return nil, err
	}
	p := e.newPlanner(in, &project.Plan{Basis: e.newBasis(), Request: request, Record: e.record.Clone()})
	p.plan.Confirmations = e.checkOrigin(request.Origin, "Change", p.warn)
	if err := p.readCluster(ctx); err != nil {
		return nil, err
	}
	err := p.runPhases(ctx, p.followRenames, p.separateFromSiblings, p.decideStorage, p.decideNodes, p.planResources, p.planJobs)
	if err != nil {
		return nil, err
	}
	return p.plan, nil
}

// runPhases runs each phase on jobs that reflect the record as the earlier phases have left it. The
// steps within a phase see one translation, so a step whose decision changes the jobs belongs in an
// earlier phase than those that depend on that change.
func (p *planner) runPhases(ctx context.Context, phases ...func(context.Context) error) error {
	for _, phase := range phases {
		if err := p.retranslate(); err != nil {
			return err
		}
		if err := phase(ctx); err != nil {
			return err
		}
	}
	return nil
}

// readCluster finds what the first translation depends on: the stopped jobs, the existing volumes
// and their kinds of storage. It has neither a bundle nor selected jobs.
func (p *planner) readCluster(ctx context.Context) error {
	return runSteps(ctx, p.findStoppedJobs, p.readVolumes, p.resolveStorage)
}

// decideStorage refuses conflicts with existing jobs and volumes, and records how each path is stored
// and each memory limit is reserved. It requires that renamed paths have their volumes. adoptPaths
// replaces the record with the translation's, so the steps before it must not change the record.
func (p *planner) decideStorage(ctx context.Context) error {
	return runSteps(ctx, p.checkOwnership, p.checkScheduleChanges, p.checkStorage, p.planSharing, p.planOrphans,
		p.adoptPaths, p.planDirectories, p.inspectDocker, p.planMemoryLimits, p.removeUnsupportedLevel3)
}

// decideNodes chooses the nodes for new volumes and host paths. Its dry runs require the jobs' final
// mounts and reservations.
func (p *planner) decideNodes(ctx context.Context) error {
	return runSteps(ctx, p.chooseNodes, p.chooseReplicaNodes)
}

// planResources checks that the jobs can run, and plans their images and volumes. It requires jobs
// that are pinned to their nodes. The last three steps complete the steps that planVolumes adds.
func (p *planner) planResources(ctx context.Context) error {
	return runSteps(ctx, p.checkFeatures, p.checkPlacements, p.planImages,
		p.planVolumes, p.checkOtherProjects, p.checkSharedData, p.planTakeover, p.planReplication, p.planBackups)
}

func (e *Engine) newPlanner(in Input, plan *project.Plan) *planner {
	t := &translation{Engine: e, in: in, request: plan.Request, warnings: slices.Clone(plan.Warnings), stopped: plan.Stopped, allStopped: plan.AllStopped}
	return &planner{translation: t, plan: plan, unfinished: map[string]bool{},
		newVolumes: map[string]cluster.ID{}, secondaries: map[string]cluster.ID{},
		sharing: map[string]*project.SharingChange{}, staleCredentials: map[string]bool{}}
}

// replanJobs decides the job steps of a plan again, after builds have changed its record's images.
func (e *Engine) replanJobs(ctx context.Context, in Input, plan *project.Plan) (err error) {
	p := e.newPlanner(in, plan)
	if p.volumes, err = e.listVolumes(ctx); err != nil {
		return err
	}
	for _, v := range plan.Volumes {
		p.newVolumes[v.Name], p.unfinished[v.Name], p.sharing[v.Name] = v.CreateOn, v.IsNew(), v.Sharing
	}
	plan.Record.Revisions, plan.Record.SecretVersions = maps.Clone(e.record.Revisions), maps.Clone(e.record.SecretVersions)
	plan.Record.HighestSecretVersions, plan.Record.NoAutoRevert = maps.Clone(e.record.HighestSecretVersions), slices.Clone(e.record.NoAutoRevert)
	plan.Record.Level3 = slices.DeleteFunc(plan.Record.Level3, func(id string) bool { return !slices.Contains(e.record.Level3, id) })
	return p.planJobs(ctx)
}

func runSteps(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// retranslate makes the jobs reflect the decisions so far.
func (p *planner) retranslate() error {
	if p.translated == p.plan.Record.Encode() {
		return nil
	}
	p.translated = p.plan.Record.Encode()
	return p.translate(p.plan.Record)
}

func (p *planner) confirm(kind project.ConfirmationKind, format string, args ...any) {
	p.plan.Confirmations = append(p.plan.Confirmations, project.Confirmation{Kind: kind, Question: fmt.Sprintf(format, args...)})
}

// checkOwnership refuses to replace a job that does not belong to the project.
func (p *planner) checkOwnership(context.Context) error {
	var problems []project.Problem
	for _, j := range p.selected {
		old, exists := p.jobs[j.ID]
		if p.plan.JobIndexes[j.ID] = old.JobModifyIndex; !exists || p.owns(j.ID) {
			continue
		}
		purge := "cluster job stop -purge" + p.namespaceArgument() + " " + cluster.ShellWord(j.ID)
		if command := p.config.Terms.PurgeJob; command != nil {
			purge = command(cluster.JobKey{Namespace: p.config.Namespace, ID: j.ID})
		}
		rename := cmp.Or(p.config.Terms.NameRemedy, "use another project name ("+p.config.Terms.Name+")")
		if owner := (&cluster.Job{Meta: old.Meta}).ProjectName(); owner != "" {
			problems = append(problems, j.Fatal("job %q belongs to project %q: %s, or use another namespace", j.ID, owner, rename))
			continue
		}
		problems = append(problems, j.Fatal("job %q exists and does not belong to this project: %s, or remove that job with `%s`", j.ID, rename, purge))
	}
	return p.report(problems...)
}

// namespaceArgument returns what selects the project's namespace in a suggested command, if anything.
func (e *Engine) namespaceArgument() string {
	if e.config.Namespace == cluster.DefaultNamespace {
		return ""
	}
	return " -namespace " + cluster.ShellWord(e.config.Namespace)
}

// command returns an everyday command, such as `cluster why shop/web`, for one of the project's jobs.
func (e *Engine) command(verb, jobID string) string {
	return "cluster " + verb + e.namespaceArgument() + " " + cluster.ShellWord(e.displayName(jobID))
}

// displayName returns cluster.Job.DisplayName for one of the project's jobs, which need not be registered.
func (e *Engine) displayName(jobID string) string {
	job := cluster.Job{ID: jobID, Meta: map[string]string{project.MetaProject: e.config.Name, cluster.MetaKubeObject: e.jobs[jobID].Meta[cluster.MetaKubeObject]}}
	return job.DisplayName()
}

func (p *planner) planOrphans(context.Context) error {
	orphans := p.Orphans(p.bundle.Declared)
	if !p.request.RemoveOrphans || p.bundle.OneOff != nil {
		p.plan.KeptOrphans = orphans
		return nil
	}
	if p.plan.Remove = orphans; p.request.Unattended {
		p.confirmRemoval()
	} else {
		p.plan.Remove = append(orphans, p.FinishedOneOffs()...)
	}
	for _, id := range p.plan.Remove {
		p.plan.JobIndexes[id] = p.jobs[id].JobModifyIndex
	}
	return nil
}
