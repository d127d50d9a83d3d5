package lan

import (
	"cmp"
	"slices"
	"time"
)

// Condition describes the faults of a link. The zero value delivers every packet immediately.
type Condition struct {
	Cut     bool          // drop all packets
	Loss    float64       // fraction of packets that is dropped at random
	Delay   time.Duration // added to each packet
	Blocked []uint16      // TCP and UDP destination ports that are dropped
	Packets []uint16      // UDP destination ports that are dropped
	Largest int           // larger UDP packets and fragments are dropped silently; 0 means no limit
}

// combine returns the condition of a path through two links.
func combine(a, b Condition) Condition {
	largest := cmp.Or(min(a.Largest, b.Largest), a.Largest, b.Largest)
	return Condition{
		Largest: largest, Cut: a.Cut || b.Cut, Loss: max(a.Loss, b.Loss), Delay: max(a.Delay, b.Delay),
		Blocked: slices.Concat(a.Blocked, b.Blocked), Packets: slices.Concat(a.Packets, b.Packets),
	}
}

// passes reports whether a packet of that size is delivered. random is in [0, 1).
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

// conditions holds all conditions of a LAN. It is immutable.
type conditions struct {
	out, in map[*Machine]Condition
	between map[link]Condition
}

// link is the direction from one host to another.
type link struct{ from, to *Machine }

// of returns the combined condition of a link.
func (c *conditions) of(w link) Condition {
	if len(c.out)+len(c.in)+len(c.between) == 0 {
		return Condition{}
	}
	return combine(combine(c.out[w.from], c.in[w.to]), c.between[w])
}
