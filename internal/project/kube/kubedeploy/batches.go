// This file decides which jobs a change of objects deploys, and in which order.

package kubedeploy

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

// Stage orders the batches of all namespaces.
type Stage uint8

// The stages.
const (
	PreHooks Stage = iota
	Workloads
	PostHooks
)

// Batch is one run of the engine: a hook, or the other selected jobs of a project in one wave.
type Batch struct {
	Stage   Stage
	Wave    int // see kube.Object.Wave; 0 for a hook, which runs alone
	Project string
	Objects []*kube.Object // its workloads
	Plan    *project.Plan  // nil if the namespace is missing

	submitted bool // a restart is not repeated when the batch is planned again
}

func (b *Batch) jobIDs() (ids []string) {
	for _, o := range b.Objects {
		ids = append(ids, o.JobID)
	}
	return ids
}

// noteAffected sets State.Affects of the objects that change, and returns the IDs of all jobs that still
// have to follow a change. before and after are kube.Result.Users.
func noteAffected(changes []kube.Change, before, after map[kube.Ref][]string) (ids []string) {
	for _, c := range changes {
		o := c.Object()
		if o.Kind.IsWorkload() {
			continue
		}
		affected := slices.Clone(o.Affects)
		if c.Action != kube.Unchanged {
			affected = slices.Concat(affected, before[o.Ref], after[o.Ref])
		}
		slices.Sort(affected)
		if ids = append(ids, affected...); c.New != nil {
			c.New.Affects = slices.Compact(affected)
		}
	}
	return ids
}

// chooseBatches selects the applied workloads, and the running ones among the affected. A Job runs again only
// if it has changed or failed.
func chooseBatches(objects []*kube.Object, affected []string, jobs map[string]api.JobListStub, failed map[string]bool) (batches []*Batch) {
	addHooks := func(stage Stage) {
		for _, o := range kube.DueHooks(objects, stage == PreHooks) {
			batches = append(batches, &Batch{Stage: stage, Project: o.Project, Objects: []*kube.Object{o}})
		}
	}
	addHooks(PreHooks)
	var workloads []*Batch
	for _, o := range objects {
		job, deployed := jobs[o.JobID]
		canFollow := !o.RunsOnce() || o.Kind == kube.Pod && job.Status == cluster.JobStatusRunning
		follows := deployed && !job.Stop && canFollow && slices.Contains(affected, o.JobID)
		if o.Kind.IsWorkload() && !o.IsHook() && (o.Applied && (!o.Started || failed[o.JobID]) || follows) {
			i := slices.IndexFunc(workloads, func(b *Batch) bool { return b.Project == o.Project && b.Wave == o.Wave() })
			if i < 0 {
				i, workloads = len(workloads), append(workloads, &Batch{Stage: Workloads, Wave: o.Wave(), Project: o.Project})
			}
			workloads[i].Objects = append(workloads[i].Objects, o)
		}
	}
	lists.Sort(workloads, func(a, b *Batch) int { return cmp.Or(cmp.Compare(a.Wave, b.Wave), cmp.Compare(a.Project, b.Project)) })
	batches = append(batches, workloads...)
	addHooks(PostHooks)
	return batches
}

// relevantProblems drops those of the jobs that no batch has.
func relevantProblems(problems []kube.Problem, batches []*Batch) []kube.Problem {
	selected := map[string]bool{"": true}
	for _, b := range batches {
		for _, o := range b.Objects {
			selected[o.JobID] = true
		}
	}
	return slices.DeleteFunc(problems, func(p kube.Problem) bool { return !selected[p.JobID] })
}
