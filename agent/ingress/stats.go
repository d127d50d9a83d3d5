package ingress

import (
	"fmt"
	"sync/atomic"
	"time"
)

// requestStats counts what came by a route or to an endpoint. It outlives feeds.
type requestStats struct {
	total, failed, nanos atomic.Uint64
	open                 atomic.Int64
	status               [6]atomic.Uint64 // by hundreds
	buckets              [9]atomic.Uint64 // the first of Steps that was enough
}

func (s *requestStats) begin() {
	s.total.Add(1)
	s.open.Add(1)
}

// end counts an answer; status 0 is that of a connection.
func (s *requestStats) end(status int, failed bool, took time.Duration) {
	s.open.Add(-1)
	if failed {
		s.failed.Add(1)
	}
	if n := status / 100; n > 0 && n < len(s.status) {
		s.status[n].Add(1)
	}
	s.nanos.Add(uint64(took))
	for i, step := range Steps {
		if took <= step {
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
