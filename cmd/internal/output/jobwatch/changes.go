// This file turns the difference between two states into log lines.

package jobwatch

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// changes returns log lines for what is new in s. before is nil for the first state.
func (s *State) changes(before *State) []string {
	var lines []string
	report := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	var old *cluster.Evaluation
	known, oldDeployment := map[cluster.ID]api.AllocListStub{}, (*cluster.Deployment)(nil)
	if before != nil {
		old, oldDeployment = before.Evaluation(), before.Deployment
		for _, a := range before.Allocs {
			known[a.ID] = a
		}
	} else if !s.EvalID.IsZero() {
		report("Monitoring evaluation %q", s.FormatID(s.EvalID))
	}
	e := s.Evaluation()
	if e != nil && old == nil {
		report("Evaluation triggered by job %q", e.JobID)
	}
	lines = append(lines, s.allocChanges(known, before == nil)...)
	lines = append(lines, s.checkChanges(before)...)
	if e != nil {
		was := cluster.EvalPending
		if old != nil {
			was = old.Status
		}
		if was != e.Status {
			report("Evaluation status changed: %q -> %q", was, e.Status)
			report("Evaluation %q finished with status %q", s.FormatID(e.ID), e.Status)
		}
	}
	if s.Until != UntilPlaced {
		return lines
	}
	lines = append(lines, s.deploymentChanges(oldDeployment)...)
	if text := s.manualHealthHint(); text != "" && (before == nil || before.manualHealthHint() == "") {
		lines = append(lines, text)
	}
	if s.WaitForPromotion && s.needsPromotion() && (before == nil || before.Deployment == nil || !before.needsPromotion()) {
		lines = append(lines, strings.Split(s.promotionHint(), "\n")...)
	}
	return lines
}

func (s *State) allocChanges(known map[cluster.ID]api.AllocListStub, first bool) []string {
	var lines []string
	report := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, a := range s.Allocs {
		was, seen := known[a.ID]
		if !seen {
			if first && a.EvalID != s.EvalID {
				continue // it predates the change
			}
			report("Allocation %q created: node %q, group %q", s.FormatID(a.ID), s.FormatID(a.NodeID), a.TaskGroup)
		} else if was.JobVersion != a.JobVersion {
			report("Allocation %q modified: node %q, group %q", s.FormatID(a.ID), s.FormatID(a.NodeID), a.TaskGroup)
		}
		if was.ClientStatus != a.ClientStatus && seen || !seen && a.ClientStatus != cluster.ClientPending {
			report("Allocation %q status changed: %q -> %q%s", s.FormatID(a.ID), was.ClientStatus, a.ClientStatus, parenthesize(a.ClientDescription))
		}
		for _, task := range slices.Sorted(maps.Keys(a.TaskStates)) {
			for _, e := range newEvents(was.TaskStates[task].Events, a.TaskStates[task].Events) {
				report("Allocation %q task %q: %s: %s", s.FormatID(a.ID), task, e.Type, e.DisplayMessage)
			}
		}
	}
	return lines
}

func parenthesize(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}

// newEvents returns the events in now that are not in old, without those of a normal start.
// Everything after the last known event is new regardless of its time, because clocks can go
// backwards. Times decide only if that event has been dropped.
func newEvents(old, now []cluster.TaskEventView) []cluster.TaskEventView {
	if len(old) > 0 {
		last := old[len(old)-1]
		for i, e := range slices.Backward(now) {
			if e.Time == last.Time && e.Type == last.Type {
				now = now[i+1:]
				break
			}
			if i == 0 {
				now = slices.DeleteFunc(slices.Clone(now), func(e cluster.TaskEventView) bool { return e.Time <= last.Time })
			}
		}
	}
	var list []cluster.TaskEventView
	for _, e := range now {
		switch cluster.ParseEventType(e.Type) {
		case cluster.EventReceived, cluster.EventTaskSetup, cluster.EventStarted:
			continue
		}
		list = append(list, e)
	}
	return list
}

func (s *State) deploymentChanges(old *cluster.Deployment) []string {
	d := s.Deployment
	if d == nil {
		return nil
	}
	var lines []string
	if old == nil || old.ID != d.ID {
		lines = append(lines, fmt.Sprintf("Monitoring deployment %q", s.FormatID(d.ID)))
		old = &cluster.Deployment{Status: cluster.DeploymentRunning}
	}
	if d.Active() && d.Status != old.Status {
		lines = append(lines, fmt.Sprintf("Deployment %q status changed: %q -> %q", s.FormatID(d.ID), old.Status, d.Status))
	}
	if d.Status == cluster.DeploymentPaused && d.Status != old.Status {
		lines = append(lines, fmt.Sprintf("To continue, run `cluster deployment resume %s`", d.ID.Short()))
	}
	for _, name := range slices.Sorted(maps.Keys(d.TaskGroups)) {
		g, was := d.TaskGroups[name], old.TaskGroups[name]
		if g.PlacedAllocs != was.PlacedAllocs || g.HealthyAllocs != was.HealthyAllocs || g.UnhealthyAllocs != was.UnhealthyAllocs {
			lines = append(lines, fmt.Sprintf("Deployment %q group %q: %d desired, %d placed, %d healthy, %d unhealthy",
				s.FormatID(d.ID), name, g.DesiredTotal, g.PlacedAllocs, g.HealthyAllocs, g.UnhealthyAllocs))
		}
	}
	return lines
}
