package work

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Jobs share a multi-writer volume, but a replacement still waits until its predecessor has stopped.
func TestReplacementWaitsOnMultiWriterVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["old"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		dir := t.TempDir()
		n := w.start(0, func(c *Config) { c.Volumes = []cluster.HostVolume{{Name: "data", Path: dir}} })
		defer n.stop()
		place := func(number byte, job, task string) (*cluster.Allocation, string) {
			a := testAlloc(number, "service", func(j *cluster.Job) {
				dataJob(j)
				j.ID, j.TaskGroups[0].Volumes["v"].AccessMode = job, "single-node-multi-writer"
			}, task)
			a.Index = 0
			return w.putAlloc(a, func(a *cluster.Allocation) { a.CreateIndex = uint64(number) }), taskID(a.ID, task, 1)
		}
		expect := func(after time.Duration, want ...string) {
			t.Helper()
			sleep(after)
			if got := w.running(); !slices.Equal(got, want) {
				t.Fatalf("running %v, want %v", got, want)
			}
		}
		old, oldTask := place(1, "db", "old")
		_, otherTask := place(2, "backup", "other")
		expect(time.Second, oldTask, otherTask)
		w.putAlloc(old, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		_, newTask := place(3, "db", "new")
		expect(3*time.Second, oldTask, otherTask)
		expect(time.Minute, otherTask, newTask)
	})
}
