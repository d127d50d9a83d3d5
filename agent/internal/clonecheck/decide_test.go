package clonecheck

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestExactlyOneInstanceYields(t *testing.T) {
	original := Instance{At: "10.0.0.1:4647", Started: 100, Nonce: 1}
	for _, c := range []struct {
		name string
		copy Instance
	}{
		{"a copy that started first", Instance{Moved: 50, Started: 50}},
		{"a copy that started later", Instance{Moved: 150, Started: 150}},
		{"a copy on a machine whose clock is years behind", Instance{Moved: 1, Started: 1}},
		{"identical copy, started later", Instance{Started: 101}},
		{"identical copy, started at the same instant", Instance{Started: 100, Nonce: 2}},
	} {
		if !c.copy.yieldsTo(original) || original.yieldsTo(c.copy) {
			t.Errorf("%s: copy yields = %v, original yields = %v; want true, false", c.name, c.copy.yieldsTo(original), original.yieldsTo(c.copy))
		}
	}
	if original.yieldsTo(original) {
		t.Error("a node yields to itself")
	}
}

func TestSearchDuration(t *testing.T) {
	for _, c := range []struct {
		name  string
		state searchState
		want  searchStep
	}{
		{"no response yet", searchState{peers: 3}, stepRetry},
		{"all responded", searchState{peers: 3, roundDone: true}, stepClaim},
		{"no response", searchState{peers: 3, elapsed: searchTimeout}, stepClaim},
		{"another instance responds", searchState{peers: 3, found: "10.0.0.1:4647"}, stepYield},
		{"moved, all responded", searchState{moved: true, peers: 3, roundDone: true, elapsed: searchTimeout}, stepRetry},
		{"moved, original not found", searchState{moved: true, peers: 3, roundDone: true, elapsed: movedSearchTimeout}, stepClaim},
		{"moved, original found late", searchState{moved: true, peers: 3, roundDone: true, elapsed: movedSearchTimeout, found: "10.0.0.1:4647"}, stepYield},
		{"moved, no known peers", searchState{moved: true, roundDone: true}, stepClaim},
		{"concurrent start", searchState{peers: 3, roundDone: true, rival: true, elapsed: searchTimeout}, stepRetry},
		{"concurrent start, other instance not found", searchState{peers: 3, roundDone: true, rival: true, rivalAt: time.Second, elapsed: time.Second + movedSearchTimeout}, stepClaim},
		{"moved, concurrent start", searchState{moved: true, peers: 3, roundDone: true, rival: true, rivalAt: time.Second, elapsed: movedSearchTimeout}, stepRetry},
	} {
		if got := c.state.next(); got != c.want {
			t.Errorf("%s: step %d, want %d", c.name, got, c.want)
		}
	}
}

// The original and its copy start at offsets of up to a few seconds in either order.
func TestCopyYieldsInAnyStartOrder(t *testing.T) {
	const boot = 500 * time.Millisecond // from claiming the ID to responding
	for lead := -4 * time.Second; lead <= 3500*time.Millisecond; lead += 100 * time.Millisecond {
		respondsAt := max(0, lead) + searchTimeout + boot // the original starts lead after the copy
		copied := searchState{moved: true, peers: 2, roundDone: true}
		start := max(0, -lead)
		for copied.next() == stepRetry {
			copied.elapsed += 250 * time.Millisecond
			if start+copied.elapsed >= respondsAt {
				copied.found = "10.0.0.1:4647"
			}
		}
		if copied.next() != stepYield {
			t.Errorf("a copy that starts %v before its original takes the ID", lead)
		}
	}
}

func TestRecentStartsExpire(t *testing.T) {
	var s recentStarts
	now := time.Unix(1000, 0)
	id, other := cluster.ID{1}, cluster.ID{2}
	a, b := Instance{At: "a:1", Nonce: 1}, Instance{At: "b:1", Nonce: 2}
	if others := s.add(id, a, now); len(others) > 0 {
		t.Errorf("first instance: others = %v, want none", others)
	}
	if others := s.add(id, b, now.Add(time.Second)); !slices.Equal(others, []Instance{a}) {
		t.Errorf("second instance: others = %v, want only a", others)
	}
	if others := s.add(other, b, now); len(others) > 0 {
		t.Errorf("different ID: others = %v, want none", others)
	}
	restarted := Instance{At: "a:1", Nonce: 3}
	if others := s.add(id, restarted, now.Add(2*time.Second)); !slices.Equal(others, []Instance{b}) {
		t.Errorf("after a restart: others = %v, want only b", others)
	}
	moved := Instance{At: "c:1", Nonce: 3}
	if others := s.add(id, moved, now.Add(2*time.Second)); !slices.Equal(others, []Instance{b}) {
		t.Errorf("after an address change: others = %v, want only b", others)
	}
	if others := s.add(id, a, now.Add(time.Minute)); len(others) > 0 {
		t.Errorf("after a minute: others = %v, want none", others)
	}
	for i := range 3 * maxInstances {
		s.add(id, Instance{Nonce: uint64(10 + i), At: string(rune('k' + i))}, now.Add(time.Minute))
	}
	if len(s.all[id]) > maxInstances || len(s.all) != 1 {
		t.Errorf("%d instances and %d IDs are tracked, want at most %d and 1", len(s.all[id]), len(s.all), maxInstances)
	}
}
