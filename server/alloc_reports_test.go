package server

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestWhichEndsOfAnAllocationAreEvaluated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		jobType string
		count   int
		status  cluster.ClientStatus
		evals   int
	}{
		"a batch job's only allocation succeeds": {cluster.JobTypeBatch, 1, cluster.ClientComplete, 0},
		"it fails":                               {cluster.JobTypeBatch, 1, cluster.ClientFailed, 1},
		"one of two succeeds":                    {cluster.JobTypeBatch, 2, cluster.ClientComplete, 1},
		"a service exits":                        {cluster.JobTypeService, 1, cluster.ClientComplete, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := startServer(t, t.TempDir())
			l.registerNode(nodeID, 1000)
			job := newJob("job", c.count, 200)
			if job.Type = c.jobType; job.IsBatch() {
				job.TaskGroups[0].Update, job.TaskGroups[0].Migrate = nil, nil
			}
			l.register(job)
			sn := l.eventually("the allocations", func(sn *state.Snapshot) bool { return len(activeAllocs(sn, "job")) == c.count && noPendingEvals(sn) })
			updates := []cluster.AllocUpdate{{ID: activeAllocs(sn, "job")[0].ID, ClientStatus: c.status}}
			if got := mergeReports(sn, []allocReport{{node: nodeID, updates: updates}}, [16]byte{1}, time.Unix(1, 0)).Evals; len(got) != c.evals {
				t.Errorf("%d evaluations, want %d", len(got), c.evals)
			}
		})
	}
}

func TestChangedJobsAndReplacementsAreEvaluated(t *testing.T) {
	t.Parallel()
	job := cluster.Job{Type: cluster.JobTypeBatch, CreateIndex: 5, Version: 1, TaskGroups: []cluster.TaskGroup{{Count: 1}}}
	newer, registeredAgain := job, job
	newer.Version++
	registeredAgain.CreateIndex++
	replaces := &cluster.AllocationExtra{PreviousAllocation: cluster.ID{1}}
	for name, c := range map[string]struct {
		current *cluster.Job
		alloc   *cluster.Allocation
		want    bool
	}{
		"the first allocation of the current version": {&job, &cluster.Allocation{Job: &job}, true},
		"the job has a newer version":                 {&newer, &cluster.Allocation{Job: &job}, false},
		"the job was purged":                          {nil, &cluster.Allocation{Job: &job}, false},
		"the job was purged and registered again":     {&registeredAgain, &cluster.Allocation{Job: &job}, false},
		"the allocation is a replacement":             {&job, &cluster.Allocation{Job: &job, Rare: replaces}, false},
	} {
		if got := completesJob(c.current, c.alloc, cluster.AllocUpdate{ClientStatus: cluster.ClientComplete}); got != c.want {
			t.Errorf("%s: completesJob = %t, want %t", name, got, c.want)
		}
	}
}
