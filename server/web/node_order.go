// This file keeps a late copy of a node's request from overwriting a newer one.

package web

import (
	"maps"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// orderRetention is how long the position of a node's last request is kept, at least. No copy of a
// request is retried for that long.
const orderRetention = 4 * maxRetryDuration

// nodeOrders remembers the newest request of each node and route. A node repeats a request that another
// server is still forwarding, as in an election, and never learns if that copy arrives last. The zero
// value is ready to use.
type nodeOrders struct {
	mu      sync.Mutex // guards the fields below, and usedAt
	newest  map[orderKey]*newestRequest
	sweptAt time.Time
}

type orderKey struct {
	node cluster.ID
	path string
}

type newestRequest struct {
	usedAt time.Time

	writing sync.Mutex // guards order, and is held during the write
	order   api.RequestOrder
}

// write calls commit unless the node's process has sent a newer request. Older nodes send no order.
func (o *nodeOrders) write(key orderKey, order api.RequestOrder, commit func() error) error {
	if order.Process == "" {
		return commit()
	}
	newest := o.entry(key, time.Now())
	newest.writing.Lock()
	defer newest.writing.Unlock()
	if order.Process == newest.order.Process && order.Number < newest.order.Number {
		return cluster.Errorf(cluster.CodeConflict, "node %s has sent a newer request", key.node)
	}
	newest.order = order
	return commit()
}

func (o *nodeOrders) entry(key orderKey, now time.Time) *newestRequest {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.newest == nil {
		o.newest = map[orderKey]*newestRequest{}
	}
	if now.Sub(o.sweptAt) >= orderRetention {
		maps.DeleteFunc(o.newest, func(_ orderKey, r *newestRequest) bool { return now.Sub(r.usedAt) >= orderRetention })
		o.sweptAt = now
	}
	if o.newest[key] == nil {
		o.newest[key] = new(newestRequest)
	}
	o.newest[key].usedAt = now
	return o.newest[key]
}
