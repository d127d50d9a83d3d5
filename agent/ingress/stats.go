// This file collects request statistics per route and backend.

package ingress

import (
	"fmt"
	"sync/atomic"
	"time"
)

// requestStats counts the requests of a route or backend. It survives configuration updates.
type requestStats struct {
	total, failed, nanos atomic.Uint64
	open                 atomic.Int64
	status               [6]atomic.Uint64 // by status class (status / 100)
	buckets              [9]atomic.Uint64 // by the first of [LatencyBuckets] that the duration did not exceed
}

func (s *requestStats) begin() {
	s.total.Add(1)
	s.open.Add(1)
}

// end counts a finished request. The status is 0 for TCP and UDP.
func (s *requestStats) end(status int, failed bool, elapsed time.Duration) {
	s.open.Add(-1)
	if failed {
		s.failed.Add(1)
	}
	if n := status / 100; n > 0 && n < len(s.status) {
		s.status[n].Add(1)
	}
	s.nanos.Add(uint64(elapsed))
	for i, step := range LatencyBuckets {
		if elapsed <= step {
			s.buckets[i].Add(1)
			return
		}
	}
}

func (s *requestStats) snapshot() Requests {
	r := Requests{Total: s.total.Load(), Open: s.open.Load(), Errors: s.failed.Load(), Seconds: time.Duration(s.nanos.Load()).Seconds()}
	for i := range s.status {
		if n := s.status[i].Load(); n > 0 {
			if r.ByStatus == nil {
				r.ByStatus = map[string]uint64{}
			}
			r.ByStatus[fmt.Sprintf("%dxx", i)] = n
		}
	}
	if r.Total > 0 {
		var sum uint64
		for i := range s.buckets {
			sum += s.buckets[i].Load()
			r.Within = append(r.Within, sum)
		}
	}
	return r
}
