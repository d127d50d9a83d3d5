// This file scores and ranks nodes by bin packing, job anti-affinity, affinity and spread.

package scheduler

import (
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/balance"
)

// minHeapPlacements is the number of placements from which building a heap is cheaper than scanning
// all nodes each time.
const minHeapPlacements = 20

// ranker finds the best node for each of many identical placements: allocations of one group of one
// job version. A placement changes only its node's score and the spread boosts, which are shared
// per bucket, so nothing else is recomputed.
type ranker struct {
	p               *planner
	group           *cluster.TaskGroup
	filter          *nodeFilter
	ports           portAssigner
	need            cluster.Capacity
	count           float64    // the group's desired count
	index           int32      // the allocation index, if it matters; see perAllocNeeds
	exclusiveReason *rejection // see planner.exclusiveVolumeReason
	emptiest        bool       // prefer the emptiest node (spread algorithm)
	overcommits     bool       // a task can use more memory than it reserves

	grants grantAssigner // assigns the tasks' grants

	feasibility     []feasibility     // by node: the cache of isFeasible
	score           []float64         // by node: the sum of all scorers except spread
	scorers         []uint8           // by node: the number of scorers in that sum; 0 if the placement does not fit
	volumeConflicts []*rejection      // by node: see planner.volumeConflict; nil without volumes
	writerConflicts []*rejection      // by node: see avoidWriters; nil without volumes
	peers           []int32           // by node: the group's live allocations
	jobPeers        []int32           // by node: the job's live allocations; nil unless a constraint needs it
	affinity        []float64         // by node: its affinity score; nil without affinities
	propertyCounts  []*propertyCounts // one per distinct_property constraint
	spread          *spreadScorer     // nil without spreads
	heap            *scoreHeap        // nil if nodes are scanned instead
	preemptions     []preemptionCache // by node; nil until a placement has to preempt
}

// newRanker scores the nodes for the given number of placements. index is that of the first
// allocation.
func newRanker(p *planner, j *cluster.Job, g *cluster.TaskGroup, placements int, index int32) *ranker {
	r := &ranker{
		p:               p,
		group:           g,
		filter:          p.filter(j, g),
		ports:           newPortAssigner(g, p.in.NodePorts),
		need:            g.Resources(),
		count:           float64(max(1, g.Count)),
		index:           index,
		exclusiveReason: p.exclusiveVolumeReason(g),
		emptiest:        p.in.Config.SchedulerAlgorithm == cluster.AlgorithmSpread,
		overcommits:     slices.ContainsFunc(g.Tasks, canExceedReservation),
		grants:          newGrantAssigner(g, p.in.Config),
		feasibility:     make([]feasibility, len(p.nodes)),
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
	if len(g.Volumes) > 0 || len(g.ScratchVolumes) > 0 {
		r.volumeConflicts = make([]*rejection, len(p.nodes))
	}
	for i := range p.nodes {
		n := p.nodes[i].Node
		if score != nil && r.isFeasible(i) {
			r.affinity[i] = score.score(n)
		}
		if r.volumeConflicts != nil && r.isFeasible(i) {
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

// feasibility is a node's result of ranker.isFeasible.
type feasibility uint8

const (
	feasibilityUnknown feasibility = iota
	feasibleNode
	infeasibleNode
)

// isFeasible reports whether the node is ready and accepted by the filter. It is computed on first
// use, because it costs several times as much as finding that a node is full, which bin packing
// makes most nodes.
func (r *ranker) isFeasible(node int) bool {
	if r.feasibility[node] == feasibilityUnknown {
		r.feasibility[node] = infeasibleNode
		if n := r.p.nodes[node].Node; n.Ready() && r.filter.covers(n) && r.rejects(n) == nil {
			r.feasibility[node] = feasibleNode
		}
	}
	return r.feasibility[node] == feasibleNode
}

// rejects returns why the node is infeasible, regardless of its allocations, or nil.
func (r *ranker) rejects(n *cluster.Node) *rejection {
	if reason := r.filter.rejects(n); reason != nil {
		return reason
	}
	if lack := r.p.volumeRejects(r.group, r.index, n); lack != nil {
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
		if r.p.live(a) { // even if it is unknown and replaced, because it can stay if its node returns
			add(r.p.node(a.NodeID), a.TaskGroup)
		}
	}
	for i := range r.p.plan.Places {
		add(r.p.node(r.p.plan.Places[i].NodeID), r.p.plan.Places[i].TaskGroup)
	}
}

// conflict returns the constraint or volume that other allocations on the node, or on nodes like
// it, would violate, or nil.
func (r *ranker) conflict(node int) *rejection {
	if r.filter.distinctGroup && r.peers[node] > 0 || r.filter.distinctJob && r.jobPeers[node] > 0 {
		return distinctHosts
	}
	for _, q := range r.propertyCounts {
		if q.full(node) {
			return q.reason
		}
	}
	if r.peers[node] > 0 && r.exclusiveReason != nil {
		return r.exclusiveReason
	}
	if r.writerConflicts != nil && r.writerConflicts[node] != nil {
		return r.writerConflicts[node]
	}
	if r.volumeConflicts == nil {
		return nil
	}
	return r.volumeConflicts[node]
}

// rate recomputes the node's score.
func (r *ranker) rate(node int) {
	r.scorers[node] = 0
	n := &r.p.nodes[node]
	total, rest, need := n.Schedulable(), n.free(), r.grants.totalNeed(r.need, n)
	if rest.Lacking(need) != "" || !r.isFeasible(node) || r.conflict(node) != nil || !r.ports.lacks(n).none() || r.grants.lacks(n) != "" {
		return
	}
	rest = rest.Minus(need)
	sum, parts := binPackScore(rest, total), uint8(1)
	if r.emptiest {
		sum = 1 - sum
		if counts := r.p.in.VolumeCounts; counts != nil {
			sum /= 1 + balance.VolumeCounts(counts).LoadWithNew(n.Node)
		}
	}
	if r.lowOnMemory(node) {
		sum -= lowMemoryPenalty
	}
	if score, message := r.grants.deviceScore(n); message {
		sum, parts = sum+score, parts+1
	}
	if r.affinity != nil { // 0 counts too, or a low affinity would lower the mean more than none
		sum, parts = sum+r.affinity[node], parts+1
	}
	if peers := r.peers[node]; peers > 0 {
		if sum > 0 { // otherwise the extra term would raise a negative mean
			parts++
		}
		sum -= float64(peers+1) / r.count
	}
	r.score[node], r.scorers[node] = math.Round(sum*scoreResolution)/scoreResolution, parts
}

// lowMemoryPenalty outweighs the algorithm's score together with job anti-affinity or an affinity.
const lowMemoryPenalty = 2

// canExceedReservation reports whether the task is a container whose memory limit is missing or above
// its reservation. Compose services and pods that reserve nothing are: they get a nominal reservation.
func canExceedReservation(t cluster.Task) bool {
	return t.HasUnlimitedMemory() || t.MemoryHardLimitMB() > t.Resources.MemoryMB
}

// lowOnMemory reports whether the group avoids the node because its memory is used up.
func (r *ranker) lowOnMemory(node int) bool { return r.overcommits && r.p.nodes[node].LowOnMemory }

// maxScorers is the number of scorers apart from spread: bin packing, job anti-affinity, node
// affinity and device affinity.
const maxScorers = 4

// scoreResolution is the number of distinct scores from 0 to 1. Smaller differences, such as
// rounding errors, count as ties.
const scoreResolution = 1 << 30

// binPackScore rates a node that would have rest of its total free: 1 if it is full, and 0 if it is
// empty.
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

// powerOfTen returns 10^x for x in [0, 1], accurate to six digits and much faster than math.Pow.
func powerOfTen(x float64) float64 {
	x = max(0, min(1, x)) * 1024
	i := int(x)
	return powers[i] + (x-float64(i))*(powers[i+1]-powers[i])
}

// finalScore returns the mean of the scorers, averaged with the spread boost if that is not zero.
// The boost therefore has the same weight for all nodes of a bucket, however many scorers each has.
func finalScore(sum float64, parts uint8, boost float64) float64 {
	mean := sum / float64(parts)
	if boost == 0 {
		return mean
	}
	return (mean + boost) / 2
}

// changed rescores the node after its load changed and its allocation count changed by delta.
func (r *ranker) changed(node int, delta int32) {
	r.peers[node] += delta
	if r.preemptions != nil {
		r.preemptions[node] = preemptionCache{}
	}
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

// best returns the node for the next allocation, or -1 if it fits nowhere. Nodes in avoid are
// penalized, not excluded. Ties go to the first node.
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

// bucket returns the node's spread bucket, or 0 without a spread.
func (r *ranker) bucket(node int) int32 {
	if r.spread == nil {
		return 0
	}
	return r.spread.bucket[node]
}
