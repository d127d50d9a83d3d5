package work

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The deadline counts from the job's submission, even if the servers' clock is a day ahead.
func TestDeadlineFailsTheAllocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		submitted := time.Now().Add(24 * time.Hour)
		a := testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
			j.SubmitTime, j.TaskGroups[0].Deadline = submitted.UnixNano(), time.Hour
		}, "long")
		a.CreateTime = submitted.Add(20 * time.Minute).UnixNano()
		a = w.putAlloc(a, nil)
		sleep(30 * time.Minute)
		n.stop()
		n = w.start(0)
		defer n.stop()
		sleep(9 * time.Minute)
		if len(w.running()) != 1 {
			t.Fatalf("the task stopped too early: %s", eventTypes(taskState(t, w.alloc(a.ID), "long")))
		}
		sleep(2 * time.Minute)
		got := w.alloc(a.ID)
		if len(w.known()) != 0 || got.ClientStatus != cluster.ClientFailed || got.Details().ClientDescription != "The group exceeded its deadline of 1h0m0s" {
			t.Errorf("got %v, %q, %s", got.ClientStatus, got.Details().ClientDescription, eventTypes(taskState(t, got, "long")))
		}
	})
}
