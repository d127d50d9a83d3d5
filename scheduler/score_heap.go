package scheduler

// scoreHeap keeps the nodes of each bucket of the spread, apart by the number of their scorers, in a heap by score: within one
// the order of the final scores does not depend on the boost. Above them a heap of their tops finds the best of all.
// Entries are never changed: what is rated anew gets another, and the old one is dropped when it comes to the top.
type scoreHeap struct {
	heaps []nodeHeap // maxScorers for each bucket
	stamp []uint32   // by node: that of its newest entry
	tops  nodeHeap   // the best of each heap with its final score
	fresh []uint32   // by heap: the stamp of its newest entry in tops
}

func newScoreHeap(r *ranker) *scoreHeap {
	buckets := 1
	if r.spread != nil {
		buckets = len(r.spread.boost)
	}
	o := &scoreHeap{heaps: make([]nodeHeap, maxScorers*buckets), stamp: make([]uint32, len(r.scorers)), fresh: make([]uint32, maxScorers*buckets)}
	for node, parts := range r.scorers {
		if parts > 0 {
			h := &o.heaps[o.heap(r, node)]
			*h = append(*h, scoredNode{r.score[node], int32(node), 0})
		}
	}
	for _, h := range o.heaps {
		h.heapify()
	}
	o.rebuildTops(r)
	return o
}

// heap is the position of the heap that a fitting node belongs to.
func (o *scoreHeap) heap(r *ranker, node int) int {
	return maxScorers*int(r.bucket(node)) + int(r.scorers[node]) - 1
}

// changed makes the node's newest rating count; alone says that the boosts of other buckets have not changed.
func (o *scoreHeap) changed(r *ranker, node int, onlyBucket bool) {
	o.stamp[node]++
	if r.scorers[node] > 0 {
		o.heaps[o.heap(r, node)].push(scoredNode{r.score[node], int32(node), o.stamp[node]})
	}
	if !onlyBucket {
		o.rebuildTops(r)
		return
	}
	// The node may have left one heap of its bucket for another.
	for heap := maxScorers * int(r.bucket(node)); heap < maxScorers*(int(r.bucket(node))+1); heap++ {
		o.fresh[heap]++
		if top, ok := o.top(r, heap); ok {
			o.tops.push(top)
		}
	}
}

// rebuildTops computes the final scores of all tops anew.
func (o *scoreHeap) rebuildTops(r *ranker) {
	o.tops = o.tops[:0]
	for heap := range o.heaps {
		if top, ok := o.top(r, heap); ok {
			o.tops = append(o.tops, top)
		}
	}
	o.tops.heapify()
}

// top is the best node of a heap with its final score, as an entry of tops.
func (o *scoreHeap) top(r *ranker, heap int) (scoredNode, bool) {
	h := &o.heaps[heap]
	for len(*h) > 0 && (*h)[0].stamp != o.stamp[(*h)[0].node] {
		h.pop()
	}
	if len(*h) == 0 {
		return scoredNode{}, false
	}
	best := (*h)[0]
	return scoredNode{finalScore(best.score, uint8(heap%maxScorers+1), r.boost(int(best.node))), best.node, o.fresh[heap]}, true
}

// best is the node with the highest final score, -1 if none fits.
func (o *scoreHeap) best(r *ranker) int {
	for len(o.tops) > 0 {
		top := o.tops[0]
		if node := int(top.node); r.scorers[node] > 0 && top.stamp == o.fresh[o.heap(r, node)] {
			return node
		}
		o.tops.pop()
	}
	return -1
}

// scoredNode is a node with its score at some time.
type scoredNode struct {
	score float64
	node  int32
	stamp uint32
}

func (a scoredNode) before(b scoredNode) bool {
	return a.score > b.score || a.score == b.score && a.node < b.node
}

// nodeHeap is a heap: the best comes first, of equal ones that of the first node.
type nodeHeap []scoredNode

// heapify makes a heap of anything.
func (h nodeHeap) heapify() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.siftDown(i)
	}
}

func (h *nodeHeap) push(entry scoredNode) {
	all := append(*h, entry)
	for i := len(all) - 1; i > 0 && all[i].before(all[(i-1)/2]); i = (i - 1) / 2 {
		all[i], all[(i-1)/2] = all[(i-1)/2], all[i]
	}
	*h = all
}

// pop drops the best.
func (h *nodeHeap) pop() {
	last := len(*h) - 1
	(*h)[0] = (*h)[last]
	*h = (*h)[:last]
	h.siftDown(0)
}

// siftDown moves the entry at i down to where it belongs.
func (h nodeHeap) siftDown(i int) {
	for {
		child := 2*i + 1
		if child >= len(h) {
			return
		}
		if child+1 < len(h) && h[child+1].before(h[child]) {
			child++
		}
		if !h[child].before(h[i]) {
			return
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
}
