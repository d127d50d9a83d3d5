// This file attributes failed network paths to nodes.

package hosthealth

import (
	"iter"

	"github.com/cluster/cluster/cluster"
)

// BlameNodes yields few nodes that together are part of all the paths, each with its paths. One host's
// firewall breaks all of its paths, often in both directions, and its peers should not be reported for
// that. In a tie the target is blamed, because firewalls mostly filter inbound packets, and then the
// node of the earlier path.
func BlameNodes[P any](all []P, ends func(P) (from, to cluster.ID)) iter.Seq2[cluster.ID, []P] {
	return func(yield func(cluster.ID, []P) bool) {
		score, incident := map[cluster.ID]int{}, map[cluster.ID][]int{}
		var nodes []cluster.ID // in the order of the paths
		count := func(p P, sign int) {
			from, to := ends(p)
			score[from] += 2 * sign
			score[to] += 3 * sign
		}
		for i, p := range all {
			count(p, 1)
			from, to := ends(p)
			for _, id := range []cluster.ID{to, from} {
				if incident[id] == nil {
					nodes = append(nodes, id)
				}
				incident[id] = append(incident[id], i)
			}
		}
		done := make([]bool, len(all))
		for left := len(all); left > 0; {
			worst := nodes[0]
			for _, id := range nodes {
				if score[id] > score[worst] {
					worst = id
				}
			}
			var own []P
			for _, i := range incident[worst] {
				if !done[i] {
					own, done[i] = append(own, all[i]), true
					count(all[i], -1)
				}
			}
			if left -= len(own); !yield(worst, own) {
				return
			}
		}
	}
}
