package scheduler

// scoreHeap finds the best node without scanning all of them. It keeps one heap per spread bucket
// and number of scorers, within which the order does not depend on the boost, and a heap of their
// tops. Entries are immutable: a rescored node gets a new entry, and the old one is dropped when it
// reaches the top.
type scoreHeap struct {
	heaps []nodeHeap // maxScorers heaps per bucket
	stamp []uint32   // by node: the stamp of its newest entry
	tops  nodeHeap   // the best entry of each heap, with its final score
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

// heap returns the index of the heap for a node on which the placement fits.
func (s *scoreHeap) heap(r *ranker, node int) int {
	return maxScorers*int(r.bucket(node)) + int(r.scorers[node]) - 1
}

// changed records the node's new score. onlyBucket reports that the boosts of other buckets are
// unchanged.
func (s *scoreHeap) changed(r *ranker, node int, onlyBucket bool) {
	s.stamp[node]++
	if r.scorers[node] > 0 {
		s.heaps[s.heap(r, node)].push(scoredNode{r.score[node], int32(node), s.stamp[node]})
	}
	if !onlyBucket {
		s.rebuildTops(r)
		return
	}
	// The node may have moved to another heap of its bucket.
	for heap := maxScorers * int(r.bucket(node)); heap < maxScorers*(int(r.bucket(node))+1); heap++ {
		s.fresh[heap]++
		if top, ok := s.top(r, heap); ok {
			s.tops.push(top)
		}
	}
}

// rebuildTops recomputes the final scores of all tops.
func (s *scoreHeap) rebuildTops(r *ranker) {
	s.tops = s.tops[:0]
	for heap := range s.heaps {
		if top, ok := s.top(r, heap); ok {
			s.tops = append(s.tops, top)
		}
	}
	s.tops.heapify()
}

// top returns the best node of a heap with its final score, as an entry for tops.
func (s *scoreHeap) top(r *ranker, heap int) (scoredNode, bool) {
	h := &s.heaps[heap]
	for len(*h) > 0 && (*h)[0].stamp != s.stamp[(*h)[0].node] {
		h.pop()
	}
	if len(*h) == 0 {
		return scoredNode{}, false
	}
	best := (*h)[0]
	return scoredNode{finalScore(best.score, uint8(heap%maxScorers+1), r.boost(int(best.node))), best.node, s.fresh[heap]}, true
}

// best returns the node with the highest final score, or -1 if none fits.
func (s *scoreHeap) best(r *ranker) int {
	for len(s.tops) > 0 {
		top := s.tops[0]
		if node := int(top.node); r.scorers[node] > 0 && top.stamp == s.fresh[s.heap(r, node)] {
			return node
		}
		s.tops.pop()
	}
	return -1
}

// scoredNode is a node with its score at one point in time.
type scoredNode struct {
	score float64
	node  int32
	stamp uint32
}

func (n scoredNode) before(b scoredNode) bool {
	return n.score > b.score || n.score == b.score && n.node < b.node
}

// nodeHeap is a max-heap by score. Ties go to the lower node index.
type nodeHeap []scoredNode

// heapify establishes the heap order.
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

// pop removes the best entry.
func (h *nodeHeap) pop() {
	last := len(*h) - 1
	(*h)[0] = (*h)[last]
	*h = (*h)[:last]
	h.siftDown(0)
}

// siftDown moves the entry at i down to its place.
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
