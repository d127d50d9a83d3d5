package lan

import (
	"cmp"
	"slices"
	"time"
)

// Condition is what happens to packets on their way. The zero value lets all of them pass at once.
type Condition struct {
	Cut     bool          // nothing passes
	Loss    float64       // this part of all packets is lost, by chance
	Delay   time.Duration // for each packet
	Blocked []uint16      // TCP and UDP ports that packets to them do not reach
	Packets []uint16      // such ports of UDP alone
	Largest int           // bytes of a UDP packet or fragment: larger ones are lost, and nobody is told; 0: no limit
}

// combine is the condition of a way whose parts have the conditions a and b.
func combine(a, b Condition) Condition {
	largest := cmp.Or(min(a.Largest, b.Largest), a.Largest, b.Largest)
	return Condition{
		Largest: largest, Cut: a.Cut || b.Cut, Loss: max(a.Loss, b.Loss), Delay: max(a.Delay, b.Delay),
		Blocked: slices.Concat(a.Blocked, b.Blocked), Packets: slices.Concat(a.Packets, b.Packets),
	}
}

// passes reports whether a packet of that size gets through, with luck from 0 to 1 as its chance.
func (c Condition) passes(p packet, size int, random float64) bool {
	switch {
	case c.Cut, p.hasPorts && slices.Contains(c.Blocked, p.to), p.hasPorts && p.protocol == protocolUDP && slices.Contains(c.Packets, p.to):
		return false
	case c.Largest > 0 && p.protocol == protocolUDP && size > c.Largest:
		return false
	case p.neighbour:
		return true
	}
	return random >= c.Loss
}

// conditions are all that hold on a LAN. A value is replaced, never modified.
type conditions struct {
	out, in map[*Machine]Condition
	between map[link]Condition
}

// link leads from one machine to another.
type link struct{ from, to *Machine }

// of is the condition of a way.
func (c *conditions) of(w link) Condition {
	if len(c.out)+len(c.in)+len(c.between) == 0 {
		return Condition{}
	}
	return combine(combine(c.out[w.from], c.in[w.to]), c.between[w])
}
