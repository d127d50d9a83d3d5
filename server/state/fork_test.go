package state

import (
	"slices"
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

// The lists of a busy job and node have spare capacity, into which the store appends. Services share
// trees. Run this with -race.
func TestForksOfABusyStoreShareNoWrites(t *testing.T) {
	s := newTestStore(t)
	s.mustApply(&RegisterNode{Node: testNode(1)}, &RegisterJob{Job: testJob("web")})
	report := func(sn *Snapshot, status cluster.ClientStatus) *ReportAllocs {
		c := &ReportAllocs{}
		for a := range sn.Allocs() {
			c.Updates = append(c.Updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: status, Passing: 1})
		}
		return c
	}
	for i := range uint32(40) {
		base := s.Snapshot()
		job, forks := base.Job("default", "web"), [2]*Fork{}
		var all sync.WaitGroup
		for k := range forks {
			all.Go(func() {
				f := base.Fork()
				f.Apply(&UpsertEvals{Evals: []cluster.Evaluation{*testEval(900_000+i, job)}})
				f.Apply(&CommitPlan{Seed: id(i), Plan: cluster.Plan{Namespace: "default", JobID: "web", CreateIndex: job.CreateIndex, SnapshotIndex: base.Index(),
					Places: slices.Repeat([]cluster.Placement{{NodeID: testNode(1).ID, TaskGroup: "web"}}, 1+k)}})
				f.Apply(report(f.Snapshot(), cluster.ClientComplete))
				forks[k] = f
			})
		}
		s.place("web", 1)
		s.mustApply(report(s.Snapshot(), cluster.ClientRunning))
		all.Wait()
		checkConsistent(t, base)
		checkConsistent(t, s.Snapshot())
		for k, f := range forks {
			if checkConsistent(t, f.Snapshot()); f.Snapshot().AllocCount() != base.AllocCount()+1+k {
				t.Fatalf("fork %d has %d allocations, and its base %d", k, f.Snapshot().AllocCount(), base.AllocCount())
			}
		}
		if s.Snapshot().Eval(id(900_000+i)) != nil {
			t.Fatal("an evaluation has leaked from a fork into the store")
		}
	}
}
