package work

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestOrderedReplacementWaitsForTheOtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		sleep(time.Second) // a starting node receives all existing allocations
		ordered := func(j *cluster.Job) { j.TaskGroups[0].Ordered = true }
		previous := testAlloc(1, cluster.JobTypeService, ordered, "db")
		previous.NodeID, previous.DesiredStatus = cluster.ID{8}, cluster.DesiredStop
		setStatus := func(status cluster.ClientStatus) {
			w.mu.Lock()
			defer w.mu.Unlock()
			next := *previous
			next.ClientStatus = status
			w.allocs[previous.ID] = &next
		}
		setStatus(cluster.ClientRunning)
		next := w.putAlloc(testAlloc(2, cluster.JobTypeService, ordered, "db").WithDetails(func(r *cluster.AllocationExtra) { r.PreviousAllocation = previous.ID }), nil)
		sleep(time.Minute)
		if len(w.started()) != 0 {
			t.Fatal("it started while the previous allocation was running")
		}
		setStatus(cluster.ClientComplete)
		w.putAlloc(testAlloc(7, cluster.JobTypeBatch, nil, "other"), nil) // ends the blocking query
		sleep(time.Minute)
		if got := w.alloc(next.ID); got.ClientStatus != cluster.ClientRunning {
			t.Errorf("status = %v: %s", got.ClientStatus, eventMessages(taskState(t, got, "db").Events))
		}
	})
}
