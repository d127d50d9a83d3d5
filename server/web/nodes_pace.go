// This file limits how often a busy leader exchanges allocations and reports with its nodes.
//
// An exchange costs about as much as ten allocations in it. A node has one query and one report in
// flight, so a delayed response makes the next exchange larger and loses nothing. Without the limit,
// a large job makes thousands of handlers runnable at once, and Raft's heartbeats wait behind them.

package web

import (
	"runtime"
	"time"

	"github.com/cluster/cluster/server/web/internal/ratelimit"
)

// nodeResponsesPerCPU is the rate of each kind of response, per second. It takes about a tenth of a
// CPU.
const nodeResponsesPerCPU = 500

func newNodePacer() *ratelimit.Pacer {
	return ratelimit.NewPacer(nodeResponsesPerCPU * runtime.GOMAXPROCS(0))
}

// pace delays the request if it exceeds the pacer's rate.
func (r *request) pace(p *ratelimit.Pacer) {
	if delay := p.Reserve(time.Now()); delay > 0 {
		r.sleep(delay)
	}
}
