// This file implements the cache of encoded events.

package events

import (
	"sync"

	"github.com/cluster/cluster/server/state"
)

// Cache caches the events of recent batches, so that concurrent subscribers share their
// encoding.
type Cache struct {
	// Lookup must be set before the first call of Events.
	Lookup Lookup

	mu          sync.Mutex // guards what follows
	subscribers int
	byBatch     map[*state.EventBatch][]*Event
	order       []*state.EventBatch // keys of byBatch, oldest first
	size        int                 // number of events in byBatch
}

// maxCachedEvents limits the size of the cache.
const maxCachedEvents = 8192

// Events returns the events of a batch. They are cached only if there are several subscribers.
func (c *Cache) Events(batch *state.EventBatch, sn *state.Snapshot) []*Event {
	c.mu.Lock()
	defer c.mu.Unlock()
	if all, ok := c.byBatch[batch]; ok {
		return all
	}
	all := c.Lookup.batchEvents(batch, sn)
	if c.subscribers < 2 {
		return all
	}
	if c.byBatch == nil {
		c.byBatch = map[*state.EventBatch][]*Event{}
	}
	c.byBatch[batch] = all
	c.order, c.size = append(c.order, batch), c.size+len(all)
	for len(c.order) > 1 && c.size > maxCachedEvents {
		c.size -= len(c.byBatch[c.order[0]])
		delete(c.byBatch, c.order[0])
		c.order = c.order[1:]
	}
	return all
}

// AddSubscriber counts a subscriber until leave is called.
func (c *Cache) AddSubscriber() (leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.subscribers++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.subscribers--; c.subscribers < 2 {
			c.byBatch, c.order, c.size = nil, nil, 0
		}
	}
}
