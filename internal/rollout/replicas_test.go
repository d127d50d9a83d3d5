package rollout

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestLatestHidesReplacedAndSurplusAllocations(t *testing.T) {
	job := &cluster.Job{Version: 2, TaskGroups: []cluster.TaskGroup{{Count: 2}}}
	var allocs []api.AllocListStub
	add := func(index int, version uint64, status cluster.ClientStatus) {
		allocs = append(allocs, api.AllocListStub{AllocFields: api.AllocFields{ID: cluster.ID{byte(len(allocs) + 1)}, CreateIndex: uint64(len(allocs) + 1),
			Name: fmt.Sprintf("j.g[%d]", index), JobVersion: version, DesiredStatus: cluster.DesiredRun, ClientStatus: status}})
	}
	add(0, 1, cluster.ClientComplete)
	add(1, 1, cluster.ClientRunning)
	add(2, 1, cluster.ClientComplete)
	add(0, 2, cluster.ClientFailed)
	add(1, 2, cluster.ClientFailed) // beside the old one, which keeps running
	indexes := func(list []api.AllocListStub) (all []uint64) {
		for _, a := range list {
			all = append(all, a.CreateIndex)
		}
		return all
	}
	if got := fmt.Sprint(indexes(Latest(job, allocs)), indexes(Current(job, allocs))); got != "[4 2] [4 5]" {
		t.Error(got)
	}
}

func TestReplacedAllocationCountsOnlyWhileItKeepsRunning(t *testing.T) {
	job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Count: 2}}}
	for status, want := range map[cluster.ClientStatus]Tally{
		cluster.ClientRunning: {Desired: 2, Running: 1, Ready: 1},
		cluster.ClientUnknown: {Desired: 2, Failed: 1},
	} {
		var old, next api.AllocListStub
		next.ID, next.CreateIndex, next.ClientStatus = cluster.ID{2}, 2, cluster.ClientFailed
		old.ClientStatus, old.NextAllocation = status, next.ID
		if got := Count(job, &job.TaskGroups[0], []api.AllocListStub{old, next}); got != want {
			t.Errorf("%s: tally = %+v, want %+v", status, got, want)
		}
	}
}

func TestReplicaWithTwoAllocationsCountsOnce(t *testing.T) {
	job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Count: 2}}}
	var a api.AllocListStub
	a.ClientStatus = cluster.ClientRunning
	if got := Count(job, &job.TaskGroups[0], []api.AllocListStub{a, a}); got.Running != 1 {
		t.Errorf("tally = %+v, want one running replica", got)
	}
}
