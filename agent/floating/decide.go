package floating

import "time"

const (
	// step is between two looks.
	step = 250 * time.Millisecond
	// silence is how many looks in a row nobody has to answer before the first node takes the address; each next one waits one more.
	silence = 6
	// lastTurn bounds how long the last of many nodes waits.
	lastTurn = 4
	// handoverTurn is how many looks each node leaves the one before it to take over from a drained node.
	handoverTurn = 4
	// asleep is the time between two looks after which the machine may have slept.
	asleep = 2 * time.Second
	// doubts is how many looks a node that slept, or has just begun, believes everybody else.
	doubts = 4
	// quarrel is how often a node says that the address is its own, before it gives way to something that does not listen.
	quarrel = 3
	// peace is how long nobody else must be heard for quarrels to be forgotten.
	peace = 10 * time.Second
)

// look is what a node sees of the address at one moment.
type look struct {
	now   time.Time // by a clock that goes on while the machine sleeps
	ready bool      // it serves
	rank  int       // its turn
	own   hardware
	other hardware // who else was heard to have the address since the look before; zero: nobody

	drained, otherDrained bool // this node, and the node that other belongs to
}

// move is what a node does about the address.
type move uint8

const (
	stay  move = iota // as it is
	take              // give it to the interface, and tell everybody
	tell              // tell everybody once more that it is here
	leave             // take it from the interface
)

// keeper decides for one node. The zero keeper has heard nothing yet.
type keeper struct {
	holds    bool
	last     time.Time // of the look before
	silent   int       // looks in a row without an answer
	doubt    int       // looks that are left in which everybody else is believed
	said     int       // times in a row that it was said to somebody who went on
	heard    time.Time // of somebody else, while it holds
	unready  int       // looks in a row
	offered  int       // looks in a row in which a drained node answered
	announce int       // times that are left to tell where the address is now
}

// resume makes the keeper of a node whose interface has the address already, from an agent before this one.
func resume() keeper { return keeper{holds: true, doubt: doubts, announce: 1} }

// next is what to do after the look.
func (k *keeper) next(l look) move {
	if !k.last.IsZero() && l.now.Sub(k.last) > asleep {
		k.doubt, k.silent, k.announce = doubts, 0, max(1, k.announce)
	}
	k.last = l.now
	if l.ready {
		k.unready = 0
	} else {
		k.unready++
	}
	if k.holds {
		return k.keep(l)
	}
	if k.offered++; !l.otherDrained || l.drained || !l.ready {
		k.offered = 0
	}
	if k.silent++; l.other != (hardware{}) {
		k.silent = 0
	}
	if k.offered <= l.rank*handoverTurn && (!l.ready || k.silent < silence+l.rank) {
		return stay
	}
	*k = keeper{holds: true, last: l.now, announce: 3}
	return take
}

// keep is what a node does that has the address.
func (k *keeper) keep(l look) move {
	doubtful := k.doubt > 0
	k.doubt = max(0, k.doubt-1)
	switch {
	case k.unready >= 2:
		return k.give(l)
	case l.other == (hardware{}):
		if k.said > 0 && l.now.Sub(k.heard) > peace {
			k.said = 0
		}
		if k.announce > 0 && k.doubt == 0 { // also switches that slept hear where it is
			k.announce--
			return tell
		}
		return stay
	case l.otherDrained && !l.drained:
		k.announce = max(k.announce, 2) // again after the other has stopped answering
		return tell
	case doubtful, l.drained && !l.otherDrained, l.other.compare(l.own) < 0, k.said >= quarrel:
		return k.give(l)
	}
	k.said, k.heard = k.said+1, l.now
	return tell
}

func (k *keeper) give(l look) move {
	*k = keeper{last: l.now, unready: k.unready}
	return leave
}
