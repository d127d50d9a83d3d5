// This file explains what a deployment and its allocations are waiting for, such as canary
// promotion.

package jobwatch

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// waitReason returns a word or two for what an allocation is waiting for in the deployment. It
// returns "" if the allocation is healthy or stopping.
func (s *State) waitReason(a api.AllocListStub) string {
	if s.Deployment == nil || !s.Deployment.Active() || a.DesiredStatus != cluster.DesiredRun || a.ClientStatus.Terminal() {
		return ""
	}
	group := s.Deployment.TaskGroups[a.TaskGroup]
	healthy := a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && *a.DeploymentStatus.Healthy
	switch {
	case a.JobVersion != s.Job.Version && s.Deployment.Status == cluster.DeploymentPaused:
		return "resume"
	case a.JobVersion != s.Job.Version && group.AwaitsPromotion(), healthy && isCanary(a) && group.AwaitsPromotion():
		return "promotion"
	case a.JobVersion != s.Job.Version:
		return "earlier updates"
	case healthy:
		return ""
	case a.ClientStatus == cluster.ClientRunning && len(s.FailingChecks[a.ID]) > 0:
		return "check"
	case a.ClientStatus == cluster.ClientRunning && s.usesManualHealth(a.TaskGroup):
		return "manual health"
	case a.ClientStatus == cluster.ClientRunning:
		return "health"
	case a.ClientStatus == cluster.ClientPending && s.isReadyToStart(a):
		return "earlier updates"
	}
	return s.startupPhase(a)
}

// usesManualHealth reports whether an operator must mark the group's allocations as healthy.
func (s *State) usesManualHealth(group string) bool {
	g := s.Job.Group(group)
	return g != nil && g.HasManualHealth()
}

// manualHealthHint explains how to mark allocations as healthy. It returns "" if none waits for
// that.
func (s *State) manualHealthHint() string {
	if !slices.ContainsFunc(s.Allocs, func(a api.AllocListStub) bool { return s.waitReason(a) == "manual health" }) {
		return ""
	}
	return fmt.Sprintf("Waiting for you to mark the running allocations as healthy: `cluster deployment health %s`", s.Deployment.ID.Short())
}

func isCanary(a api.AllocListStub) bool {
	return a.DeploymentStatus != nil && a.DeploymentStatus.Canary
}

// isReadyToStart reports whether the allocation is fully prepared but has not started, because it
// waits for its predecessor to stop.
func (s *State) isReadyToStart(a api.AllocListStub) bool {
	for _, t := range a.TaskStates {
		if !t.StartedAt.IsZero() || !slices.ContainsFunc(t.Events, func(e cluster.TaskEventView) bool { return cluster.ParseEventType(e.Type) == cluster.EventReady }) {
			return false
		}
	}
	return len(a.TaskStates) > 0
}

// startupPhase returns what a pending allocation is waiting for on its node.
func (s *State) startupPhase(a api.AllocListStub) string {
	for _, name := range slices.Sorted(maps.Keys(a.TaskStates)) {
		if events := a.TaskStates[name].Events; len(events) > 0 && cluster.ParseEventType(events[len(events)-1].Type) == cluster.EventDriver {
			return "image"
		}
	}
	if len(a.TaskStates) == 0 {
		return "node"
	}
	return "start"
}

// needsPromotion reports whether the deployment can only continue with a manual promotion: all
// canaries are healthy, and groups without canaries are done.
func (s *State) needsPromotion() bool {
	d := s.Deployment
	if d.Status != cluster.DeploymentRunning || !d.AwaitsPromotion() {
		return false
	}
	automatic := true
	for name, g := range d.TaskGroups {
		automatic = automatic && (g.AutoPromote || !g.AwaitsPromotion())
		healthy := 0
		for _, a := range rollout.Current(s.Job, s.Allocs) {
			if a.TaskGroup == name && a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && *a.DeploymentStatus.Healthy {
				healthy++
			}
		}
		want := g.DesiredTotal
		if g.AwaitsPromotion() {
			want = g.DesiredCanaries
		}
		if healthy < want {
			return false
		}
	}
	return !automatic // the canaries of all groups are promoted together
}

// promotionHint explains how to promote or abort a deployment whose canaries are healthy.
func (s *State) promotionHint() string {
	d, canaries := s.Deployment, 0
	for _, g := range d.TaskGroups {
		if g.AwaitsPromotion() {
			canaries += g.DesiredCanaries
		}
	}
	are := "canaries are"
	if canaries == 1 {
		are = "canary is"
	}
	return fmt.Sprintf("Deployment %q requires promotion: %d %s healthy alongside the old allocations\n"+
		"`cluster deployment promote %[4]s` rolls out version %d; `cluster deployment fail %[4]s` aborts the deployment", s.FormatID(d.ID), canaries, are, d.ID.Short(), s.Job.Version)
}

// targetAfterScaling returns the target to monitor instead if the deployment was superseded by
// scaling, which changed only counts. Otherwise it returns nil.
func (s *State) targetAfterScaling(ctx context.Context, client *api.Client) *Target {
	if s.Until != UntilPlaced || s.Deployment == nil || s.Deployment.Status != cluster.DeploymentCancelled && !s.carriedOver() {
		return nil
	}
	job, _, err := client.Job(ctx, s.Job.ID, api.Query{Namespace: s.Job.Namespace})
	if err != nil || job.Version <= s.Job.Version || job.CreateIndex != s.Job.CreateIndex {
		return nil
	}
	next, scalings := s.Target, uint64(0)
	next.inherited = !s.scalesOnly()
	for _, e := range s.Evals {
		if e.TriggeredBy != cluster.TriggerJobScaling || e.JobModifyIndex <= s.Job.JobModifyIndex {
			continue
		}
		scalings++
		if e.JobModifyIndex == job.JobModifyIndex {
			next.Job, next.EvalID = job, e.ID
		}
	}
	if next.Job != job || scalings < job.Version-s.Job.Version { // more than the counts changed
		return nil
	}
	return &next
}
