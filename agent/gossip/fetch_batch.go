// This file limits how many nodes one node fetches from. Each costs a TLS handshake, and when all nodes start at once,
// they would all connect to each other.

package gossip

import (
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// A node that has fetched first records from more than maxRecentSources others within recentSource fetches
	// further ones in batches, batchPause apart. Updates of known records never wait for that, because they
	// remove endpoints.
	maxRecentSources = 6
	recentSource     = 10 * time.Second
	batchPause       = time.Second
	// overloadedPause replaces batchPause on an overloaded node, whose batches include updates.
	overloadedPause = 3 * time.Second
)

// fetchBatcher decides which fetches are batched. A batch goes to one source, and is not announced, because
// announcements cause further fetches. The zero value is ready to use.
type fetchBatcher struct {
	sources   map[cluster.ID]time.Time // of first records
	nextBatch time.Time
}

// batches reports whether the item belongs in a batch.
func (b *fetchBatcher) batches(it fetchItem, overloaded bool) bool {
	return overloaded || it.have == (version{}) && len(b.sources) > maxRecentSources
}

// noteSource records that an item is fetched from the source.
func (b *fetchBatcher) noteSource(it fetchItem, source cluster.ID, now time.Time) {
	if b.sources == nil {
		b.sources = map[cluster.ID]time.Time{}
	}
	if it.have == (version{}) {
		b.sources[source] = now
	}
}

func (b *fetchBatcher) expire(now time.Time) {
	maps.DeleteFunc(b.sources, func(_ cluster.ID, at time.Time) bool { return now.Sub(at) > recentSource })
}

// mergeRequests returns all items, with the source of the largest request, which probably has the others too.
func mergeRequests(requests map[cluster.ID][]fetchItem) (source cluster.ID, all []fetchItem) {
	for id, items := range requests {
		if all = append(all, items...); len(items) > len(requests[source]) {
			source = id
		}
	}
	return source, all
}

// fetchPause returns how long fetches wait on this node, so that each gets more records. It is 0 on a healthy one.
func (g *Gossip) fetchPause() time.Duration {
	if g.Overloaded() {
		return overloadedPause
	}
	return 0
}
