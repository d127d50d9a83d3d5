// This file defines sets of ports.

package cluster

import (
	"slices"
	"strconv"
	"strings"
)

// MaxPort is the highest port number.
const MaxPort = 65535

// PortRange is an inclusive range of ports.
type PortRange struct{ First, Last uint16 }

// PortSet is a set of ports, stored as ascending ranges that neither overlap nor touch. The zero
// value is empty. A set is immutable: With and Without return a new one.
type PortSet []PortRange

// ParsePorts parses a list of ports and ranges such as "22,80-90". Spaces are allowed, and "" is
// the empty set.
func ParsePorts(text string) (PortSet, error) {
	var runs PortSet
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		low, high, isRange := strings.Cut(part, "-")
		first, err := parsePort(low)
		if err != nil {
			return nil, err
		}
		last := first
		if isRange {
			if last, err = parsePort(high); err != nil {
				return nil, err
			}
		}
		if last < first {
			return nil, Errorf(CodeInvalid, "parse ports %.40q: the end of the range is below its start", strings.TrimSpace(part))
		}
		runs = append(runs, PortRange{first, last})
	}
	return mergeRanges(runs), nil
}

func parsePort(text string) (uint16, error) {
	text = strings.TrimSpace(text)
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil || n == 0 {
		return 0, Errorf(CodeInvalid, "parse port %.20q: expected a number from 1 to %d", text, MaxPort)
	}
	return uint16(n), nil
}

// mergeRanges sorts the ranges in place, and merges those that overlap or touch.
func mergeRanges(runs PortSet) PortSet {
	slices.SortFunc(runs, func(a, b PortRange) int { return int(a.First) - int(b.First) })
	joined := runs[:0]
	for _, r := range runs {
		if n := len(joined); n > 0 && int(r.First) <= int(joined[n-1].Last)+1 {
			joined[n-1].Last = max(joined[n-1].Last, r.Last)
			continue
		}
		joined = append(joined, r)
	}
	return joined
}

// String returns the form that ParsePorts accepts.
func (s PortSet) String() string {
	var b strings.Builder
	for i, r := range s {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(int(r.First)))
		if r.Last > r.First {
			b.WriteString("-" + strconv.Itoa(int(r.Last)))
		}
	}
	return b.String()
}

// search returns the index of the first range that ends at or after the port.
func (s PortSet) search(port int) int {
	low, high := 0, len(s)
	for low < high {
		if mid := (low + high) / 2; int(s[mid].Last) < port {
			low = mid + 1
		} else {
			high = mid
		}
	}
	return low
}

// Has reports whether the port is in the set.
func (s PortSet) Has(port int) bool {
	i := s.search(port)
	return i < len(s) && int(s[i].First) <= port
}

// With returns the set with the port added.
func (s PortSet) With(port int) PortSet {
	if s.Has(port) {
		return s
	}
	run := PortRange{uint16(port), uint16(port)}
	from := s.search(port - 1)
	to := from
	if to < len(s) && int(s[to].Last) == port-1 {
		run.First = s[to].First
		to++
	}
	if to < len(s) && int(s[to].First) == port+1 {
		run.Last = s[to].Last
		to++
	}
	return s.splice(from, to, run)
}

// Plus returns the union of both sets.
func (s PortSet) Plus(other PortSet) PortSet {
	if len(s) == 0 || len(other) == 0 {
		return slices.Concat(s, other)
	}
	return mergeRanges(slices.Concat(s, other))
}

// Without returns the set with the port removed.
func (s PortSet) Without(port int) PortSet {
	if !s.Has(port) {
		return s
	}
	i := s.search(port)
	var rest PortSet
	if r := s[i]; int(r.First) < port {
		rest = append(rest, PortRange{r.First, uint16(port - 1)})
	}
	if r := s[i]; int(r.Last) > port {
		rest = append(rest, PortRange{uint16(port + 1), r.Last})
	}
	return s.splice(i, i+1, rest...)
}

// splice returns a copy of the set in which the given ranges replace s[from:to].
func (s PortSet) splice(from, to int, runs ...PortRange) PortSet {
	next := make(PortSet, 0, len(s)-(to-from)+len(runs))
	next = append(next, s[:from]...)
	next = append(next, runs...)
	return append(next, s[to:]...)
}

// NextFree returns the lowest port in first..last that is not in the set, or 0 if there is none.
func (s PortSet) NextFree(first, last int) int {
	i := s.search(first)
	if i < len(s) && int(s[i].First) <= first {
		first = int(s[i].Last) + 1
	}
	if first > last {
		return 0
	}
	return first
}

// Count returns the number of ports in first..last that are in the set.
func (s PortSet) Count(first, last int) int {
	if first > last {
		return 0
	}
	n := 0
	for i := s.search(first); i < len(s) && int(s[i].First) <= last; i++ {
		n += min(last, int(s[i].Last)) - max(first, int(s[i].First)) + 1
	}
	return n
}
