package planner

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// A recommendation is recorded once, and again when it changes. None is recorded before an operator
// enables autoscaling.
func TestSizingRecommendsTaskResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.apply(&state.RegisterNode{At: time.Now().UnixNano(), Node: newNode(nodeID, "one")})
		l.apply(&state.NodeStatus{At: time.Now().UnixNano(), ID: nodeID, Status: cluster.NodeStatusReady})
		job := newJob("web", 1, 100)
		task := &job.TaskGroups[0].Tasks[0]
		task.Resources.MemoryMB = 1000
		task.ScalingPolicies = []cluster.TaskScalingPolicy{{Type: "vertical_mem", Policy: map[string]any{
			"check": map[string]any{"most": map[string]any{"strategy": map[string]any{"app-sizing-max": map[string]any{}}}}}}}
		other := *task
		other.Name = "other"
		job.TaskGroups[0].Tasks = append(job.TaskGroups[0].Tasks, other)
		l.register(job)
		for eval := range l.Snapshot().EvalsByJob("default", "web") {
			alloc := l.place("web", *eval)
			l.apply(&state.ReportAllocs{At: time.Now().UnixNano(), Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning}}})
		}
		p, _ := l.planner()
		var mb atomic.Uint64
		mb.Store(200)
		p.config.Measure = func(context.Context, *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
			one := cluster.TaskResourceUsage{ResourceUsage: cluster.ResourceUsage{MemoryStats: cluster.MemoryStats{Usage: mb.Load() << 20}}}
			use.Tasks = map[string]cluster.TaskResourceUsage{"main": one, "other": one}
			return use, nil
		}
		ctx, end := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.runSizing(ctx) }()
		messagesAfter := func(after time.Duration) (all []string) {
			synctest.Sleep(after)
			for _, e := range l.Snapshot().ScalingEvents("default", "web")["app"] {
				all = append(all, e.Message)
			}
			return all
		}
		if got := messagesAfter(time.Hour); len(got) != 0 {
			t.Errorf("disabled: %q, want no messages", got)
		}
		l.autoscaling(cluster.AutoscalingConfig{Enabled: true})
		if got := messagesAfter(2 * time.Hour); len(got) != 1 || !strings.Contains(got[0], "reserves 1000 MB, and it uses 200 at peak") || !strings.Contains(got[0], "memory = 221 is recommended") {
			t.Errorf("after two hours: %q, want one recommendation of 221 MB", got)
		}
		mb.Store(400)
		if got := messagesAfter(2 * time.Hour); len(got) != 1 {
			t.Errorf("within the same day: %q, want still 1 message", got)
		}
		if got := messagesAfter(24 * time.Hour); len(got) != 2 || !strings.Contains(got[0], "memory = 441 is recommended") || !strings.Contains(got[0], "; task \"other\" reserves 1000 MB") {
			t.Errorf("after usage grew: %q, want a second recommendation of 441 MB", got)
		}
		end()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
