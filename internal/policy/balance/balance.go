// Package balance measures how volumes are spread over nodes, for the spread algorithm. A volume ties
// its service to the node, so a node's fair share follows its memory, not its disk.
package balance

import (
	"iter"

	"github.com/cluster/cluster/cluster"
)

// VolumeCounts is a number of volumes, by node.
type VolumeCounts map[cluster.ID]int

// CountVolumes counts the local volumes and the primaries of replicated ones. The result is not nil.
func CountVolumes(volumes iter.Seq[*cluster.Volume]) VolumeCounts {
	counts := VolumeCounts{}
	for v := range volumes {
		if v.Share == nil {
			counts[v.NodeID]++
		}
	}
	return counts
}

// unitMB is the memory of a node on which one volume is a load of 1.
const unitMB = 4096

// LoadWithNew returns the node's volumes per 4 GiB of memory, if it got one more.
func (c VolumeCounts) LoadWithNew(n *cluster.Node) float64 {
	return float64(c[n.ID]+1) * unitMB / float64(max(1, n.Schedulable().MemoryMB))
}

// MountedTogether yields, for each allocation of the job that has volumes, their names. These volumes
// need a common node.
func MountedTogether(job *cluster.Job) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		for i := range job.TaskGroups {
			g := &job.TaskGroups[i]
			for index := 0; len(g.Volumes) > 0 && index < max(1, g.Count); index++ {
				var names []string
				for _, request := range g.Volumes {
					names = append(names, request.SourceFor(index))
				}
				if !yield(names) {
					return
				}
			}
		}
	}
}
