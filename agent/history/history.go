// Package history keeps figures for some hours in little memory. It measures nothing and knows no clock: who measures says when an interval has
// passed.
//
// A value takes two bytes, and a series at most Points of them: 1.4 kB. A book has at most Most series, together 8.6 MB.
package history

import (
	"math"
	"slices"
)

const (
	// Points is how many values a series keeps: six hours of them, if one is measured every half minute.
	Points = 720
	// Most is how many series a book keeps. They are enough for a thousand tasks.
	Most = 6000
)

// series are the newest values of a figure, as a ring once there are Points of them.
type series struct {
	packed []uint16
	oldest int    // where the ring begins
	last   uint64 // interval of the newest value
}

func (s *series) push(p uint16) {
	if len(s.packed) < Points {
		if len(s.packed) == cap(s.packed) {
			grown := make([]uint16, len(s.packed), min(max(2*len(s.packed), 16), Points))
			copy(grown, s.packed)
			s.packed = grown
		}
		s.packed = append(s.packed, p)
		return
	}
	s.packed[s.oldest] = p
	s.oldest = (s.oldest + 1) % Points
}

// add is the value of an interval, the first that is told; those between it and the last are not known.
func (s *series) add(interval uint64, value float64) {
	if len(s.packed) > 0 {
		if interval == s.last {
			return
		}
		for range min(interval-s.last-1, Points) {
			s.push(packedUnknown)
		}
	}
	s.push(pack(value))
	s.last = interval
}

// values are those up to an interval, the oldest first, without what is older than Points intervals.
func (s *series) values(until uint64) []float64 {
	all := make([]float64, 0, len(s.packed))
	for i := range s.packed {
		all = append(all, unpack(s.packed[(s.oldest+i)%len(s.packed)]))
	}
	for range min(until-s.last, Points) {
		all = append(all, Unknown)
	}
	return all[max(len(all)-Points, 0):]
}

// Unknown is a value that was not measured.
const Unknown = -1

const (
	packedUnknown = math.MaxUint16
	mantissaBits  = 10   // bits of the number; the others are how often it is doubled
	scale         = 64   // 1 is kept as that
	maxValue      = 1e20 // all above is kept as that
)

// pack makes two bytes of a value: what is below 32 is exact to a 64th, all else to a 2,000th of itself.
func pack(value float64) uint16 {
	if !(value >= 0) {
		return packedUnknown
	}
	value, exponent := min(value, maxValue)*scale, 0
	for math.Round(value) >= 2<<mantissaBits {
		value, exponent = value/2, exponent+1
	}
	whole := uint16(math.Round(value))
	if whole < 1<<mantissaBits {
		return whole
	}
	return uint16(exponent+1)<<mantissaBits | whole&(1<<mantissaBits-1)
}

func unpack(p uint16) float64 {
	if p == packedUnknown {
		return Unknown
	}
	whole, exponent := int(p&(1<<mantissaBits-1)), int(p>>mantissaBits)
	if exponent > 0 {
		whole, exponent = whole|1<<mantissaBits, exponent-1
	}
	return math.Ldexp(float64(whole), exponent) / scale
}

// Book has series of owners, such as a machine and what runs on it, by names of which the owner has each once. It is for one goroutine at a time.
type Book[Owner, Name comparable] struct {
	interval uint64
	count    int // of series
	owners   map[Owner]*ownerSeries[Name]
}

type ownerSeries[Name comparable] struct {
	names  []Name // in the order in which they came
	series []series
	last   uint64 // interval of the newest value of any
}

// Next begins an interval. What has been measured no more for Points of them is forgotten.
func (b *Book[Owner, Name]) Next() {
	b.interval++
	for owner, o := range b.owners {
		if b.interval-o.last >= Points {
			b.Forget(owner)
		}
	}
}

// Add keeps a value of this interval; one below 0 is Unknown. It reports whether there is room: what has ended makes some, that first which ended first.
func (b *Book[Owner, Name]) Add(owner Owner, name Name, value float64) bool {
	o := b.owners[owner]
	at := -1
	if o != nil {
		at = slices.Index(o.names, name)
	}
	if at < 0 {
		if value < 0 { // a figure that nobody knows takes no room
			return true
		}
		if b.count >= Most && !b.evictOldest() {
			return false
		}
		if b.owners == nil {
			b.owners = map[Owner]*ownerSeries[Name]{}
		}
		if o == nil {
			o = &ownerSeries[Name]{}
			b.owners[owner] = o
		}
		at = len(o.names)
		o.names, o.series = append(o.names, name), append(o.series, series{})
		b.count++
	}
	o.last = b.interval
	o.series[at].add(b.interval, value)
	return true
}

// evictOldest forgets who ended first, if anybody did: who has had no value in this interval or the last.
func (b *Book[Owner, Name]) evictOldest() bool {
	var first Owner
	since := b.interval
	for owner, o := range b.owners {
		if o.last+1 < b.interval && o.last < since {
			first, since = owner, o.last
		}
	}
	if since == b.interval {
		return false
	}
	b.Forget(first)
	return true
}

// Forget drops all series of an owner.
func (b *Book[Owner, Name]) Forget(owner Owner) {
	if o := b.owners[owner]; o != nil {
		b.count -= len(o.series)
		delete(b.owners, owner)
	}
}

// Owners are all that have series, in no order.
func (b *Book[Owner, Name]) Owners() []Owner {
	all := make([]Owner, 0, len(b.owners))
	for owner := range b.owners {
		all = append(all, owner)
	}
	return all
}

// Read hands over each series of an owner, in the order in which they came: the oldest value first, the last of this interval.
func (b *Book[Owner, Name]) Read(owner Owner, each func(Name, []float64)) {
	if o := b.owners[owner]; o != nil {
		for i, name := range o.names {
			each(name, o.series[i].values(b.interval))
		}
	}
}
