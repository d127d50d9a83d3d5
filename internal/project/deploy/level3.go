// This file decides which jobs get their optional settings of feature level 3; see project.Job.UsesLevel3.

package deploy

import (
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

const level3 = 3

// addLevel3 gives the settings to the jobs that get new containers anyway, if the cluster supports them. A
// deployment without changes thus submits nothing after an upgrade.
func (p *planner) addLevel3(ctx context.Context) error {
	for i, j := range p.selected {
		step := p.plan.Jobs[i]
		submitted := startsContainers(step) || step.IsTemplate && step.Action != project.ActionNone
		if !j.UsesLevel3 || j.oneOff || !submitted {
			continue
		}
		features, err := p.jobFeatures(ctx)
		if err != nil {
			return err
		}
		if features.Level >= level3 {
			p.plan.Record.SetLevel3(j.ID, true)
		}
	}
	return nil
}

// removeUnsupportedLevel3 lets jobs be placed on an older node that has joined since they got the
// settings. That usually updates them in place. A job that has completed keeps them, or it would run again.
func (p *planner) removeUnsupportedLevel3(ctx context.Context) error {
	for _, j := range p.selected {
		old := p.jobs[j.ID]
		if !slices.Contains(p.plan.Record.Level3, j.ID) || !old.Stop && old.Status != "" && mayComplete(j.spec) {
			continue
		}
		features, err := p.jobFeatures(ctx)
		if err != nil {
			return err
		}
		if features.Level > 0 && features.Level < level3 { // 0 if the token may not read it
			p.plan.Record.SetLevel3(j.ID, false)
		}
	}
	return nil
}

func mayComplete(job *cluster.Job) bool {
	return job.IsBatch() || slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.MayComplete() })
	})
}
