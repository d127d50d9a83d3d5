package scheduler

import (
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// spreadScorer scores how a group's allocations are spread over the values of node attributes.
// Nodes with the same value for every attribute form a bucket, and each bucket has one boost.
type spreadScorer struct {
	axes    []spreadAxis
	bucket  []int32   // by node
	members [][]int32 // by bucket: its value on each axis, or noValue
	boost   []float64 // by bucket
}

const noValue = -1

// spreadAxis is one attribute to spread over.
type spreadAxis struct {
	weight  float64   // its fraction of all weights
	counts  []int     // by value: live allocations
	offered []bool    // by value: a feasible node has it
	desired []float64 // by value: the target count, which free values share; nil for an even spread
	free    []bool    // by value: it has no target; nil for an even spread
	rest    int       // live allocations on the free values
	least   int       // the lowest count among offered values without a target
	atLeast int       // the number of values with that count
}

func newSpreadScorer(r *ranker, wanted []cluster.Spread) *spreadScorer {
	s := &spreadScorer{axes: make([]spreadAxis, len(wanted)), bucket: make([]int32, len(r.p.nodes))}
	names := make([][]string, len(wanted))
	known := make([]map[string]int32, len(wanted))
	weights := 0
	for i, w := range wanted {
		weights += w.Weight
		known[i] = map[string]int32{}
	}
	buckets := map[string]int32{}
	values := make([]int32, len(wanted))
	var key []byte
	for node := range r.p.nodes {
		key = key[:0]
		for i, w := range wanted {
			values[i] = noValue
			if text, ok := r.p.nodes[node].Resolve(w.Attribute); ok {
				id, seen := known[i][text]
				if !seen {
					id = int32(len(names[i]))
					known[i][text] = id
					names[i] = append(names[i], text)
					s.axes[i].counts = append(s.axes[i].counts, 0)
					s.axes[i].offered = append(s.axes[i].offered, false)
				}
				values[i] = id
				s.axes[i].counts[id] += int(r.peers[node])
				s.axes[i].offered[id] = s.axes[i].offered[id] || r.isFeasible(node)
			}
			key = append(key, byte(values[i]), byte(values[i]>>8), byte(values[i]>>16), byte(values[i]>>24))
		}
		b, seen := buckets[string(key)]
		if !seen {
			b = int32(len(s.members))
			buckets[string(key)] = b
			s.members = append(s.members, slices.Clone(values))
		}
		s.bucket[node] = b
	}
	for i, w := range wanted {
		s.axes[i].weight = float64(w.Weight) / float64(max(1, weights))
		s.axes[i].desired, s.axes[i].free = targetCounts(w, names[i], r.count)
	}
	s.boost = make([]float64, len(s.members))
	s.compute()
	return s
}

// targetCounts returns the desired number of allocations for each value, and which values have no
// target. Those share the remainder. Both results are nil without targets.
func targetCounts(w cluster.Spread, values []string, count float64) (desired []float64, free []bool) {
	if len(w.SpreadTarget) == 0 {
		return nil, nil
	}
	rest := 100
	for _, target := range w.SpreadTarget {
		rest -= target.Percent
	}
	desired, free = make([]float64, len(values)), make([]bool, len(values))
	for i, value := range values {
		percent := rest
		free[i] = true
		for _, target := range w.SpreadTarget {
			if target.Value == value {
				percent, free[i] = target.Percent, false
			}
		}
		desired[i] = float64(percent) / 100 * count
	}
	return desired, free
}

// add changes the node's allocation count, and reports whether all other buckets' boosts are
// unchanged.
func (s *spreadScorer) add(node, delta int) (alone bool) {
	if delta == 0 {
		return true
	}
	bucket := s.bucket[node]
	for i, value := range s.members[bucket] {
		if value != noValue {
			s.axes[i].counts[value] += delta
		}
	}
	if a := &s.axes[0]; len(s.axes) == 1 && a.othersUnchanged(s.members[bucket][0], delta) {
		s.boost[bucket] = a.boost(s.members[bucket][0])
		return true
	}
	s.compute()
	return false
}

// compute recalculates every bucket's boost.
func (s *spreadScorer) compute() {
	clear(s.boost)
	for i := range s.axes {
		a := &s.axes[i]
		a.recount()
		for b, values := range s.members {
			s.boost[b] += a.boost(values[i])
		}
	}
}

// recount updates rest, least and atLeast. Without targets, all values are free.
func (a *spreadAxis) recount() {
	a.least, a.atLeast, a.rest = math.MaxInt, 0, 0
	for value, count := range a.counts {
		if a.hasTarget(int32(value)) {
			continue
		}
		a.rest += count
		switch {
		case !a.offered[value]:
		case count < a.least:
			a.least, a.atLeast = count, 1
		case count == a.least:
			a.atLeast++
		}
	}
}

// hasTarget reports whether the value has a target.
func (a *spreadAxis) hasTarget(value int32) bool { return a.free != nil && !a.free[value] }

// othersUnchanged reports whether the boosts of all other values stay the same after this value's
// count changed by delta.
func (a *spreadAxis) othersUnchanged(value int32, delta int) bool {
	switch {
	case value == noValue || a.hasTarget(value):
		return true
	case a.free != nil:
		return false
	case !a.offered[value]:
		return true
	}
	count := a.counts[value]
	if delta == 1 && count == a.least+1 && a.atLeast > 1 {
		a.atLeast--
		return true
	}
	return delta == 1 && count > a.least+1
}

// excessPenalty is the cost of one allocation too many on a value. It exceeds the combined range of
// bin packing and job anti-affinity.
const excessPenalty = 3

// boost scores one more allocation on the value. Without targets, it is 0 for the values with the
// fewest allocations and negative for the others. With targets, it falls from 1 to 0 as the share
// fills, and is negative beyond. Free values share one target, with a slight preference for those
// with fewer allocations. A node without the attribute then scores like one allocation too many.
func (a *spreadAxis) boost(value int32) float64 {
	switch {
	case value == noValue && a.desired == nil:
		return -1
	case value == noValue:
		return -2 * excessPenalty * a.weight
	case a.desired == nil:
		return -excessPenalty * float64(a.counts[value]-a.least) * a.weight
	case a.hasTarget(value):
		return targetBoost(a.desired[value], a.counts[value]+1) * a.weight
	}
	crowd := float64(max(0, a.counts[value]-a.least))
	return (targetBoost(a.desired[value], a.rest+1) - crowd/(1+crowd)) * a.weight
}

// targetBoost scores the count-th allocation against a desired count.
func targetBoost(desired float64, count int) float64 {
	next := float64(count)
	if next > desired {
		return -excessPenalty * (1 + next - desired)
	}
	return (desired - next) / desired
}
