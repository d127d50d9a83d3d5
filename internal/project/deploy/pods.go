// This file assesses the jobs whose allocations count as a whole, as pods do; see project.Job.Pods.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Pod is an allocation in the terms of Kubernetes.
type Pod struct {
	Status            PodStatus
	Ready, Containers int // of those that run as long as the pod
	Restarts          int

	restarting string // describes a container that has restarted, and is not ready
}

// PodStatus is the status column of `kubectl get pods`.
type PodStatus string

// The statuses of pods.
const (
	PodPending      PodStatus = "Pending"
	PodInitializing PodStatus = "Init"
	PodRunning      PodStatus = "Running"
	PodCrashLoop    PodStatus = "CrashLoopBackOff"
	PodImageMissing PodStatus = "ErrImagePull"
	PodTerminating  PodStatus = "Terminating"
	PodCompleted    PodStatus = "Completed"
	PodStopped      PodStatus = "Stopped" // before it could complete
	PodFailed       PodStatus = "Error"
	PodUnknown      PodStatus = "Unknown"
)

// IsReady reports whether the pod receives traffic.
func (p Pod) IsReady() bool { return p.Status == PodRunning && p.Ready == p.Containers }

// NewPod describes an allocation of the group.
func NewPod(g *cluster.TaskGroup, a api.AllocListStub) (p Pod) {
	waitsToRestart, initializing, lacksImage := false, false, false
	for i := range g.Tasks {
		task := &g.Tasks[i]
		state, exists := a.TaskStates[task.Name]
		if !exists && len(a.TaskStates) > 0 { // it runs an earlier version of the job
			continue
		}
		ready := state.State == cluster.TaskRunning && !state.Starting && !state.NotReady
		p.Restarts += int(state.Restarts)
		if state.Restarts > 0 && !ready && state.State != cluster.TaskDead {
			p.restarting = fmt.Sprintf("container %q keeps restarting", task.Name)
			waitsToRestart = waitsToRestart || state.State != cluster.TaskRunning
		}
		if state.StartedAt.IsZero() && slices.ContainsFunc(state.Events, isFailedPull) {
			lacksImage = true
			if state.Restarts > 0 {
				p.restarting = fmt.Sprintf("the image of container %q cannot be pulled", task.Name)
			}
		}
		if !task.IsLongRunning() {
			initializing = initializing || state.State == cluster.TaskRunning
		} else if p.Containers++; ready {
			p.Ready++
		}
	}
	switch {
	case a.ClientStatus == cluster.ClientLost || a.ClientStatus == cluster.ClientUnknown:
		p.Status, p.Ready = PodUnknown, 0
	case a.ClientStatus == cluster.ClientComplete && a.DesiredStatus != cluster.DesiredRun && g.Pod:
		p.Status = PodStopped
	case a.ClientStatus == cluster.ClientComplete:
		p.Status = PodCompleted
	case a.ClientStatus == cluster.ClientFailed:
		p.Status = PodFailed
	case a.DesiredStatus != cluster.DesiredRun:
		p.Status = PodTerminating
	case lacksImage:
		p.Status = PodImageMissing
	case waitsToRestart:
		p.Status = PodCrashLoop
	case initializing:
		p.Status = PodInitializing
	case a.ClientStatus == cluster.ClientRunning:
		p.Status = PodRunning
	default:
		p.Status = PodPending
	}
	return p
}

func isFailedPull(e cluster.TaskEventView) bool {
	return e.Facts != nil && e.Facts.Cause == cluster.CauseImageMissing
}

// podCrashLoopRestarts is the number of restarts after which a pod can count as failed.
const podCrashLoopRestarts = 5

// observePods updates the progress of a job, and reports whether it lacks allocations.
func (e *Engine) observePods(ctx context.Context, j *startingJob, s *rollout.State, current []api.AllocListStub) (unplaced bool) {
	service, wanted := j.services[0], 0
	for i := range j.job.TaskGroups {
		wanted += j.job.TaskGroups[i].Count
	}
	if j.job.IsSystem() {
		if selectsNoNode(j.job, s) {
			return false
		}
		wanted = max(len(current), 1)
	}
	if j.job.IsTemplate() || wanted == 0 {
		j.done = j.done && len(rollout.Latest(j.job, s.Allocs)) == 0
		return false
	}
	if j.rollout && j.job.IsBatch() { // those that a deadline has stopped count too
		current = rollout.OfVersion(j.job, s.Allocs)
	}
	if j.restarts[service] == nil {
		j.restarts[service] = map[cluster.ID]int{}
	}
	all := len(current) >= wanted
	progress := Progress{Started: all, Healthy: all && !rollout.HasCrashLoop(current, time.Now()), Completed: all}
	j.crashLoop = ""
	unfinished := slices.ContainsFunc(current, func(a api.AllocListStub) bool { return !a.ClientStatus.Terminal() }) ||
		slices.ContainsFunc(s.Evals, func(e *cluster.Evaluation) bool { return !e.Done() })
	for _, a := range current {
		g := j.job.Group(a.TaskGroup)
		if g == nil { // an earlier version had it
			continue
		}
		pod := NewPod(g, a)
		if _, seen := j.restarts[service][a.ID]; !seen {
			j.restarts[service][a.ID] = pod.Restarts
		}
		progress.Started = progress.Started && (pod.Status == PodRunning || pod.Status == PodCompleted)
		progress.Completed = progress.Completed && pod.Status == PodCompleted
		progress.Healthy = progress.Healthy && (pod.Status == PodCompleted || pod.IsReady() && j.pods == project.PodsReady)
		othersContinue := g.FailurePolicy != nil && g.FailurePolicy.PerIndex && unfinished
		if pod.Status == PodFailed && a.FollowupEvalID.IsZero() && !s.HasEval(cluster.EvalPending) && !othersContinue {
			progress.Failure = "a pod has failed: " + cmp.Or(a.ClientDescription, "see its logs")
		}
		if pod.Status == PodUnknown && j.failsIfLost {
			progress.Failure = fmt.Sprintf("node %s, which has %s, is unreachable", a.NodeName, a.Container(""))
		}
		seen := pod.Restarts - j.restarts[service][a.ID]
		looping := seen >= podCrashLoopRestarts
		for i := range g.Tasks {
			if e.handleBackoff(ctx, j, a, g.Tasks[i].Name, seen) {
				looping = true
			}
		}
		if looping && j.pods == project.PodsReady {
			j.crashLoop = cmp.Or(j.crashLoop, pod.restarting)
		}
	}
	e.reportProgress(j, service, progress.during(s.Deployment))
	return !all
}

// selectsNoNode reports whether a DaemonSet with constraints has no pods, and the scheduler has none to place.
func selectsNoNode(job *cluster.Job, s *rollout.State) bool {
	return isSelective(job) && !slices.ContainsFunc(s.Evals, func(e *cluster.Evaluation) bool { return !e.Done() }) &&
		!slices.ContainsFunc(s.Allocs, func(a api.AllocListStub) bool {
			return !a.ClientStatus.Terminal() || a.DesiredStatus == cluster.DesiredRun
		})
}

// failCrashLoops fails the jobs with a crash loop once no other job is left to wait for. Until then, and
// for a while after one has finished, a pod may only be waiting for its database.
func (e *Engine) failCrashLoops(jobs []*startingJob, progressed bool) {
	waiting := slices.ContainsFunc(jobs, func(j *startingJob) bool { return !j.done && j.crashLoop == "" })
	for _, j := range jobs {
		switch {
		case j.done || j.pods == "":
		case progressed:
			j.crashLoop = ""
			clear(j.restarts)
		case !waiting:
			e.reportProgress(j, j.services[0], Progress{Failure: j.crashLoop})
			j.done = true
		}
	}
}
