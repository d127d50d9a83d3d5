// This file reads the workloads and pods that run in a cluster. It needs no permission for variables.

package kubedeploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Workload is a deployed workload.
type Workload struct {
	kube.Ref
	Project string
	Job     *cluster.Job
	Pods    []Pod // for a CronJob, those of the jobs that it has launched
}

// Pod is an allocation of a workload.
type Pod struct {
	deploy.Pod
	Name  string
	Owner kube.Ref
	Alloc api.AllocListStub
	Group *cluster.TaskGroup
}

// ReadWorkloads returns those of a namespace, sorted by their jobs' IDs.
func ReadWorkloads(ctx context.Context, client *api.Client, namespace string) (all []*Workload, _ error) {
	stubs, err := listJobs(ctx, client, namespace)
	if err != nil {
		return nil, err
	}
	q, byID := api.Query{Namespace: namespace}, map[string]*Workload{}
	for _, id := range sortedKeys(stubs) { // a parent precedes its children
		job, _, err := client.Job(ctx, id, q)
		var allocs []api.AllocListStub
		if err == nil {
			allocs, _, err = client.JobAllocations(ctx, id, false, q)
		}
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read job %q: %w", id, err)
		}
		ref, known := kube.ParseRef(job.Meta[cluster.MetaKubeObject])
		if !known {
			continue
		}
		w := byID[job.ParentID]
		if w == nil {
			w = &Workload{Ref: ref, Job: job}
			w.Project, _ = kube.ProjectName(job.Meta[project.MetaProject])
			byID[id], all = w, append(all, w)
		}
		w.Pods = append(w.Pods, podsOf(ref, job, allocs)...)
	}
	return all, nil
}

func podsOf(ref kube.Ref, job *cluster.Job, allocs []api.AllocListStub) (pods []Pod) {
	g := &job.TaskGroups[0]
	for _, a := range rollout.Latest(job, allocs) {
		awaitsReplacement := a.ClientStatus == cluster.ClientLost && !job.Stop && !job.IsSystem()
		if job.IsBatch() || !a.ClientStatus.Terminal() || a.DesiredStatus == cluster.DesiredRun || awaitsReplacement {
			pods = append(pods, Pod{deploy.NewPod(g, a), kube.PodName(ref, rollout.Number(a)-1, a.ID), ref, a, g})
		}
	}
	return pods
}

// Desired returns the number of pods that the workload should have.
func (w *Workload) Desired() int {
	if w.Job.IsSystem() {
		return len(w.Pods)
	}
	return w.Job.TaskGroups[0].Count
}

// Count returns the number of the pods that match.
func (w *Workload) Count(matches func(Pod) bool) int {
	return lists.Count(w.Pods, matches)
}

// Updated returns the number of ready pods that have the job's version.
func (w *Workload) Updated() int {
	return w.Count(func(p Pod) bool { return p.IsReady() && p.Alloc.JobVersion == w.Job.Version })
}

// AwaitReady follows a workload until all its pods are updated and ready. It calls waiting whenever that
// number has changed and is too low.
func (w *Workload) AwaitReady(ctx context.Context, client *api.Client, waiting func()) error {
	q := api.Query{Namespace: w.Job.Namespace}
	wake, stop := rollout.Watch(ctx, rollout.Allocs.Query(client, w.Job.Key()))
	defer stop()
	for reported := -1; ; {
		job, _, err := client.Job(ctx, w.Job.ID, q)
		if err != nil {
			return err
		}
		allocs, _, err := client.JobAllocations(ctx, job.ID, false, q)
		if err != nil {
			return err
		}
		w.Job, w.Pods = job, slices.DeleteFunc(podsOf(w.Ref, job, allocs), func(p Pod) bool { return p.Status == deploy.PodTerminating })
		switch updated := w.Updated(); {
		case job.Stop:
			return cluster.Errorf(cluster.CodeRejected, "%s was stopped", w.Ref)
		case updated >= w.Desired():
			return nil
		case updated != reported:
			reported = updated
			waiting()
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
