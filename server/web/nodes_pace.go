// This file limits how often a busy leader exchanges allocations and reports with its nodes.
//
// An exchange costs about as much as ten allocations in it. A node has one query and one report in
// flight, so a delayed response makes the next exchange larger and loses nothing. Without the limit,
// a large job makes thousands of handlers runnable at once, and Raft's heartbeats wait behind them.

package web

import (
	"runtime"

	"github.com/cluster/cluster/server/internal/throttle"
)

// nodeResponsesPerCPU is the rate of each kind of response, per second. It takes about a tenth of a
// CPU.
const nodeResponsesPerCPU = 500

func newNodePacer() *throttle.Pacer {
	return throttle.New(nodeResponsesPerCPU * runtime.GOMAXPROCS(0))
}

// workSlots limits the handlers that encode or decode allocations at once. That takes milliseconds
// for a full node, so the rate alone does not leave a CPU for everything else.
type workSlots chan struct{}

func newWorkSlots() workSlots { return make(workSlots, max(1, runtime.GOMAXPROCS(0)/2)) }

// do calls work in a free slot. work must not block.
func (s workSlots) do(work func()) {
	s <- struct{}{}
	defer func() { <-s }()
	work()
}
