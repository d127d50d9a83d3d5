package monitor

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// WaitReason says in a word or two what keeps an instance from having its place in the rollout, "" if nothing does: it is healthy, or on its way out.
func (s *State) WaitReason(a api.AllocListStub) string {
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

// usesManualHealth reports whether people say which instances of the group are healthy.
func (s *State) usesManualHealth(group string) bool {
	g := s.Job.Group(group)
	return g != nil && g.JudgedByHand()
}

// ManualHealthHint says how to say it, "" if nothing waits for that.
func (s *State) ManualHealthHint() string {
	if !slices.ContainsFunc(s.allocs, func(a api.AllocListStub) bool { return s.WaitReason(a) == "manual health" }) {
		return ""
	}
	return fmt.Sprintf("Waiting for you to mark the running allocations as healthy: `cluster deployment health %s`", s.Deployment.ID.Short())
}

func isCanary(a api.AllocListStub) bool {
	return a.DeploymentStatus != nil && a.DeploymentStatus.Canary
}

// isReadyToStart reports whether the allocation has all that it needs to start, and has started nothing: an older one has its place.
func (s *State) isReadyToStart(a api.AllocListStub) bool {
	for _, t := range a.TaskStates {
		if !t.StartedAt.IsZero() || !slices.ContainsFunc(t.Events, func(e cluster.TaskEventView) bool { return cluster.ParseEventType(e.Type) == cluster.EventReady }) {
			return false
		}
	}
	return len(a.TaskStates) > 0
}

// startupPhase is what a pending allocation's node does for it.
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

// NeedsPromotion reports whether the rollout has come as far as it comes before somebody promotes it: the canaries of each group that needs it are healthy, and
// the others are done.
func (s *State) NeedsPromotion() bool {
	d := s.Deployment
	if d.Status != cluster.DeploymentRunning || !d.AwaitsPromotion() {
		return false
	}
	automatic := true
	for name, g := range d.TaskGroups {
		automatic = automatic && (g.AutoPromote || !g.AwaitsPromotion())
		healthy := 0
		for _, a := range s.currentAllocs() {
			if a.TaskGroup == name && a.DesiredStatus == cluster.DesiredRun && a.DeploymentStatus != nil && a.DeploymentStatus.Healthy != nil && *a.DeploymentStatus.Healthy {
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

// PromotionHint says what to do with a rollout whose canaries wait for somebody's word.
func (s *State) PromotionHint() string {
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

// TargetAfterScaling is what to follow instead of a version whose deployment was overtaken by a scaling, which changed counts alone; nil if that is not so.
func (s *State) TargetAfterScaling(ctx context.Context, client *api.Client) *Target {
	if s.Until != UntilPlaced || s.Deployment == nil || s.Deployment.Status != cluster.DeploymentCancelled && !s.CarriedOver() {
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
	if next.Job != job || scalings < job.Version-s.Job.Version { // somebody changed more than that
		return nil
	}
	return &next
}
