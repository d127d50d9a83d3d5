package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/cluster/cluster/cluster"
)

// formatEvents renders events as readable text.
func formatEvents(batches []*EventBatch) string {
	var b strings.Builder
	for _, n := range batches {
		if n.Missed != "" {
			fmt.Fprintf(&b, "%d missed\n", n.Index)
			continue
		}
		for _, c := range n.Changes {
			fmt.Fprintf(&b, "%d %s gone=%t by %d\n", n.Index, nameOf(c.Object), c.Gone, c.By)
		}
	}
	return b.String()
}

func nameOf(object any) string {
	switch o := object.(type) {
	case *cluster.Job:
		return "job " + o.ID + " " + o.Status
	case *cluster.Allocation:
		return "alloc " + o.ID.String() + " " + o.ClientStatus.String()
	case *cluster.Evaluation:
		return "eval " + o.ID.String() + " " + o.Status
	case *cluster.Deployment:
		return fmt.Sprintf("deployment %s %s %v", o.ID, o.Status, o.TaskGroups)
	case *cluster.Node:
		return "node " + o.ID.String() + " " + o.Status
	case *cluster.Namespace:
		return "namespace " + o.Name
	case *cluster.Volume:
		return "volume " + o.Name
	case ChangedMetaKey:
		return "fact " + string(o)
	}
	return fmt.Sprintf("%T", object)
}

// The test applies random commands one by one, as one batch, and after a restore halfway.
// Subscribers must get the same events.
func TestEventsAreIdenticalOnAllServers(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		one := New()
		w := &commandGenerator{t: rt, now: 1_700_000_000e9}
		var entries []Entry
		half := rapid.IntRange(0, 30).Draw(rt, "half")
		var saved bytes.Buffer
		started := uint64(0)
		for i := range 60 {
			w.sn = one.Snapshot()
			w.now += 1e9
			text, err := Encode(w.command())
			if err != nil {
				continue
			}
			index := uint64(10 + i)
			if _, err := one.Apply(index, text); err != nil {
				rt.Fatal(err)
			}
			entries = append(entries, Entry{index, text})
			if i == half {
				if err := one.Snapshot().Persist(&saved); err != nil {
					rt.Fatal(err)
				}
				started = one.Snapshot().Index()
			}
		}
		all, later := New(), New()
		all.ApplyBatch(entries)
		if saved.Len() > 0 {
			if err := later.Restore(&saved); err != nil {
				rt.Fatal(err)
			}
		}
		later.ApplyBatch(entries)
		want := formatEvents(one.Subscribe(1).Ready())
		if got := formatEvents(all.Subscribe(1).Ready()); got != want {
			rt.Fatalf("at once:\n%s\none by one:\n%s", got, want)
		}
		want = formatEvents(one.Subscribe(started + 1).Ready())
		if got := formatEvents(later.Subscribe(started + 1).Ready()); got != want {
			rt.Fatalf("after a restore:\n%s\nwant:\n%s", got, want)
		}
	})
}

// The test rebuilds the state from the events alone.
func TestEventsReproduceState(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := New()
		l := s.Subscribe(1)
		defer l.Close()
		w := &commandGenerator{t: rt, now: 1_700_000_000e9}
		replica := map[string]any{}
		for i := range 60 {
			w.sn = s.Snapshot()
			w.now += 1e9
			text, err := Encode(w.command())
			if err != nil {
				continue
			}
			if _, err := s.Apply(uint64(10+i), text); err != nil {
				rt.Fatal(err)
			}
			for _, n := range l.Ready() {
				if n.Missed != "" {
					replica = objectsOf(s.Snapshot())
				}
				for _, c := range n.Changes {
					if _, entry := c.Object.(ChangedMetaKey); entry {
						continue
					}
					if c.Gone {
						delete(replica, keyOfObject(c.Object))
					} else {
						replica[keyOfObject(c.Object)] = c.Object
					}
				}
			}
			want := objectsOf(s.Snapshot())
			for key := range want {
				if replica[key] != want[key] {
					rt.Fatalf("%s from events = %v, want %v", key, replica[key], want[key])
				}
			}
			if len(replica) != len(want) {
				rt.Fatalf("%d objects from events, want %d", len(replica), len(want))
			}
		}
	})
}

func keyOfObject(object any) string {
	switch o := object.(type) {
	case *cluster.Job:
		return "job " + o.Namespace + " " + o.ID
	case *cluster.Allocation:
		return "alloc " + o.ID.String()
	case *cluster.Evaluation:
		return "eval " + o.ID.String()
	case *cluster.Deployment:
		return "deployment " + o.ID.String()
	case *cluster.Node:
		return "node " + o.ID.String()
	case *cluster.Volume:
		return "volume " + o.ID.String()
	}
	return nameOf(object)
}

func objectsOf(sn *Snapshot) map[string]any {
	replica := map[string]any{}
	add := func(o any) { replica[keyOfObject(o)] = o }
	for o := range sn.Jobs(cluster.AllNamespaces, "") {
		add(o)
	}
	for o := range sn.Allocs() {
		add(o)
	}
	for o := range sn.Evals() {
		add(o)
	}
	for o := range sn.Deployments() {
		add(o)
	}
	for o := range sn.Nodes() {
		add(o)
	}
	for o := range sn.Namespaces() {
		if o.CreateIndex > 0 { // the default namespace precedes all events
			add(o)
		}
	}
	for o := range sn.volumes.Values() {
		add(o)
	}
	return replica
}

// One subscriber never reads.
func TestSlowSubscriberGetsMissedEvent(t *testing.T) {
	s := newTestStore(t)
	slow, fast := s.Subscribe(1), s.Subscribe(1)
	received := 0
	for range 400 {
		s.mustApply(&SetMeta{At: s.now, Key: "much", Value: make([]byte, 128<<10)})
		received += len(fast.Ready())
	}
	if received != 400 {
		t.Errorf("the fast subscriber got %d of 400", received)
	}
	if s.events.size > maxEventBufferBytes {
		t.Errorf("%d bytes are kept, want at most %d", s.events.size, maxEventBufferBytes)
	}
	batches := slow.Ready()
	if batches[0].Missed != MissedSlow || batches[1].Index != batches[0].Index+1 {
		t.Errorf("the slow subscriber got: %s, want MissedSlow, then the next index", formatEvents(batches[:2]))
	}
	slow.Close()
	s.mustApply(&SetMeta{At: s.now, Key: "much", Value: make([]byte, 128<<10)})
	if s.events.size > eventBufferBytes {
		t.Errorf("%d bytes are kept without a subscriber, want at most %d", s.events.size, eventBufferBytes)
	}
	if late := s.Subscribe(11).Ready(); late[0].Missed != MissedEarlier {
		t.Errorf("subscription from an evicted index: %s, want MissedEarlier", formatEvents(late[:1]))
	}
	if late := s.SubscribeSince(1, 1<<30).Ready(); late[0].Missed != MissedEarlier {
		t.Errorf("subscription from an evicted time: %s, want MissedEarlier", formatEvents(late[:1]))
	}
	if newest := s.SubscribeSince(0, 1).Ready(); len(newest) != 1 || newest[0].Missed != "" {
		t.Errorf("subscription to the newest events: %s, want 1 batch and nothing missed", formatEvents(newest))
	}
	if now := s.Subscribe(s.index + 1).Ready(); len(now) != 0 {
		t.Errorf("subscription to future events: %s, want none", formatEvents(now))
	}
}

func TestNextBlocksUntilEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestStore(t)
		l := s.Subscribe(1)
		got := make(chan []*EventBatch)
		go func() {
			batches, _ := l.Next(t.Context())
			got <- batches
		}()
		synctest.Wait()
		s.mustApply(&SetMeta{At: s.now, Key: "a", Value: []byte("1")})
		if batches := <-got; len(batches) != 1 || batches[0].Index != s.index {
			t.Errorf("got %s, want 1 batch at index %d", formatEvents(batches), s.index)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := l.Next(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("after cancellation: %v, want context.Canceled", err)
		}
	})
}
