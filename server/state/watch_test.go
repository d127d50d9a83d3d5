package state

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
)

// startWait starts waiting for the next change of the keys. The returned function reports whether
// the wait has returned.
func (s *testStore) startWait(ctx context.Context, keys ...Key) func() bool {
	var index uint64
	for _, key := range keys {
		index = max(index, s.Snapshot().KeyIndex(key))
	}
	done := make(chan struct{})
	go func() {
		if _, err := s.Wait(ctx, index, keys...); err == nil {
			close(done)
		}
	}()
	synctest.Wait()
	return func() bool {
		synctest.Wait()
		select {
		case <-done:
			return true
		default:
			return false
		}
	}
}

// wakeCases lists, for each key, which changes wake its waiters.
var wakeCases = []struct {
	name   string
	key    func(ids []cluster.ID) Key
	change func(s *testStore, ids []cluster.ID)
	wakes  bool
}{
	{"node's allocations, placed", func([]cluster.ID) Key { return NodeAllocsKey(id(1)) }, func(s *testStore, _ []cluster.ID) { s.place("web", 1) }, true},
	{"node's allocations, other node", func([]cluster.ID) Key { return NodeAllocsKey(id(1)) }, func(s *testStore, _ []cluster.ID) { s.place("web", 2) }, false},
	{"node's allocations, own report", func([]cluster.ID) Key { return NodeAllocsKey(id(1)) },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientFailed, Passing: 1})
		}, false},
	{"node's allocations, stop", func([]cluster.ID) Key { return NodeAllocsKey(id(1)) },
		func(s *testStore, ids []cluster.ID) {
			s.mustApply(&StopAllocs{Stops: []cluster.Stop{{ID: ids[0]}}})
		}, true},
	{"node's allocations, node's status", func([]cluster.ID) Key { return NodeAllocsKey(id(1)) },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&NodeStatus{ID: id(1), Status: cluster.NodeStatusDown})
		}, false},
	{"unknown node's allocations, registered", func([]cluster.ID) Key { return NodeAllocsKey(id(3)) },
		func(s *testStore, _ []cluster.ID) { s.mustApply(&RegisterNode{Node: testNode(3)}) }, true},
	{"capacity, an allocation runs", func([]cluster.ID) Key { return TableKey(Room) },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning})
		}, false},
	{"capacity, an allocation is stopping", func([]cluster.ID) Key { return TableKey(Room) },
		func(s *testStore, ids []cluster.ID) { s.mustApply(&StopAllocs{Stops: []cluster.Stop{{ID: ids[0]}}}) }, false},
	{"capacity, an allocation has stopped", func([]cluster.ID) Key { return TableKey(Room) },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientComplete})
		}, true},
	{"capacity, an allocation is lost", func([]cluster.ID) Key { return TableKey(Room) },
		func(s *testStore, ids []cluster.ID) {
			s.mustApply(&StopAllocs{Stops: []cluster.Stop{{ID: ids[0], Lost: true}}})
		}, true},
	{"capacity, an allocation is placed", func([]cluster.ID) Key { return TableKey(Room) }, func(s *testStore, _ []cluster.ID) { s.place("web", 1) }, false},
	{"node", func([]cluster.ID) Key { return NodeKey(id(1)) },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&NodeStatus{ID: id(1), Status: cluster.NodeStatusDown})
		}, true},
	{"node, its allocations", func([]cluster.ID) Key { return NodeKey(id(1)) }, func(s *testStore, _ []cluster.ID) { s.place("web", 1) }, false},
	{"allocation", func(ids []cluster.ID) Key { return AllocKey(ids[0]) },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning})
		}, true},
	{"allocation, another", func(ids []cluster.ID) Key { return AllocKey(ids[0]) },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientRunning})
		}, false},
	{"job", func([]cluster.ID) Key { return JobKey("default", "web") },
		func(s *testStore, _ []cluster.ID) { s.mustApply(&DeregisterJob{Namespace: "default", ID: "web"}) }, true},
	{"job, purged", func([]cluster.ID) Key { return JobKey("default", "web") },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&DeregisterJob{Namespace: "default", ID: "web", Purge: true})
		}, true},
	{"job, its status", func([]cluster.ID) Key { return JobKey("default", "web") }, func(s *testStore, ids []cluster.ID) {
		s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientFailed}, cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientFailed})
	}, true},
	{"job, its evaluations", func([]cluster.ID) Key { return JobKey("default", "web") },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&UpsertEvals{Evals: []cluster.Evaluation{*testEval(900, testJob("web"))}})
		}, false},
	{"unknown job", func([]cluster.ID) Key { return JobKey("default", "api") },
		func(s *testStore, _ []cluster.ID) { s.register(testJob("api")) }, true},
	{"job's evaluations", func([]cluster.ID) Key { return JobEvalsKey("default", "web") },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&UpsertEvals{Evals: []cluster.Evaluation{*testEval(900, testJob("web"))}})
		}, true},
	{"unknown job's evaluations", func([]cluster.ID) Key { return JobEvalsKey("default", "api") },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&UpsertEvals{Evals: []cluster.Evaluation{*testEval(900, testJob("api"))}})
		}, true},
	{"evaluation", func([]cluster.ID) Key { return EvalKey(id(900)) },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&UpsertEvals{Evals: []cluster.Evaluation{*testEval(900, testJob("web"))}})
		}, true},
	{"job's allocations", func([]cluster.ID) Key { return JobAllocsKey("default", "web") },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning})
		}, true},
	{"job's deployments", func([]cluster.ID) Key { return JobDeploymentsKey("default", "web") }, func(s *testStore, _ []cluster.ID) {
		s.mustApply(&UpsertDeployments{Deployments: []cluster.Deployment{{ID: id(50), Namespace: "default", JobID: "web"}}})
	}, true},
	{"deployment", func([]cluster.ID) Key { return DeploymentKey(id(50)) }, func(s *testStore, _ []cluster.ID) {
		s.mustApply(&UpsertDeployments{Deployments: []cluster.Deployment{{ID: id(50), Namespace: "default", JobID: "web"}}})
	}, true},
	{"service", func([]cluster.ID) Key { return ServiceKey("default", "site") },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, Passing: 1})
		}, true},
	{"service, nothing passes", func([]cluster.ID) Key { return ServiceKey("default", "site") },
		func(s *testStore, ids []cluster.ID) {
			s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning})
		}, false},
	{"namespace", func([]cluster.ID) Key { return NamespaceKey("prod") },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&UpsertNamespace{Namespace: &cluster.Namespace{Name: "prod"}})
		}, true},
	{"meta", func([]cluster.ID) Key { return MetaKey("config") },
		func(s *testStore, _ []cluster.ID) { s.mustApply(&SetMeta{Key: "config", Value: []byte{1}}) }, true},
	{"meta prefix", func([]cluster.ID) Key { return MetasKey("a/b/") },
		func(s *testStore, _ []cluster.ID) { s.mustApply(&SetMeta{Key: "a/b/c/d", Value: []byte{1}}) }, true},
	{"meta prefix, another prefix", func([]cluster.ID) Key { return MetasKey("a/b/") },
		func(s *testStore, _ []cluster.ID) { s.mustApply(&SetMeta{Key: "a/bc/d", Value: []byte{1}}) }, false},
	{"meta prefix, key deleted", func([]cluster.ID) Key { return MetasKey("a/b/") },
		func(s *testStore, _ []cluster.ID) {
			s.mustApply(&SetMeta{Key: "a/b/c", Value: []byte{1}})
			s.mustApply(&SetMeta{Key: "a/b/c"})
		}, true},
	{"table", func([]cluster.ID) Key { return TableKey(Nodes) },
		func(s *testStore, _ []cluster.ID) { s.mustApply(&RegisterNode{Node: testNode(9)}) }, true},
	{"other table", func([]cluster.ID) Key { return TableKey(Nodes) }, func(s *testStore, _ []cluster.ID) { s.register(testJob("api")) }, false},
}

func TestWaitersWakeOnlyForTheirKey(t *testing.T) {
	for _, c := range wakeCases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				s, ids := storeWithAllocs(t)
				woken := s.startWait(ctx, c.key(ids))
				c.change(s, ids)
				if woken() != c.wakes {
					t.Fatalf("woken: %v, want %v", !c.wakes, c.wakes)
				}
			})
		})
	}
}

func TestWaitReturnsImmediatelyForPastChange(t *testing.T) {
	s, _ := storeWithAllocs(t)
	if sn, err := s.Wait(t.Context(), s.index-1, TableKey(Allocs), TableKey(Meta)); err != nil || sn.Index() != s.index {
		t.Fatal(sn.Index(), err)
	}
}

func TestWaitReturnsOnContextCancel(t *testing.T) {
	s, _ := storeWithAllocs(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("enough")
	cancel(why)
	if sn, err := s.Wait(ctx, s.index, TableKey(Allocs)); !errors.Is(err, why) || sn.Index() != s.index {
		t.Fatal(sn, err)
	}
	if s.waiterCount() != 0 || len(s.watches.waiters) != 0 {
		t.Fatal("the waiter is still registered")
	}
}

func TestRestoreWakesAllWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ids := storeWithAllocs(t)
		saved := save(t, s.Store)
		first := s.startWait(t.Context(), AllocKey(ids[0]), MetaKey("none"))
		second := s.startWait(t.Context(), TableKey(Meta))
		if err := s.Restore(saved); err != nil {
			t.Fatal(err)
		}
		if !first() || !second() {
			t.Fatal("a waiter was not woken")
		}
	})
}
