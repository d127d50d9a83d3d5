package server

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// setQuota limits the default namespace to the given number of allocations.
func (s *testServer) setQuota(instances int) {
	s.t.Helper()
	swap, err := s.Snapshot().PutQuota(&cluster.QuotaSpec{Name: "small", Limits: []cluster.QuotaLimit{{RegionLimit: &cluster.QuotaResources{Instances: &instances}}}})
	if err != nil {
		s.t.Fatal(err)
	}
	for _, command := range []state.Command{&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{swap}},
		&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: cluster.DefaultNamespace, Quota: "small"}}} {
		if _, err := s.Apply(context.Background(), command); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *testServer) quotaUsed() int { return s.Snapshot().ClaimedBy("small").Instances }

// The leader applies the namespace's rules to every job change, regardless of the caller.
func TestConcurrentJobsCannotExceedQuota(t *testing.T) {
	t.Parallel()
	l := startServer(t, t.TempDir())
	l.setQuota(7)
	var passed atomic.Int64
	var group sync.WaitGroup
	for i := range 40 {
		group.Go(func() {
			_, err := l.Apply(context.Background(), &state.RegisterJob{At: time.Now().UnixNano(), Job: newJob(fmt.Sprint("job-", i), 1, 100)})
			if err == nil {
				passed.Add(1)
			} else if cluster.CodeOf(err) != cluster.CodeRejected {
				t.Error(err)
			}
		})
	}
	group.Wait()
	if passed.Load() != 7 || l.quotaUsed() != 7 {
		t.Errorf("%d admitted, %d counted; want 7, 7", passed.Load(), l.quotaUsed())
	}
}

// A launch that exceeds the quota waits until quota is available.
func TestPeriodicLaunchWaitsForQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := startOffline(t, t.TempDir())
		l.setQuota(2)
		l.registerNode(nodeID, 100_000)
		l.startClients(nodeID)
		defer l.startHeartbeats(nodeID)()
		ctx := context.Background()
		if _, err := l.Apply(ctx, &state.RegisterJob{At: time.Now().UnixNano(), Job: everySecondJob(true)}); err != nil {
			t.Fatal(err)
		}
		l.eventually("two launches", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) == 2 })
		l.eventually("a launch that waits", func(*state.Snapshot) bool {
			return strings.Contains(l.log.String(), "launch is blocked until its namespace allows it")
		})
		if all := launchSlots(l.Snapshot()); len(all) != 2 {
			t.Fatalf("launches: %v, want 2", all)
		}
		l.must(l.deregister(fmt.Sprintf("tick/periodic-%d", launchSlots(l.Snapshot())[0])))
		l.eventually("a third launch", func(sn *state.Snapshot) bool { return len(launchSlots(sn)) == 3 })
		if l.quotaUsed() != 2 {
			t.Errorf("%d allocations are counted, want 2", l.quotaUsed())
		}
	})
}
