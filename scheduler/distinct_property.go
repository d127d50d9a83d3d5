package scheduler

import (
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// distinctProperty is a distinct_property constraint: it limits the allocations of a group, or of
// its job, per value of a node attribute.
type distinctProperty struct {
	reason    *rejection
	attribute string
	limit     int
	wholeJob  bool
}

// newDistinctProperty parses a distinct_property constraint.
func newDistinctProperty(c cluster.Constraint, wholeJob bool) distinctProperty {
	limit, err := strconv.Atoi(c.RTarget)
	if err != nil || limit < 1 {
		limit = 1
	}
	return distinctProperty{constraintRejection(c), c.LTarget, limit, wholeJob}
}

// propertyCounts counts the allocations for each value of a property.
type propertyCounts struct {
	distinctProperty
	value  []int32   // by node: its value, or noValue
	counts []int     // by value
	nodes  [][]int32 // by value: the nodes that have it
}

func newPropertyCounts(r *ranker, of distinctProperty) *propertyCounts {
	q := &propertyCounts{distinctProperty: of, value: make([]int32, len(r.p.nodes))}
	known := map[string]int32{}
	for node := range r.p.nodes {
		text, ok := r.p.nodes[node].Resolve(of.attribute)
		if !ok {
			q.value[node] = noValue
			continue
		}
		id, seen := known[text]
		if !seen {
			id = int32(len(q.counts))
			known[text] = id
			q.counts, q.nodes = append(q.counts, 0), append(q.nodes, nil)
		}
		q.value[node] = id
		q.nodes[id] = append(q.nodes[id], int32(node))
		peers := r.peers
		if of.wholeJob {
			peers = r.jobPeers
		}
		q.counts[id] += int(peers[node])
	}
	return q
}

// full reports whether the node's value has reached its limit.
func (c *propertyCounts) full(node int) bool {
	value := c.value[node]
	return value != noValue && c.counts[value] >= c.limit
}

// add changes the node's allocation count, and returns the nodes for which full has changed.
func (c *propertyCounts) add(node int, delta int32) []int32 {
	value := c.value[node]
	if value == noValue {
		return nil
	}
	before := c.full(node)
	c.counts[value] += int(delta)
	if c.full(node) == before {
		return nil
	}
	return c.nodes[value]
}
