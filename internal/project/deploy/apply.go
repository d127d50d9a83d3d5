// This file applies the plan of a deployment.

package deploy

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// ApplyOptions are the choices that do not affect a plan.
type ApplyOptions struct {
	Confirmed []project.Confirmation // must include those of the plan
	// Detach waits only for the services that others depend on. A plan with a one-off job implies it.
	Detach  bool
	Timeout time.Duration // limits the wait for services; 0 means no limit
	// DeferCleanup removes nothing until Engine.Cleanup is called, so that the deployment can be rolled back:
	// neither orphans nor images. An orphan stops first only if it conflicts with a job that starts.
	DeferCleanup bool
}

// applier applies one plan. Its selected jobs correspond to plan.Jobs.
type applier struct {
	*translation
	plan       *project.Plan // a copy, because builds change it
	options    ApplyOptions
	jobIndexes map[string]uint64     // those of the plan, updated by the steps
	volumeIDs  map[string]cluster.ID // likewise
	reseeds    map[string]reseed     // by volume
}

// Apply carries out a plan, and waits for its services. in must have the content from which the plan
// was made. If the plan writes anything, Apply first waits for the project's lock, and holds it until
// it returns.
//
// It refuses a plan with an *UnconfirmedError or a *StaleError. A *StartError lists services that have
// failed. After any error, applying a new plan completes the deployment.
func (e *Engine) Apply(ctx context.Context, in Input, plan *project.Plan, o ApplyOptions) error {
	if err := e.admit(plan.Basis, o.Confirmed); err != nil {
		return err
	}
	a := e.newApplier(in, plan, o)
	apply := func(ctx context.Context) error {
		return runSteps(ctx, a.checkPlan, a.buildImages, a.storeDecisions, a.createVolumes, a.noteCredentials, a.awaitReplicas,
			a.stopDockerContainers, a.importVolumes, a.stopReseededJobs, a.seedVolumes,
			a.setBackupPolicies, a.pushFiles, a.removeOrphans, a.startJobs,
			a.unregisterDirectories, a.prune)
	}
	if !plan.Writes() {
		if err := e.Load(ctx); err != nil {
			return err
		}
		if !e.hasDeadHolder() {
			return apply(ctx)
		}
	}
	return e.withLock(ctx, apply)
}

func (e *Engine) newApplier(in Input, plan *project.Plan, o ApplyOptions) *applier {
	a := &applier{translation: &translation{Engine: e, in: in, request: plan.Request, stopped: plan.Stopped, allStopped: plan.AllStopped}, plan: new(*plan), options: o,
		jobIndexes: maps.Clone(plan.JobIndexes), volumeIDs: maps.Clone(plan.VolumeIDs), reseeds: map[string]reseed{}}
	a.plan.Record = plan.Record.Clone()
	return a
}

// checkPlan returns a *StaleError if the cluster or the files have changed since the plan was made.
func (a *applier) checkPlan(ctx context.Context) error {
	if err := a.checkBasis(ctx, a.plan.Basis); err != nil {
		return err
	}
	if err := a.translate(a.plan.Record); err != nil {
		return err
	}
	if len(a.selected) != len(a.plan.Jobs) || len(project.Orphans(a.plan.Remove, a.bundle.Declared)) != len(a.plan.Remove) {
		return stale("the list of services")
	}
	for i, j := range a.selected {
		step := a.plan.Jobs[i]
		if project.Digest(j.HCL) != step.Digest {
			return stale("service %q", j.Services[0])
		}
		if err := a.readSecrets(ctx, j); err != nil {
			return err
		}
		if j.stored.ModifyIndex != step.VariableIndex {
			return stale("variable %s", j.Variable)
		}
		if a.overwritesLiveSecrets(j, step) {
			return stale("a secret value of service %q", j.Services[0])
		}
	}
	if err := a.checkShares(); err != nil {
		return err
	}
	return a.checkSeeds(ctx)
}

// overwritesLiveSecrets reports whether a step would change the values that the registered job uses,
// and would roll back to. A plan has not even digests of secrets, which could be guessed from them.
func (a *applier) overwritesLiveSecrets(j *selectedJob, step project.JobStep) bool {
	untouched := step.Action == project.ActionNone && (a.bundle.OneOff != nil || step.Outdated)
	newKeys := step.Action == project.ActionCreate || a.plan.Record.SecretVersions[j.ID] != a.record.SecretVersions[j.ID]
	return !untouched && !newKeys && len(j.ChangedItems(j.stored.Items)) > 0
}

// storeDecisions stores the record first, so that a later run completes an interrupted one.
func (a *applier) storeDecisions(ctx context.Context) error {
	a.emit(Planned{a.plan})
	if a.plan.Record.Digest() == a.plan.RecordDigest {
		return nil
	}
	a.record = a.plan.Record.Clone()
	return a.saveRecord(ctx)
}

func (a *applier) pushFiles(ctx context.Context) error {
	for i, j := range a.selected {
		if !a.plan.Jobs[i].PushFiles {
			continue
		}
		if err := a.in.Uploader.PushFiles(ctx, j.FilesImage, a.in.Files.Sources(j.Files)); err != nil {
			return fmt.Errorf("ship the read-only files of service %q: %w", j.Services[0], err)
		}
		a.emit(StepDone{FilesPushed, j.FilesImage})
	}
	return nil
}

func (a *applier) removeOrphans(ctx context.Context) error {
	if a.options.DeferCleanup {
		return a.stopConflictingOrphans(ctx)
	}
	return a.stopInOrder(ctx, a.plan.Remove, true)
}

// startJobs submits the jobs that have changed, and waits for all.
func (a *applier) startJobs(ctx context.Context) error {
	if a.request.NoStart {
		return a.registerStopped(ctx)
	}
	var all []*startingJob
	for i, j := range a.selected {
		step := a.plan.Jobs[i]
		s := &startingJob{id: j.ID, services: j.Services, dependsOn: j.DependsOn, rollout: step.AwaitRollout, pods: j.Pods}
		switch {
		case j.oneOff:
			s.services, s.placeholder = []string{j.Services[0] + " (run)"}, true
		case step.Action != project.ActionNone:
			s.submit = func(ctx context.Context) error { return a.submit(ctx, j, a.jobIndexes[j.ID]) }
		case step.StoreSecrets: // its variable was deleted
			if err := a.storeSecrets(ctx, j); err != nil {
				return err
			}
		}
		if step.PruneSecrets && !a.options.DeferCleanup {
			s.healthy = func(ctx context.Context) error { return a.pruneSecrets(ctx, j) }
		}
		switch lacksPods := step.Degraded && !startsContainers(step); { // and would never become ready
		case lacksPods && s.submit != nil:
			if err := s.submit(ctx); err != nil {
				return err
			}
		case !lacksPods && a.isAwaited(i):
			all = append(all, s)
		}
	}
	return a.startInOrder(ctx, all, !a.options.Detach && a.bundle.OneOff == nil, a.options.Timeout)
}

// registerStopped submits the jobs that have changed, without starting them.
func (a *applier) registerStopped(ctx context.Context) error {
	for i, j := range a.selected {
		if a.plan.Jobs[i].Action == project.ActionNone {
			continue
		}
		j.spec.Stop = true
		if err := a.submit(ctx, j, a.jobIndexes[j.ID]); err != nil {
			return err
		}
		if err := a.awaitStopped(ctx, j.ID); err != nil {
			return err
		}
		a.emit(ServiceChanged{j.Services[0], ServiceCreated})
	}
	return nil
}

// submit stores a job's secrets, and registers it if its modify index is the expected one.
func (e *Engine) submit(ctx context.Context, j *selectedJob, index uint64) error {
	if err := e.storeSecrets(ctx, j); err != nil {
		return err
	}
	j.requestID = cmp.Or(j.requestID, rand.Text())
	options := api.RegisterOptions{Submission: &api.JobSubmission{Source: string(j.HCL), Format: "hcl2"}, CheckIndex: &index, RequestID: j.requestID}
	if j.IsJSON {
		options.Submission.Format = "json"
	}
	if _, err := e.client.RegisterJob(ctx, j.spec, options); err != nil {
		return fmt.Errorf("deploy service %q: %w", j.Services[0], err)
	}
	return nil
}
