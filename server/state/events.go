// This file implements the event stream of state changes.

package state

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// EventBatch is the batch of change events of one log entry. It depends only on the entry and the
// previous state, so all servers have the same batch at the same index. It is shared by all
// subscribers and must not be modified.
type EventBatch struct {
	Index   uint64
	At      int64 // the proposer's time in Unix nanoseconds; 0 if Missed is set
	Changes []Change
	// Missed is the reason why some events up to Index were not delivered, or "". If it is set,
	// Changes is empty, and a subscriber that mirrors the state should read it again.
	Missed string

	size int // approximate number of bytes that it retains
}

// The reasons for Missed.
const (
	MissedEarlier  = "this server does not retain events that old"
	MissedRestored = "this server loaded its state from a snapshot, which does not include earlier events"
	MissedReplaced = "the state was restored from a backup"
	MissedSlow     = "the client read events too slowly"
)

// Change is one object as a command left it. An object may appear in several changes of one entry;
// the last one is current.
type Change struct {
	// Object is a *cluster.Job, *cluster.Allocation, *cluster.Evaluation, *cluster.Deployment,
	// *cluster.Node, *cluster.Namespace, *cluster.Volume or [ChangedMetaKey]. For a deleted object
	// it is the last version.
	Object any
	Before *cluster.Allocation // an allocation's previous version; nil if it is new
	Gone   bool
	By     Kind    // kind of the command that made the change
	Values *Values // set only for a [ChangedMetaKey]
}

// Values holds a meta key's value before and after a change, each nil if the key does not exist.
// They must not be shown to every subscriber.
type Values struct{ Was, Is []byte }

// ChangedMetaKey is a meta key that has changed.
type ChangedMetaKey string

const (
	// eventBufferBytes is the size of the events that are kept for later subscribers.
	eventBufferBytes = 8 << 20
	// maxEventBufferBytes limits the buffer while a subscriber has unread events.
	maxEventBufferBytes = 8 * eventBufferBytes
	// maxBatchesPerRead limits the batches that Next returns.
	maxBatchesPerRead = 512
)

// recordChange adds a change to the events of the entry being applied.
func (w *writer) recordChange(c Change) {
	c.By = w.commandKind
	w.changes = append(w.changes, c)
}

// causeOf returns the kind to report for a command. It unwraps [WithAdmission] and maps format
// variants to their base kind.
func causeOf(c Command) Kind {
	switch c := c.(type) {
	case *withTypedFields:
		return causeOf(c.Command)
	case *WithAdmission:
		return causeOf(c.Change)
	case *SkipShutdownDelay:
		return causeOf(c.Stop)
	case *CommitPlan:
		return KindCommitPlan
	case *ReportAllocs:
		return KindReportAllocs
	case *DeregisterJob:
		return KindDeregisterJob
	}
	return c.kind()
}

// takeEvents returns the events of the entry that was just applied, or nil if it changed nothing.
func (w *writer) takeEvents(entry []byte) *EventBatch {
	if len(w.changes) == 0 {
		return nil
	}
	n := &EventBatch{Index: w.index, Missed: MissedReplaced, size: 200}
	if w.changes[0].Object != nil { // otherwise the whole state was replaced
		n = &EventBatch{Index: w.index, At: w.at, Changes: slices.Clone(w.changes), size: 200 + 2*len(entry) + 700*len(w.changes)}
	}
	clear(w.changes)
	w.changes = w.changes[:0]
	return n
}

// eventBroker buffers recent events and tracks subscribers. The zero value is ready to use.
type eventBroker struct {
	mu           sync.Mutex    // guards the fields below
	batches      []*EventBatch // oldest first
	first        uint64        // sequence number of batches[0]; the others are consecutive
	size         int           // total size of batches
	evictedIndex uint64        // index up to which events have been evicted
	evictedAt    int64         // time of the evicted events
	index        uint64        // index up to which all changes have been published
	listeners    []*Subscription
}

// publish adds event batches. It never waits for subscribers.
func (b *eventBroker) publish(index uint64, batches []*EventBatch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.index = index; len(batches) == 0 {
		return
	}
	b.batches = append(b.batches, batches...)
	for _, n := range batches {
		b.size += n.size
	}
	oldestUnread := b.first + uint64(len(b.batches))
	for _, l := range b.listeners {
		oldestUnread = min(oldestUnread, l.next)
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
	for len(b.batches) > 1 && b.size > eventBufferBytes && (b.first < oldestUnread || b.size > maxEventBufferBytes) {
		b.size -= b.batches[0].size
		b.evictedIndex, b.evictedAt = b.batches[0].Index, max(b.evictedAt, b.batches[0].At)
		b.batches[0] = nil
		b.batches = b.batches[1:]
		b.first++
	}
}

// Subscription is a subscription that receives a store's events in order. It must be used by one
// goroutine, and released with Close.
type Subscription struct {
	broker *eventBroker
	wake   chan struct{} // has capacity 1; signaled when events are published

	next   uint64      // sequence number of the next batch; guarded by broker.mu
	missed *EventBatch // a Missed batch to deliver first, or nil
}

// Subscribe subscribes to the events from the given index on. If some have been evicted, the first
// batch has Missed set.
func (s *Store) Subscribe(index uint64) *Subscription {
	f := &s.events
	f.mu.Lock()
	defer f.mu.Unlock()
	at, _ := slices.BinarySearchFunc(f.batches, index, func(n *EventBatch, index uint64) int {
		return cmp.Compare(n.Index, index)
	})
	l := f.listenLocked(at)
	if index <= f.evictedIndex {
		l.missed = &EventBatch{Index: f.evictedIndex, Missed: MissedEarlier}
	}
	return l
}

// SubscribeSince subscribes to the events from the given time on (Unix nanoseconds), but at most
// maxEntries entries back. If some events since that time may be missing, the first batch has
// Missed set, unless the time is 0.
func (s *Store) SubscribeSince(at int64, maxEntries int) *Subscription {
	f := &s.events
	f.mu.Lock()
	defer f.mu.Unlock()
	start := max(0, len(f.batches)-maxEntries)
	missed := f.evictedAt >= at
	for start < len(f.batches) && (f.batches[start].At < at || f.batches[start].Missed != "") {
		missed = f.batches[start].Missed != "" // the time of a state replacement is unknown
		start++
	}
	l := f.listenLocked(start)
	if at > 0 && missed {
		l.missed = &EventBatch{Index: f.evictedIndex, Missed: MissedEarlier}
	}
	return l
}

func (b *eventBroker) listenLocked(at int) *Subscription {
	l := &Subscription{broker: b, wake: make(chan struct{}, 1), next: b.first + uint64(at)}
	b.listeners = append(b.listeners, l)
	return l
}

// Next returns the available batches, at most several hundred, and blocks while there are none. A
// subscriber that falls too far behind gets a batch with Missed set, and continues with the
// buffered events. If ctx is done first, Next returns its error.
func (s *Subscription) Next(ctx context.Context) ([]*EventBatch, error) {
	for {
		if batches := s.take(); len(batches) > 0 {
			return batches, nil
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Ready returns the available batches without blocking.
func (s *Subscription) Ready() []*EventBatch { return s.take() }

func (s *Subscription) take() []*EventBatch {
	f := s.broker
	f.mu.Lock()
	defer f.mu.Unlock()
	var batches []*EventBatch
	if s.missed != nil {
		batches, s.missed = append(batches, s.missed), nil
	}
	if s.next < f.first {
		batches, s.next = append(batches, &EventBatch{Index: f.evictedIndex, Missed: MissedSlow}), f.first
	}
	from := int(s.next - f.first)
	to := min(len(f.batches), from+maxBatchesPerRead)
	s.next += uint64(to - from)
	return append(batches, f.batches[from:to]...)
}

// Index returns the index up to which all events have been returned. To resume elsewhere, subscribe
// from the next index.
func (s *Subscription) Index() uint64 {
	f := s.broker
	f.mu.Lock()
	defer f.mu.Unlock()
	switch at := s.next - f.first; {
	case s.next < f.first:
		return f.evictedIndex
	case at < uint64(len(f.batches)):
		return f.batches[at].Index - 1
	}
	return f.index
}

// Close ends the subscription, so that the buffer no longer keeps events for it.
func (s *Subscription) Close() {
	s.broker.mu.Lock()
	defer s.broker.mu.Unlock()
	s.broker.listeners = slices.DeleteFunc(s.broker.listeners, func(other *Subscription) bool { return other == s })
}

// isRestorePart reports whether a meta key holds part of an uploaded snapshot. Such keys produce no
// events.
func isRestorePart(key string) bool { return strings.HasPrefix(key, metakey.RestorePartPrefix) }

// NodePool returns the name of the node pool whose definition the key holds, if it holds one.
func (k ChangedMetaKey) NodePool() (name string, ok bool) {
	return strings.CutPrefix(string(k), metakey.NodePoolPrefix)
}
