package floating

import "time"

const (
	// tickInterval is between two looks.
	tickInterval = 250 * time.Millisecond
	// silentTicks is how many looks in a row nobody has to answer before the first node takes the address; each next one waits one more.
	silentTicks = 6
	// maxRank bounds how long the last of many nodes waits.
	maxRank = 4
	// handoverTicks is how many looks each node leaves the one before it to take over from a drained node.
	handoverTicks = 4
	// suspendThreshold is the time between two looks after which the machine may have slept.
	suspendThreshold = 2 * time.Second
	// probationTicks is how many looks a node that slept, or has just begun, believes everybody else.
	probationTicks = 4
	// maxDefenses is how often a node says that the address is its own, before it gives way to something that does not listen.
	maxDefenses = 3
	// defenseResetDelay is how long nobody else must be heard for quarrels to be forgotten.
	defenseResetDelay = 10 * time.Second
)

// observation is what a node sees of the address at one moment.
type observation struct {
	now      time.Time // by a clock that goes on while the machine sleeps
	ready    bool      // it serves
	rank     int       // its turn
	ownMAC   macAddr
	otherMAC macAddr // who else was heard to have the address since the look before; zero: nobody

	drained, otherDrained bool // this node, and the node that other belongs to
}

// vipAction is what a node does about the address.
type vipAction uint8

const (
	actionNone     vipAction = iota // as it is
	actionAcquire                   // give it to the interface, and tell everybody
	actionAnnounce                  // tell everybody once more that it is here
	actionRelease                   // take it from the interface
)

// election decides for one node. The zero keeper has heard nothing yet.
type election struct {
	holds         bool
	lastTick      time.Time // of the look before
	silent        int       // looks in a row without an answer
	probation     int       // looks that are left in which everybody else is believed
	defenses      int       // times in a row that it was said to somebody who went on
	lastConflict  time.Time // of somebody else, while it holds
	unready       int       // looks in a row
	offered       int       // looks in a row in which a drained node answered
	announcesLeft int       // times that are left to tell where the address is now
}

// resumedElection makes the keeper of a node whose interface has the address already, from an agent before this one.
func resumedElection() election {
	return election{holds: true, probation: probationTicks, announcesLeft: 1}
}

// next is what to do after the look.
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

// nextAsHolder is what a node does that has the address.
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
		if e.announcesLeft > 0 && e.probation == 0 { // also switches that slept hear where it is
			e.announcesLeft--
			return actionAnnounce
		}
		return actionNone
	case obs.otherDrained && !obs.drained:
		e.announcesLeft = max(e.announcesLeft, 2) // again after the other has stopped answering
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
