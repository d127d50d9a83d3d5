package nomadapi

import (
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// prepareRivals enables preemption for service jobs and runs one with a static port. It returns
// its allocation, and a job with a higher priority that needs the same port.
func prepareRivals(t *testing.T, client *api.Client) (victim *api.Allocation, high *api.Job) {
	t.Helper()
	configure := func(preemption api.PreemptionConfig) {
		if _, _, err := client.Operator().SchedulerSetConfiguration(&api.SchedulerConfiguration{SchedulerAlgorithm: api.SchedulerAlgorithmBinpack, PreemptionConfig: preemption}, nil); err != nil {
			t.Fatal(err)
		}
	}
	configure(api.PreemptionConfig{SystemSchedulerEnabled: true, ServiceSchedulerEnabled: true})
	t.Cleanup(func() { configure(api.PreemptionConfig{}) })
	rival := func(suffix string, priority int) *api.Job {
		job := quietJob(t, "service")
		job.ID, job.Priority = new(*job.ID+suffix), &priority
		job.TaskGroups[0].Networks = []*api.NetworkResource{{ReservedPorts: []api.Port{{Label: "unbound", Value: 19035}}}}
		return job
	}
	low := rival("-low", 20)
	submitJob(t, client, low)
	return waitRunning(t, client, *low.ID), rival("-high", 80)
}

func TestPreemption(t *testing.T) {
	client := connect(t)
	victim, high := prepareRivals(t, client)
	plan, _, err := client.Jobs().Plan(high, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	if listed := plan.Annotations.PreemptedAllocs; len(listed) != 1 || listed[0].ID != victim.ID || plan.Annotations.DesiredTGUpdates["app"].Preemptions != 1 {
		t.Errorf("plan: %+v, want the victim as the only preemption", plan.Annotations)
	}
	submitJob(t, client, high)
	by := waitRunning(t, client, *high.ID)
	evicted, _, err := client.Allocations().Info(victim.ID, nil)
	if err != nil {
		t.Fatal(err)
	}
	if evicted.DesiredStatus != api.AllocDesiredStatusEvict || evicted.PreemptedByAllocation != by.ID || !slices.Equal(by.PreemptedAllocations, []string{victim.ID}) {
		t.Errorf("got %s by %q, which preempted %v; want an eviction that both allocations record", evicted.DesiredStatus, evicted.PreemptedByAllocation, by.PreemptedAllocations)
	}
}

func TestCLIListsPreemptions(t *testing.T) {
	victim, high := prepareRivals(t, connect(t))
	wantText(t, nomadFails(t, "job", "plan", "-json", writeJobFile(t, high)), "Preemptions", victim.ID)
	wantText(t, nomad(t, "operator", "scheduler", "set-config", "-preempt-batch-scheduler=true"), "updated")
}
