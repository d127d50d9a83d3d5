// This file names the status types that the ingress reports. Package route defines them, because
// the servers read them too.

package ingress

import (
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// State is the status of an ingress, with statistics since its process started.
type State route.IngressState

// The parts of a [State].
type (
	EntryState    = route.EntryPointState
	RouteState    = route.RouterState
	EndpointState = route.EndpointState
	Requests      = route.Requests
	Pending       = route.Pending
)

// LatencyBuckets are the bucket limits of the response time histogram.
var LatencyBuckets = []time.Duration{time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond, 30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second, 10 * time.Second}

// completedRequests returns the number of requests that are no longer in flight. The counters are
// not read atomically and may disagree, so the result is at least the largest histogram bucket.
func completedRequests(r Requests) uint64 {
	completed := r.Total - min(r.Total, uint64(max(r.Open, 0)))
	if n := len(r.Within); n > 0 {
		completed = max(completed, r.Within[n-1])
	}
	return completed
}
