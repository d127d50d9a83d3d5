// Package history is a compact in-memory time series store for a few hours of metrics. It takes no
// measurements and has no clock: the caller starts each interval.
//
// A value takes two bytes, and a series has at most [MaxPoints] values (1.4 kB). A [Store] has at most
// [MaxSeries] series (8.6 MB in total).
package history

import (
	"maps"
	"math"
	"slices"
)

const (
	// MaxPoints is the number of values that a series keeps: six hours at one value every 30 seconds.
	MaxPoints = 720
	// MaxSeries is the maximum number of series in a [Store]. It is enough for a thousand tasks.
	MaxSeries = 6000
)

// series holds the newest values of a metric. It becomes a ring buffer once it has [MaxPoints] values.
type series struct {
	packed []uint16
	oldest int    // index of the oldest value in the ring
	last   uint64 // interval of the newest value
}

func (s *series) push(p uint16) {
	if len(s.packed) < MaxPoints {
		if len(s.packed) == cap(s.packed) {
			grown := make([]uint16, len(s.packed), min(max(2*len(s.packed), 16), MaxPoints))
			copy(grown, s.packed)
			s.packed = grown
		}
		s.packed = append(s.packed, p)
		return
	}
	s.packed[s.oldest] = p
	s.oldest = (s.oldest + 1) % MaxPoints
}

// add records the value of an interval. Only the first value per interval counts. Skipped intervals
// are recorded as unknown.
func (s *series) add(interval uint64, value float64) {
	if len(s.packed) > 0 {
		if interval == s.last {
			return
		}
		for range min(interval-s.last-1, MaxPoints) {
			s.push(packedUnknown)
		}
	}
	s.push(pack(value))
	s.last = interval
}

// values returns the values up to the interval until, oldest first, for at most [MaxPoints] intervals.
func (s *series) values(until uint64) []float64 {
	all := make([]float64, 0, len(s.packed))
	for i := range s.packed {
		all = append(all, unpack(s.packed[(s.oldest+i)%len(s.packed)]))
	}
	for range min(until-s.last, MaxPoints) {
		all = append(all, Unknown)
	}
	return all[max(len(all)-MaxPoints, 0):]
}

// Unknown marks a value that was not measured.
const Unknown = -1

const (
	packedUnknown = math.MaxUint16
	mantissaBits  = 10   // the remaining bits are the exponent
	scale         = 64   // fixed-point factor: 1 is stored as 64
	maxValue      = 1e20 // larger values are clamped
)

// pack encodes a value as a 16-bit float. Values below 32 are exact to 1/64, and larger ones have a
// relative error of at most 1/2,000.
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

// Store stores time series by owner, such as a node or a task, and by metric name. It is not safe
// for concurrent use.
type Store[Owner, Name comparable] struct {
	interval uint64
	count    int // number of series
	owners   map[Owner]*ownerSeries[Name]
}

type ownerSeries[Name comparable] struct {
	names  []Name // in insertion order
	series []series
	last   uint64 // interval of the newest value in any series
}

// Next starts a new interval. It removes owners that have had no value for [MaxPoints] intervals.
func (s *Store[Owner, Name]) Next() {
	s.interval++
	for owner, o := range s.owners {
		if s.interval-o.last >= MaxPoints {
			s.Forget(owner)
		}
	}
}

// Add records a value for the current interval. A negative value means Unknown. If the store is
// full, Add evicts the owner that has been inactive longest. It reports false if no owner can be
// evicted.
func (s *Store[Owner, Name]) Add(owner Owner, name Name, value float64) bool {
	o := s.owners[owner]
	at := -1
	if o != nil {
		at = slices.Index(o.names, name)
	}
	if at < 0 {
		if value < 0 { // do not create a series for an unknown value
			return true
		}
		if s.count >= MaxSeries && !s.evictOldest() {
			return false
		}
		if s.owners == nil {
			s.owners = map[Owner]*ownerSeries[Name]{}
		}
		if o == nil {
			o = &ownerSeries[Name]{}
			s.owners[owner] = o
		}
		at = len(o.names)
		o.names, o.series = append(o.names, name), append(o.series, series{})
		s.count++
	}
	o.last = s.interval
	o.series[at].add(s.interval, value)
	return true
}

// Restore adds a series with values that Read has returned: the last one belongs to the current
// interval. It is for a new store, before the first call of Next or Add.
func (s *Store[Owner, Name]) Restore(owner Owner, name Name, values []float64) {
	values = values[max(len(values)-MaxPoints, 0):]
	newest := uint64(0)
	if o := s.owners[owner]; o != nil {
		if slices.Contains(o.names, name) {
			return
		}
		newest = o.last
	}
	if s.count < MaxSeries {
		for i, value := range values {
			if s.interval = uint64(MaxPoints - len(values) + i + 1); value >= 0 {
				s.Add(owner, name, value)
			}
		}
	}
	if o := s.owners[owner]; o != nil {
		o.last = max(o.last, newest)
	}
	s.interval = MaxPoints
}

// evictOldest removes the owner that has been inactive longest, and reports whether there was one.
// An owner is inactive if it has no value in the current or the previous interval.
func (s *Store[Owner, Name]) evictOldest() bool {
	var first Owner
	since := s.interval
	for owner, o := range s.owners {
		if o.last+1 < s.interval && o.last < since {
			first, since = owner, o.last
		}
	}
	if since == s.interval {
		return false
	}
	s.Forget(first)
	return true
}

// Forget removes all series of an owner.
func (s *Store[Owner, Name]) Forget(owner Owner) {
	if o := s.owners[owner]; o != nil {
		s.count -= len(o.series)
		delete(s.owners, owner)
	}
}

// Owners returns all owners that have series, in no particular order.
func (s *Store[Owner, Name]) Owners() []Owner {
	return slices.Collect(maps.Keys(s.owners))
}

// Read calls each for every series of the owner, in insertion order. The values run from the oldest
// to the current interval.
func (s *Store[Owner, Name]) Read(owner Owner, each func(Name, []float64)) {
	if o := s.owners[owner]; o != nil {
		for i, name := range o.names {
			each(name, o.series[i].values(s.interval))
		}
	}
}
