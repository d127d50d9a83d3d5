package scheduler

import (
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// minHeapPlacements is the number of placements from which on ordering all nodes once is cheaper than looking at all each time.
const minHeapPlacements = 20

// ranker finds the best node for each of many equal placements: instances of one group of one version of a job.
// A placement changes the score of its own node and the boosts of spreads, which all nodes of one bucket share;
// nothing else is computed again.
type ranker struct {
	p               *planner
	group           *cluster.TaskGroup
	filter          *nodeFilter
	ports           portAssigner
	need            cluster.Capacity
	count           float64 // how many instances are wanted in all
	index           int32   // of the instance, where they differ: see perAllocNeeds
	exclusiveReason string  // see planner.alone
	emptiest        bool    // node first

	grants grantAssigner // what tasks are granted

	feasible        []bool            // by node: ready and passing the filter
	score           []float64         // by node: the sum of the scorers but for the spread
	scorers         []uint8           // by node: how many scorers that is; 0: the placement does not fit
	volumeConflicts []string          // by node: see planner.holder; nil without volumes
	peers           []int32           // by node: live instances of the group
	jobPeers        []int32           // by node: of the whole job; nil unless they must be apart
	affinity        []float64         // by node: how much it suits; nil without affinities
	propertyCounts  []*propertyCounts // of the properties that only so many may share
	spread          *spreadScorer     // nil without spreads
	heap            *scoreHeap        // nil while nodes are scanned
}

// newRanker looks at the nodes for so many placements. index is that of the first.
func newRanker(p *planner, j *cluster.Job, g *cluster.TaskGroup, placements int, index int32) *ranker {
	r := &ranker{
		p:               p,
		group:           g,
		filter:          p.filter(j, g),
		ports:           newPortAssigner(g),
		need:            g.Resources(),
		count:           float64(max(1, g.Count)),
		index:           index,
		exclusiveReason: p.exclusiveVolumeReason(g),
		emptiest:        p.in.Config.SchedulerAlgorithm == cluster.AlgorithmSpread,
		grants:          newGrantAssigner(g, p.in.Config),
		feasible:        make([]bool, len(p.nodes)),
		score:           make([]float64, len(p.nodes)),
		scorers:         make([]uint8, len(p.nodes)),
		peers:           make([]int32, len(p.nodes)),
	}
	if r.filter.distinctJob || slices.ContainsFunc(r.filter.properties, func(p distinctProperty) bool { return p.wholeJob }) {
		r.jobPeers = make([]int32, len(p.nodes))
	}
	r.countPeers()
	for _, p := range r.filter.properties {
		r.propertyCounts = append(r.propertyCounts, newPropertyCounts(r, p))
	}
	score := newAffinity(j, g)
	if score != nil {
		r.affinity = make([]float64, len(p.nodes))
	}
	if len(g.Volumes) > 0 {
		r.volumeConflicts = make([]string, len(p.nodes))
	}
	for i := range p.nodes {
		n := p.nodes[i].Node
		r.feasible[i] = n.Ready() && r.filter.covers(n) && r.rejects(n) == ""
		if score != nil && r.feasible[i] {
			r.affinity[i] = score.score(n)
		}
		if r.feasible[i] && r.volumeConflicts != nil {
			r.volumeConflicts[i] = p.volumeConflict(g, index, n.ID)
		}
		r.rate(i)
	}
	if axes := append(slices.Clone(g.Spreads), j.Spreads...); len(axes) > 0 {
		r.spread = newSpreadScorer(r, axes)
	}
	if placements >= minHeapPlacements {
		r.heap = newScoreHeap(r)
	}
	return r
}

// rejects is what the node lacks, whatever runs there; "" if nothing.
func (r *ranker) rejects(n *cluster.Node) string {
	if reason := r.filter.rejects(n); reason != "" {
		return reason
	}
	if lack := r.p.volumeRejects(r.group, r.index, n); lack != "" {
		return lack
	}
	return r.grants.missing(n)
}

func (r *ranker) countPeers() {
	add := func(node int, group string) {
		if node < 0 {
			return
		}
		if group == r.group.Name {
			r.peers[node]++
		}
		if r.jobPeers != nil {
			r.jobPeers[node]++
		}
	}
	for _, a := range r.p.in.Allocs {
		if r.p.live(a) { // also if it is unknown and has a successor: with its node back it may stay
			add(r.p.node(a.NodeID), a.TaskGroup)
		}
	}
	for i := range r.p.plan.Places {
		add(r.p.node(r.p.plan.Places[i].NodeID), r.p.plan.Places[i].TaskGroup)
	}
}

// conflict is the constraint for which there are too many other instances on the node, or on those like it; "" if there is none.
func (r *ranker) conflict(node int) string {
	if r.filter.distinctGroup && r.peers[node] > 0 || r.filter.distinctJob && r.jobPeers[node] > 0 {
		return cluster.OperandDistinctHosts
	}
	for _, q := range r.propertyCounts {
		if q.full(node) {
			return q.text
		}
	}
	if r.peers[node] > 0 && r.exclusiveReason != "" {
		return r.exclusiveReason
	}
	if r.volumeConflicts == nil {
		return ""
	}
	return r.volumeConflicts[node]
}

// rate computes the node's score anew.
func (r *ranker) rate(node int) {
	r.scorers[node] = 0
	if !r.feasible[node] || r.conflict(node) != "" {
		return
	}
	n := &r.p.nodes[node]
	total, rest, need := n.Schedulable(), n.free(), r.grants.totalNeed(r.need, n)
	if rest.Lacking(need) != "" || !r.ports.lacks(n).none() || r.grants.lacks(n) != "" {
		return
	}
	rest = rest.Minus(need)
	sum, parts := binPackScore(rest, total), uint8(1)
	if r.emptiest {
		sum = 1 - sum
	}
	if score, says := r.grants.deviceScore(n); says {
		sum, parts = sum+score, parts+1
	}
	if r.affinity != nil { // 0 counts too: in the mean, little would else be worse than nothing
		sum, parts = sum+r.affinity[node], parts+1
	}
	if peers := r.peers[node]; peers > 0 {
		if sum > 0 { // else the mean would be better with it than without
			parts++
		}
		sum -= float64(peers+1) / r.count
	}
	r.score[node], r.scorers[node] = math.Round(sum*scoreResolution)/scoreResolution, parts
}

// maxScorers is how many scorers may say something of a node, but for the spread: packing, other instances, affinity to it and to its devices.
const maxScorers = 4

// scoreResolution is how many different scores there are between 0 and 1. What differs by less, as sums in another order do, is equal.
const scoreResolution = 1 << 30

// binPackScore is how well a node is filled when the rest of its total stays free: 1 when it is full, 0 when it is empty.
func binPackScore(rest, total cluster.Capacity) float64 {
	fit := 20 - (powerOfTen(fraction(rest.CPU, total.CPU)) + powerOfTen(fraction(rest.MemoryMB, total.MemoryMB)))
	return max(0, min(18, fit)) / 18
}

func fraction(part, whole int) float64 {
	if whole <= 0 {
		return 0
	}
	return float64(part) / float64(whole)
}

// powers holds 10^x for x from 0 to 1 in equal steps.
var powers = func() (table [1026]float64) {
	for i := range table {
		table[i] = math.Pow(10, float64(i)/1024)
	}
	return table
}()

// powerOfTen is 10^x for x in [0, 1], exact to six digits and much faster than math.Pow.
func powerOfTen(x float64) float64 {
	x = max(0, min(1, x)) * 1024
	i := int(x)
	return powers[i] + (x-float64(i))*(powers[i+1]-powers[i])
}

// finalScore is the mean of the scorers, sum of parts of them, and, if it says anything, of that and the spread's boost: which
// so counts the same for all nodes of a bucket, however many scorers have something to say of each.
func finalScore(sum float64, parts uint8, boost float64) float64 {
	mean := sum / float64(parts)
	if boost == 0 {
		return mean
	}
	return (mean + boost) / 2
}

// changed rates the node anew after its load or its number of instances changed by delta.
func (r *ranker) changed(node int, delta int32) {
	r.peers[node] += delta
	if r.jobPeers != nil {
		r.jobPeers[node] += delta
	}
	for _, q := range r.propertyCounts {
		for _, like := range q.add(node, delta) {
			r.rate(int(like))
			if r.heap != nil {
				r.heap.changed(r, int(like), true)
			}
		}
	}
	r.rate(node)
	onlyBucket := r.spread == nil || r.spread.add(node, int(delta))
	if r.heap != nil {
		r.heap.changed(r, node, onlyBucket)
	}
}

// best is the node to place the next instance on, -1 if it fits nowhere. Nodes to avoid are penalised, not excluded.
// Of equal ones it is the first.
func (r *ranker) best(avoid []int) int {
	if r.heap != nil && len(avoid) == 0 {
		return r.heap.best(r)
	}
	best, at := math.Inf(-1), -1
	for node, parts := range r.scorers {
		if parts == 0 {
			continue
		}
		sum := r.score[node]
		if len(avoid) > 0 && slices.Contains(avoid, node) {
			sum, parts = sum-1, parts+1
		}
		if score := finalScore(sum, parts, r.boost(node)); score > best {
			best, at = score, node
		}
	}
	return at
}

func (r *ranker) boost(node int) float64 {
	if r.spread == nil {
		return 0
	}
	return r.spread.boost[r.spread.bucket[node]]
}

// bucket is the node's bucket of the spread, 0 without one.
func (r *ranker) bucket(node int) int32 {
	if r.spread == nil {
		return 0
	}
	return r.spread.bucket[node]
}
