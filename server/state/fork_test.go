package state

import (
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// applyToFork applies a private copy of the entry's command.
func applyToFork(f *Fork, entry []byte) {
	commands, err := decodeEntry(entry, new(codec.Interner))
	if err != nil {
		panic(err)
	}
	f.Apply(commands[0])
}

// A store and several forks of it get different commands at the same time. Each must end as a store
// does that had only its own log.
func TestForksAndTheirStoreAreIndependent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := &commandGenerator{t: t, now: 1_700_000_000e9}
		extend := func(s *Store, label string) (log [][]byte) {
			for range rapid.IntRange(1, 30).Draw(t, label) {
				g.sn = s.Snapshot()
				entry, err := Encode(g.command())
				if err != nil {
					t.Fatal(err)
				}
				s.Apply(g.sn.Index()+1, entry)
				log = append(log, entry)
			}
			return log
		}
		live := New()
		extend(live, "common")
		base, before := live.Snapshot(), plainDump(t, live)
		var want [3]*Store
		var logs [3][][]byte
		for i := range want {
			want[i] = saveAndRestore(t, live)
			logs[i] = extend(want[i], "own")
		}
		var got [3]*Snapshot
		var all sync.WaitGroup
		all.Go(func() {
			for _, entry := range logs[0] {
				live.Apply(live.Snapshot().Index()+1, entry)
			}
			got[0] = live.Snapshot()
		})
		for i := 1; i < len(got); i++ {
			all.Go(func() {
				f := base.Fork()
				for k, entry := range logs[i] {
					if k == len(logs[i])/2 {
						f = f.Snapshot().Fork()
					}
					applyToFork(f, entry)
				}
				got[i] = f.Snapshot()
			})
		}
		all.Wait()
		for i := range got {
			if got, want := dump(t, got[i]), plainDump(t, want[i]); got != want {
				t.Fatalf("copy %d:\n%s\nwant\n%s", i, got, want)
			}
			checkInvariants(t, got[i])
		}
		if after := dump(t, base); after != before {
			t.Fatalf("the forked snapshot has changed:\n%s\nwant\n%s", after, before)
		}
	})
}

// The lists of a busy job and node have spare capacity, into which the store appends, and services share
// trees. Every other round forks while the store changes, for the race detector.
func TestForksOfABusyStoreShareNoWrites(t *testing.T) {
	live, control := newTestStore(t), newTestStore(t)
	for _, s := range []*testStore{live, control} {
		s.mustApply(&RegisterNode{Node: testNode(3)}, &RegisterNode{Node: testNode(1)}, &RegisterNode{Node: testNode(2)},
			&RegisterJob{Job: testJob("web")}, &RegisterJob{Job: testJob("api")})
		s.mustApply(&DeleteNode{ID: id(3)}) // leaves a gap in the nodes' numbers
	}
	report := func(sn *Snapshot, status cluster.ClientStatus) *ReportAllocs {
		c := &ReportAllocs{}
		for a := range sn.Allocs() {
			c.Updates = append(c.Updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: status, Passing: 1})
		}
		return c
	}
	diverge := func(base *Snapshot) *Snapshot {
		f := base.Fork()
		for i, name := range []string{"api", "web"} { // so that job web and node 1 get another slot than in the store
			job := base.Job("default", name)
			f.Apply(&CommitPlan{Seed: id(uint32(i)), Plan: cluster.Plan{Namespace: "default", JobID: name, CreateIndex: job.CreateIndex, SnapshotIndex: base.Index(),
				Places: []cluster.Placement{{NodeID: id(uint32(2 - i)), TaskGroup: "web"}}, Evals: []cluster.Evaluation{*testEval(900_000+uint32(i), job)}}})
		}
		f.Apply(report(f.Snapshot(), cluster.ClientComplete))
		f.Apply(&RegisterNode{Node: testNode(4)})
		return f.Snapshot()
	}
	for i := range 20 {
		base, forked := live.Snapshot(), (*Snapshot)(nil)
		var forking sync.WaitGroup
		if i%2 == 0 {
			forking.Go(func() { forked = diverge(base) })
		}
		for _, s := range []*testStore{live, control} {
			s.place("web", 1)
			s.mustApply(report(s.Snapshot(), cluster.ClientRunning))
		}
		if forking.Wait(); forked == nil {
			forked = diverge(base)
		}
		checkConsistent(t, base)
		checkConsistent(t, forked)
		if forked.AllocCount() != base.AllocCount()+2 || forked.Node(id(2)).ID != id(2) {
			t.Fatalf("the fork has %d allocations and its base %d; its node 2 is %s", forked.AllocCount(), base.AllocCount(), forked.Node(id(2)).ID)
		}
		if got, want := dump(t, live.Snapshot()), dump(t, control.Snapshot()); got != want {
			t.Fatalf("a fork has changed its store:\n%s\nwant\n%s", got, want)
		}
	}
}
