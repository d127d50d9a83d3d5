// This file indexes the jobs that have node ports.

package state

import (
	"iter"

	"github.com/cluster/cluster/cluster"
)

func (w *writer) indexNodePorts(number uint32, entry *jobEntry) {
	_, listed := w.nodePortJobs.Get(entry.key)
	if has := entry.job != nil && declaresNodePorts(entry.job); has && !listed {
		w.nodePortJobs.Set(entry.key, number)
	} else if !has && listed {
		w.nodePortJobs.Delete(entry.key)
	}
}

// declaresNodePorts allocates nothing, because it runs after each change of a job's allocations.
func declaresNodePorts(job *cluster.Job) bool {
	for i := range job.TaskGroups {
		for _, alias := range job.TaskGroups[i].Aliases {
			for _, port := range alias.Ports {
				if len(port.NodePorts) > 0 {
					return true
				}
			}
		}
	}
	return false
}

// NodePortJobs iterates over the jobs that declare node ports, including stopped ones, by namespace and ID.
func (sn *Snapshot) NodePortJobs() iter.Seq[*cluster.Job] {
	return func(yield func(*cluster.Job) bool) {
		for _, number := range sn.nodePortJobs.All() {
			if !yield(sn.jobs.At(number).job) {
				return
			}
		}
	}
}
