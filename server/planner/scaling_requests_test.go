package planner

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Several ingress nodes count the group's requests. One restarts its counters, one becomes
// unreachable, and one has left permanently.
func TestGroupScalesWithIngressRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		job := scaledJob("1m")
		job.TaskGroups[0].Scaling.Min = new(int64(0))
		job.TaskGroups[0].Scaling.Policy["check"] = map[string]any{"people": map[string]any{"source": "ingress", "query": "requests", "strategy": map[string]any{"per-instance": map[string]any{"target": 10.0}}}}
		l.register(job)
		l.autoscaling(cluster.AutoscalingConfig{Enabled: true})
		p, _ := l.planner()
		one, two, gone := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
		start := time.Now()
		var later, rate, open atomic.Int64 // when the first ingress restarted, the request rate at each, and the open requests
		var away atomic.Bool
		rate.Store(10)
		p.config.Members = func() map[cluster.ID]cluster.Member {
			ingress := cluster.Record{Ingress: netip.MustParseAddr("127.0.0.1")}
			return map[cluster.ID]cluster.Member{one: {Record: ingress, State: cluster.MemberAlive}, two: {Record: ingress, State: cluster.MemberAlive},
				gone: {Record: ingress, State: cluster.MemberDead}, {4}: {State: cluster.MemberAlive}}
		}
		p.config.Count = func(_ context.Context, id cluster.ID) (c cluster.IngressCount, err error) {
			if c.Age = time.Since(start); id == one {
				c.Age -= time.Duration(later.Load())
			}
			if id != one && id != two || id == two && away.Load() {
				return c, errors.New("no path to node")
			}
			c.Groups = []cluster.GroupCount{{Namespace: "default", Job: "other", Group: "app", Total: 1e9, Open: 1e9},
				{Namespace: "default", Job: "web", Group: "app", Total: uint64(c.Age.Seconds() * float64(rate.Load())), Open: open.Load()}}
			return c, nil
		}
		ctx, end := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.runAutoscaler(ctx) }()
		count := func(after time.Duration) int {
			synctest.Sleep(after)
			return l.Snapshot().Job("default", "web").TaskGroups[0].Count
		}
		if n := count(15 * time.Second); n != 2 {
			t.Errorf("count at 20 requests a second = %d, want 2", n)
		}
		later.Store(int64(16 * time.Second))
		if n := count(10 * time.Minute); n != 2 {
			t.Errorf("count after an ingress restart = %d, want 2", n)
		}
		away.Store(true)
		rate.Store(0)
		if n := count(10 * time.Minute); n != 2 {
			t.Errorf("count with an unreachable ingress = %d, want 2", n)
		}
		if event := l.Snapshot().ScalingEvents("default", "web")["app"][0]; !event.Error || !strings.Contains(event.Message, "query ingress "+two.Short()+": no path to node") {
			t.Errorf("the message is %q, want an error about the unreachable ingress", event.Message)
		}
		away.Store(false)
		open.Store(1)
		if n := count(10 * time.Minute); n != 1 {
			t.Errorf("count with an open request = %d, want 1", n)
		}
		open.Store(0)
		if n := count(2 * time.Minute); n != 0 {
			t.Errorf("without requests: %d allocations, want 0", n)
		}
		end()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
