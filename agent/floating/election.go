// This file decides which node holds the virtual IP. It is pure logic without I/O.

package floating

import "time"

const (
	// tickInterval is the time between observations.
	tickInterval = 250 * time.Millisecond
	// silentTicks is the number of consecutive ticks without a holder after which the first node
	// takes the address. Each further rank waits one more tick.
	silentTicks = 6
	// maxRank limits how long the last of many nodes waits.
	maxRank = 4
	// handoverTicks is how many ticks each node gives the previous rank to take over from a drained
	// node.
	handoverTicks = 4
	// suspendThreshold is the gap between ticks from which the host is assumed to have been
	// suspended.
	suspendThreshold = 2 * time.Second
	// probationTicks is how long a holder yields to any other claim after a suspend or an agent
	// restart.
	probationTicks = 4
	// maxDefenses is how often a holder defends the address before it yields to a device that keeps
	// claiming it.
	maxDefenses = 3
	// defenseResetDelay is the time without conflicts after which the defense count is reset.
	defenseResetDelay = 10 * time.Second
)

// observation is the input to the election for one tick.
type observation struct {
	now      time.Time // from a clock that keeps running during suspend
	ready    bool      // this node can serve traffic
	rank     int       // this node's position in the takeover order
	ownMAC   macAddr
	otherMAC macAddr // another claimant since the last tick; zero if none

	drained, otherDrained bool // this node, and the node with otherMAC
}

// vipAction is what a node does with the address after a tick.
type vipAction uint8

const (
	actionNone     vipAction = iota
	actionAcquire            // add it to the interface and announce it
	actionAnnounce           // announce it again
	actionRelease            // remove it from the interface
)

// election is one node's state machine. The zero value has observed nothing yet.
type election struct {
	holds         bool
	lastTick      time.Time
	silent        int       // consecutive ticks without another holder
	probation     int       // remaining ticks in which any other claim wins
	defenses      int       // consecutive defenses against a persistent claimant
	lastConflict  time.Time // last claim by another device while holding
	unready       int       // consecutive ticks without being ready
	offered       int       // consecutive ticks in which a drained node held the address
	announcesLeft int
}

// resumedElection returns the state for a node whose interface still has the address from a
// previous agent.
func resumedElection() election {
	return election{holds: true, probation: probationTicks, announcesLeft: 1}
}

// next returns the action for an observation.
func (e *election) next(obs observation) vipAction {
	if !e.lastTick.IsZero() && obs.now.Sub(e.lastTick) > suspendThreshold {
		e.probation, e.silent, e.announcesLeft = probationTicks, 0, max(1, e.announcesLeft)
	}
	e.lastTick = obs.now
	if obs.ready {
		e.unready = 0
	} else {
		e.unready++
	}
	if e.holds {
		return e.nextAsHolder(obs)
	}
	if e.offered++; !obs.otherDrained || obs.drained || !obs.ready {
		e.offered = 0
	}
	if e.silent++; obs.otherMAC != (macAddr{}) {
		e.silent = 0
	}
	if e.offered <= obs.rank*handoverTicks && (!obs.ready || e.silent < silentTicks+obs.rank) {
		return actionNone
	}
	*e = election{holds: true, lastTick: obs.now, announcesLeft: 3}
	return actionAcquire
}

// nextAsHolder returns the action for a node that holds the address.
func (e *election) nextAsHolder(obs observation) vipAction {
	onProbation := e.probation > 0
	e.probation = max(0, e.probation-1)
	switch {
	case e.unready >= 2:
		return e.release(obs)
	case obs.otherMAC == (macAddr{}):
		if e.defenses > 0 && obs.now.Sub(e.lastConflict) > defenseResetDelay {
			e.defenses = 0
		}
		if e.announcesLeft > 0 && e.probation == 0 { // also updates switches after a suspend
			e.announcesLeft--
			return actionAnnounce
		}
		return actionNone
	case obs.otherDrained && !obs.drained:
		e.announcesLeft = max(e.announcesLeft, 2) // announce again after the other node stops responding
		return actionAnnounce
	case onProbation, obs.drained && !obs.otherDrained, obs.otherMAC.compare(obs.ownMAC) < 0, e.defenses >= maxDefenses:
		return e.release(obs)
	}
	e.defenses, e.lastConflict = e.defenses+1, obs.now
	return actionAnnounce
}

func (e *election) release(obs observation) vipAction {
	*e = election{lastTick: obs.now, unready: e.unready}
	return actionRelease
}
