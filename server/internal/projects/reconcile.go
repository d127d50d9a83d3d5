// This file decides what the leader does next for a project. It is pure.

package projects

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildjob"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/internal/projects/imageupdate"
	"github.com/cluster/cluster/server/state"
)

const (
	// supersedeAfter is how long a run may wait for its services while a newer commit waits for the run.
	supersedeAfter = 30 * time.Second
	// placementTimeout is how long a run's job may wait for a node, and runTimeout how long it may last.
	placementTimeout, runTimeout = 2 * time.Minute, 3 * time.Hour
	// exitTimeout is how long the job of a run that has ended, or is being stopped, has to exit.
	exitTimeout = 3 * syncjob.KillTimeout
	// planRetention is how long a project that was only planned is kept.
	planRetention = time.Hour
)

// retryBackoff is the delay before an interrupted run is retried.
var retryBackoff = timeutil.Backoff{Min: 5 * time.Second, Max: 10 * time.Minute}

// step is the next thing to do for a project. If edit, register and stop are nil, there is nothing to do
// before wake, or before the state changes.
type step struct {
	edit     func(*Edit)
	register *Run         // whose job is missing
	stop     *cluster.Job // purged with purge
	purge    bool
	wake     time.Time // zero means never
}

func (s step) acts() bool { return s.edit != nil || s.register != nil || s.stop != nil }

// reconciler decides about one project, which it does not modify.
type reconciler struct {
	*Project
	sn    *state.Snapshot
	now   time.Time
	newID string
	wake  time.Time

	clusterTime time.Time
}

// nextStep returns the most urgent step. newID is for a run that it queues.
func nextStep(sn *state.Snapshot, p *Project, now, clusterTime time.Time, newID string) step {
	r := &reconciler{Project: p, sn: sn, now: now, clusterTime: clusterTime, newID: newID}
	for i := range slices.Backward(p.Runs) {
		if s := r.advance(&p.Runs[i]); s.acts() {
			return s
		}
	}
	for _, decide := range []func() step{r.sync, r.updateImages, r.expire} {
		if s := decide(); s.acts() {
			return s
		}
	}
	return step{wake: r.wake}
}

// reached reports whether t has come. Otherwise it makes the leader look again then.
func (r *reconciler) reached(t time.Time) bool {
	if !t.After(r.now) {
		return true
	}
	r.wake = earliest(r.wake, t)
	return false
}

// earliest ignores zero times.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func finishing(run *Run, result api.ProjectRunResult) step {
	return step{edit: func(e *Edit) { e.finish(e.Run(run.ID), result) }}
}

func canceling(run *Run, result api.ProjectRunResult) step {
	return step{edit: func(e *Edit) { e.Cancel(e.Run(run.ID), result) }}
}

func interrupted(format string, args ...any) api.ProjectRunResult {
	return api.ProjectRunResult{State: api.RunInterrupted, Message: cleanText(fmt.Sprintf(format, args...))}
}

func (r *reconciler) advance(run *Run) step {
	job := r.sn.Job(r.Namespace, run.JobID)
	switch {
	case run.State == api.RunPending:
		return r.startPending(run)
	case run.State == api.RunRunning && job == nil && run.Stopping != nil:
		return finishing(run, *run.Stopping)
	case run.State == api.RunRunning && job == nil:
		return step{register: run}
	case run.State == api.RunRunning:
		return r.watch(run, job)
	case job == nil:
	case run.State == api.RunInterrupted && run == &r.Runs[0] && !r.hasLiveAlloc(job) && job.Status == cluster.JobStatusDead &&
		!r.reached(run.EndTime.Add(retryBackoff.Max)): // its logs stay until the next run
	case !r.hasLiveAlloc(job) || r.reached(run.EndTime.Add(exitTimeout)):
		return step{stop: job, purge: true}
	}
	return step{}
}

func (r *reconciler) hasLiveAlloc(job *cluster.Job) bool {
	return slices.ContainsFunc(slices.Collect(r.sn.AllocsByJob(job.Namespace, job.ID)), (*cluster.Allocation).Occupies)
}

func (r *reconciler) startPending(run *Run) step {
	if run.deploys() && r.newestRun(func(o *Run) bool { return o.deploys() && o.State == api.RunRunning }) != nil {
		return step{}
	}
	if _, err := OwnerAuthorizer(r.sn, r.Key, run.Owner, r.clusterTime); err != nil {
		return finishing(run, interrupted("%v", err))
	}
	if run.Kind == api.RunSync && run.Trigger != api.TriggerUser && r.UsesValues && valuesIndex(r.sn, r.Key) == 0 {
		return finishing(run, api.ProjectRunResult{State: api.RunRejected, Message: fmt.Sprintf(
			"variable %s was deleted: store it again, or deploy without its values with `%s`", api.ProjectVariablePath(r.Name), r.Command("sync"))})
	}
	if _, err := capableNodes(r.sn, r.Namespace, run.needsGit()); err != nil {
		return finishing(run, interrupted("%v", err))
	}
	if run.needsGit() && r.server().scheme == "ssh" && r.Settings.Git.HostKey == "" { // the first poll pins it
		if r.Fetch.Error != "" {
			return finishing(run, interrupted("%s", r.Fetch.Error))
		}
		return step{}
	}
	if s, waits := r.awaitHeldPlan(run); waits {
		return s
	}
	return step{edit: func(e *Edit) { e.start(e.Run(run.ID)) }}
}

// watch ends a run whose task can no longer report, and stops one that must not continue.
func (r *reconciler) watch(run *Run, job *cluster.Job) step {
	var alloc *cluster.Allocation
	for a := range r.sn.AllocsByJob(job.Namespace, job.ID) {
		if a.Index == 0 && (alloc == nil || a.CreateIndex < alloc.CreateIndex) {
			alloc = a
		}
	}
	stopped := cmp.Or(run.Stopping, &api.ProjectRunResult{State: api.RunCanceled, Message: "its job was stopped"})
	switch {
	case job.Stop && (!r.hasLiveAlloc(job) || r.reached(time.Unix(0, job.SubmitTime).Add(exitTimeout))):
		return finishing(run, *stopped)
	case job.Stop:
		return step{}
	case run.Stopping != nil:
		return step{stop: job}
	case alloc != nil && !alloc.Occupies():
		return finishing(run, interrupted("%s", r.named(exitReason(alloc))))
	case alloc == nil && r.reached(run.StartTime.Add(placementTimeout)):
		d := diagnosis.Of(r.sn, job, slices.Collect(r.sn.Nodes()), r.now)
		return canceling(run, interrupted("no node has taken its job: %s", cmp.Or(buildjob.Pending(d), d.Text)))
	case r.reached(run.StartTime.Add(runTimeout)):
		return canceling(run, interrupted("it has not ended within %s", runTimeout))
	case r.isSuperseded(run) && r.reached(run.InterruptibleSince.Add(supersedeAfter)):
		return canceling(run, api.ProjectRunResult{State: api.RunCanceled, Message: "commit " + api.ShortHash(r.Fetch.Head) + " has superseded it"})
	}
	return step{}
}

// isSuperseded reports whether a run that only waits keeps a newer commit, perhaps its fix, from being deployed.
func (r *reconciler) isSuperseded(run *Run) bool {
	return run.Kind == api.RunSync && run.Interruptible && run.Commit != nil && r.wantsSync() &&
		r.Fetch.Head != run.Target.Commit && r.Fetch.Head != run.Commit.Hash
}

// exitReason explains why a task has ended without a final report.
func exitReason(a *cluster.Allocation) string {
	if task := a.Task(syncjob.TaskName); task != nil && a.ClientStatus != cluster.ClientLost {
		for _, e := range slices.Backward(task.Events) {
			switch e.Type {
			case cluster.EventSetupFailure, cluster.EventDriverFailure, cluster.EventFailedValidation, cluster.EventFailedRestoring:
				return e.DisplayMessage()
			case cluster.EventTerminated:
				return fmt.Sprintf("its task on node %s has exited without a result (%s): see `cluster alloc logs -stderr %s`", a.NodeName, e.DisplayMessage(), a.ID.Short())
			}
		}
	}
	return fmt.Sprintf("its allocation on node %s is %s", a.NodeName, a.ClientStatus)
}

// followsRepository reports whether the repository's commit may be deployed automatically.
func (p *Project) followsRepository() bool {
	return p.Source() == api.SourceGit && !p.Paused && p.Fetch.Head != "" && p.Fetch.Head != p.HeldCommit && p.Fetch.Error == ""
}

// wantsSync reports whether the repository, the settings or the values have something that was not tried.
func (r *reconciler) wantsSync() bool {
	if !r.followsRepository() {
		return false
	}
	target := r.target(r.sn)
	started := slices.ContainsFunc(r.Deferred, func(id string) bool {
		job := r.sn.Job(r.Namespace, id)
		return job != nil && !job.Stop
	})
	return (target != r.Settled || started) && !slices.Contains(r.Failed, target)
}

// retryTime returns when an interrupted run may be repeated.
func (r *reconciler) retryTime(last *Run) time.Time {
	return last.EndTime.Add(retryBackoff.Delay(r.Interruptions))
}

func (r *reconciler) sync() step {
	if r.ActiveDeployment() != nil {
		return step{}
	}
	trigger, last, target := api.TriggerValues, r.LastRun(api.RunSync), r.target(r.sn)
	switch rejected, due := r.retriedRejection(target); {
	case rejected != nil && r.reached(rejectionRetryTime(r.sn, r.Namespace, rejected, due)):
		trigger = api.TriggerRetry
	case !r.wantsSync():
		return step{}
	case last != nil && last.State == api.RunInterrupted && last.Target == target:
		if trigger = api.TriggerRetry; !r.reached(r.retryTime(last)) {
			return step{}
		}
	case target.Commit != r.Settled.Commit:
		trigger = api.TriggerCommit
	case target.Version != r.Settled.Version:
		trigger = api.TriggerSettings
	case target == r.Settled:
		trigger = api.TriggerRetry
	}
	return step{edit: func(e *Edit) { e.queue(r.newID, api.RunSync, trigger) }}
}

// availableDigests returns the new digests that can replace a pinned one, by image.
func (p *Project) availableDigests(wanted func(api.ImageUpdate) bool) map[string]string {
	digests := map[string]string{}
	for _, u := range p.Updates {
		if u.NewDigest != "" && wanted(u) {
			digests[u.Image] = u.NewDigest
		}
	}
	return digests
}

func (r *reconciler) updateImages() step {
	if r.Settings == nil || r.Settings.Images.Mode != api.ImagesApply || r.Paused || r.HeldCommit != "" || r.ActiveDeployment() != nil {
		return step{}
	}
	if last := r.LastRun(api.RunSync); last != nil && (last.State == api.RunFailed || last.Baseline != nil) {
		return step{} // a person has to decide what runs
	}
	policy := r.Settings.Images
	digests := r.availableDigests(func(u api.ImageUpdate) bool {
		return !u.Attempted && u.Error == "" && r.reached(u.Since.Add(policy.MinAge))
	})
	if len(digests) == 0 {
		return step{}
	}
	switch last := r.LastRun(api.RunImages); {
	case last == nil || last.Target.Version != r.Version:
	case last.State == api.RunRejected && (r.LastSuccess.After(last.EndTime) || !maps.Equal(digests, last.Options.Images)):
	case last.State == api.RunInterrupted && !r.reached(r.retryTime(last)),
		last.State == api.RunRejected && !r.reached(last.EndTime.Add(cmp.Or(policy.Interval, defaultImageInterval))):
		return step{}
	}
	if window, err := imageupdate.ParseWindow(policy.Window); err != nil || !r.reached(window.Next(r.now)) {
		return step{}
	}
	return step{edit: func(e *Edit) { e.queue(r.newID, api.RunImages, api.TriggerImages).Options.Images = digests }}
}

// expire deletes a project that was only planned, with the sources of its plans.
func (r *reconciler) expire() step {
	if r.Settings != nil || slices.ContainsFunc(r.Runs, func(run Run) bool { return !run.State.Done() || !r.reached(run.EndTime.Add(planRetention)) }) {
		return step{}
	}
	return step{edit: (*Edit).Delete}
}

// capableNodes returns the ready nodes that can do a namespace's runs, or an error if there are none.
func capableNodes(sn *state.Snapshot, namespace string, needsGit bool) (nodes []*cluster.Node, _ error) {
	pool := defaultPool(sn, namespace)
	reason := fmt.Sprintf("node pool %q has no ready node of this version: start or upgrade one", pool)
	for n := range sn.Nodes() {
		switch driver, known := n.Drivers[syncjob.Driver]; {
		case n.Status != cluster.NodeStatusReady || !known || pool != cluster.AllNodePool && n.NodePool != pool:
		case !driver.Healthy:
			reason = fmt.Sprintf("node %s reports: %s", n.Name, driver.HealthDescription)
		case needsGit && n.Attributes[syncjob.GitAttribute] == "":
			reason = fmt.Sprintf("install git on a node, such as %s", n.Name)
		default:
			nodes = append(nodes, n)
		}
	}
	if len(nodes) == 0 {
		return nil, fmt.Errorf("no node can deploy projects: %s", reason)
	}
	return nodes, nil
}

func defaultPool(sn *state.Snapshot, namespace string) string {
	return cmp.Or(sn.Namespace(namespace), new(cluster.Namespace)).DefaultPool()
}
