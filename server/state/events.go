package state

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
)

// News is what one log entry changed. It follows from the entry and the state before, so all servers have the same under the same index.
// It is shared by all who listen and must not be modified.
type News struct {
	Index   uint64
	At      int64 // the proposer's time in unix nanoseconds; 0 where Missed is set
	Changes []Change
	// Missed says why what happened up to Index is not all told, "" if it is: then there are no Changes, and who keeps a picture of the state should
	// read it anew.
	Missed string

	size int // about how many bytes it keeps alive
}

// The reasons for Missed.
const (
	MissedEarlier  = "this server does not retain events that old"
	MissedRestored = "this server loaded its state from a snapshot, which does not include earlier events"
	MissedReplaced = "the state was restored from a backup"
	MissedSlow     = "the client read events too slowly"
)

// Change is one object as a command left it. An object may stand in several changes of one entry: the last one counts.
type Change struct {
	// Object is the *cluster.Job, *cluster.Allocation, *cluster.Evaluation, *cluster.Deployment, *cluster.Node, *cluster.Namespace, *cluster.Volume or Fact;
	// of one that is gone, what it was.
	Object any
	Before *cluster.Allocation // of an allocation, what it was; nil: it is new
	Gone   bool
	By     Kind    // of the command that made the change
	Values *Values // of a Fact; else nil
}

// Values are what a fact was before a change and is after it, nil where there was or is none. They are no news for everybody.
type Values struct{ Was, Is []byte }

// Fact is the key of a small fact about the cluster itself that has changed.
type Fact string

const (
	// eventBufferBytes is how many bytes of news are kept for those who come later.
	eventBufferBytes = 8 << 20
	// maxEventBufferBytes is how many are kept at most while somebody who listens has not read them.
	maxEventBufferBytes = 8 * eventBufferBytes
	// maxBatchesPerRead is how many entries Next returns at most.
	maxBatchesPerRead = 512
)

// recordChange adds a change to the news of the entry that is being applied.
func (w *writer) recordChange(c Change) {
	c.By = w.commandKind
	w.changes = append(w.changes, c)
}

// causeOf is the kind of the command that changes something, without what is said around it. A kind tells apart commands, not their formats.
func causeOf(c Command) Kind {
	switch c := c.(type) {
	case *Ruled:
		return causeOf(c.Change)
	case *CommitPlan:
		return KindCommitPlan
	case *ReportAllocs:
		return KindReportAllocs
	case *DeregisterJob:
		return KindDeregisterJob
	}
	return c.kind()
}

// takeEvents is the news of the entry that was applied just now, nil if it changed nothing.
func (w *writer) takeEvents(entry []byte) *News {
	if len(w.changes) == 0 {
		return nil
	}
	n := &News{Index: w.index, Missed: MissedReplaced, size: 200}
	if w.changes[0].Object != nil { // else the whole state was replaced
		n = &News{Index: w.index, At: w.at, Changes: slices.Clone(w.changes), size: 200 + 2*len(entry) + 700*len(w.changes)}
	}
	clear(w.changes)
	w.changes = w.changes[:0]
	return n
}

// eventBroker keeps the newest news and those who listen. The zero feed is ready.
type eventBroker struct {
	mu           sync.Mutex // guards what follows
	batches      []*News    // the oldest first
	first        uint64     // the number of news[0]; each has the number after the one before
	size         int        // of all news
	evictedIndex uint64     // the index up to which news is not here any more
	evictedAt    int64      // the time of that news
	index        uint64     // up to which all that changed was told
	listeners    []*Listener
}

// publish tells news. It takes a moment whoever listens: nobody is waited for.
func (b *eventBroker) publish(index uint64, batches []*News) {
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

// Listener gets the news of a store in their order. It is for one goroutine; Close ends it.
type Listener struct {
	broker *eventBroker
	wake   chan struct{} // has room for one wish to look again

	next   uint64 // the number of the news that come next; guarded by feed.mu
	missed *News  // to be told before these
}

// Listen begins with the news of that index, or the first after it. Where they are not here any more, the first thing told is that.
func (s *Store) Listen(index uint64) *Listener {
	f := &s.events
	f.mu.Lock()
	defer f.mu.Unlock()
	at, _ := slices.BinarySearchFunc(f.batches, index, func(n *News, index uint64) int {
		if n.Index < index {
			return -1
		}
		return 1
	})
	l := f.listenLocked(at)
	if index <= f.evictedIndex {
		l.missed = &News{Index: f.evictedIndex, Missed: MissedEarlier}
	}
	return l
}

// ListenSince begins with the first news of that time or later (unix nanoseconds), but no more than the given number of entries back. Where some of that
// time may not be here, the first thing told is that; with time 0 any news will do.
func (s *Store) ListenSince(at int64, maxEntries int) *Listener {
	f := &s.events
	f.mu.Lock()
	defer f.mu.Unlock()
	start := max(0, len(f.batches)-maxEntries)
	missed := f.evictedAt >= at
	for start < len(f.batches) && (f.batches[start].At < at || f.batches[start].Missed != "") {
		missed = f.batches[start].Missed != "" // nobody knows from when on the state was another
		start++
	}
	l := f.listenLocked(start)
	if at > 0 && missed {
		l.missed = &News{Index: f.evictedIndex, Missed: MissedEarlier}
	}
	return l
}

func (b *eventBroker) listenLocked(at int) *Listener {
	l := &Listener{broker: b, wake: make(chan struct{}, 1), next: b.first + uint64(at)}
	b.listeners = append(b.listeners, l)
	return l
}

// Next returns the news that there are, at most some hundred entries at once, and waits for some while there are none. A listener who reads so slowly
// that there would be too many is told so by News with Missed, and goes on with what is still there. When ctx ends first it returns the context's error.
func (l *Listener) Next(ctx context.Context) ([]*News, error) {
	for {
		if batches := l.take(); len(batches) > 0 {
			return batches, nil
		}
		select {
		case <-l.wake:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Ready returns the news that there are, without waiting.
func (l *Listener) Ready() []*News { return l.take() }

func (l *Listener) take() []*News {
	f := l.broker
	f.mu.Lock()
	defer f.mu.Unlock()
	var batches []*News
	if l.missed != nil {
		batches, l.missed = append(batches, l.missed), nil
	}
	if l.next < f.first {
		batches, l.next = append(batches, &News{Index: f.evictedIndex, Missed: MissedSlow}), f.first
	}
	from := int(l.next - f.first)
	to := min(len(f.batches), from+maxBatchesPerRead)
	l.next += uint64(to - from)
	return append(batches, f.batches[from:to]...)
}

// Index is the index up to which all news has been returned: who goes on elsewhere asks for the next one.
func (l *Listener) Index() uint64 {
	f := l.broker
	f.mu.Lock()
	defer f.mu.Unlock()
	switch at := l.next - f.first; {
	case l.next < f.first:
		return f.evictedIndex
	case at < uint64(len(f.batches)):
		return f.batches[at].Index - 1
	}
	return f.index
}

// Close ends the listener: what was kept for it is not any more.
func (l *Listener) Close() {
	l.broker.mu.Lock()
	defer l.broker.mu.Unlock()
	l.broker.listeners = slices.DeleteFunc(l.broker.listeners, func(other *Listener) bool { return other == l })
}

// isRestorePart reports whether a fact is a part of a saved state on its way: nobody's news.
func isRestorePart(key string) bool { return strings.HasPrefix(key, metaRestorePart) }

// NodePool is the name of the node pool that people wrote about, if the fact is that.
func (f Fact) NodePool() (name string, ok bool) { return strings.CutPrefix(string(f), metaNodePool) }
