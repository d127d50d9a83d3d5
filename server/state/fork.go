// This file implements Fork, a private copy of the state for predictions.

package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/cow"
)

// Fork is a private copy of a snapshot to which commands can be applied. It shares the stored objects
// with the snapshot, and never writes to shared memory. It has no events or watches, and is not safe
// for concurrent use.
type Fork struct {
	w         *writer
	published *Snapshot
}

// Fork returns a private copy of the snapshot. Its cost is linear in the nodes, jobs and allocations,
// but it copies none of them. It may run while the store applies entries.
func (sn *Snapshot) Fork() *Fork {
	w := &writer{
		index: sn.index, batch: 1, tables: sn.tables, stateData: sn.fork(),

		nodeOf:           make(map[cluster.ID]uint32, sn.nodeNumbers.Len()),
		jobOf:            make(map[cluster.JobKey]uint32, sn.jobNumbers.Len()),
		specOf:           make(map[*cluster.Job]uint32, sn.jobNumbers.Len()),
		launchOf:         make(map[launchToken]string),
		batchDeployments: make(map[cluster.ID]*cluster.Deployment),

		trackedVersions: DefaultTrackedVersions,
	}
	if entry, ok := sn.meta.Get(MetaTrackedVersions); ok {
		w.trackedVersions = parseTrackedVersions(entry.value)
	}
	w.forkNodes(sn)
	w.forkJobs(sn)
	return &Fork{w: w, published: sn}
}

// fork returns a modifiable copy of frozen data, without the entries of nodes and jobs.
func (d *stateData) fork() stateData {
	return stateData{
		hasTypedFields: d.hasTypedFields,
		nodePortJobs:   d.nodePortJobs.Fork(),

		allocs:      allocTable{d.allocs.slotNumbering, d.allocs.entries.Fork()},
		nodeNumbers: d.nodeNumbers.Fork(),
		jobNumbers:  d.jobNumbers.Fork(),
		periodic:    d.periodic.Fork(),
		evals:       d.evals.Fork(),
		pending:     d.pending.Fork(),
		blocked:     d.blocked.Fork(),
		deployments: d.deployments.Fork(),
		active:      d.active.Fork(),
		services:    d.services.Fork(),
		namespaces:  d.namespaces.Fork(),
		meta:        d.meta.Fork(),
		requests:    d.requests.Fork(),
		volumes:     d.volumes.Fork(),
		claims:      d.claims.Fork(),
	}
}

// forkNodes copies the node entries. A writer appends to an entry's lists in place, so the copies must
// have no spare capacity: the store's writer uses that.
func (w *writer) forkNodes(sn *Snapshot) {
	for id, number := range sn.nodeNumbers.All() {
		entry := *sn.nodes.At(number)
		entry.batch, entry.slots = 0, slices.Clip(entry.slots)
		w.nodes.Set(number, &entry)
		w.nodeOf[id] = number
		for _, slot := range entry.slots {
			w.usedSlots.take(slot & w.allocs.mask)
		}
	}
	w.freeNodes = freeNumbers(&w.nodes, len(w.nodeOf))
}

// forkJobs is like forkNodes for the job entries.
func (w *writer) forkJobs(sn *Snapshot) {
	for key, number := range sn.jobNumbers.All() {
		entry := *sn.jobs.At(number)
		entry.batch = 0
		entry.slots, entry.evals, entry.deployments = slices.Clip(entry.slots), slices.Clip(entry.evals), slices.Clip(entry.deployments)
		w.jobs.Set(number, &entry)
		w.jobOf[key] = number
		for i := range entry.versions {
			w.specOf[entry.versions[i].spec] = number
		}
		if entry.job != nil {
			w.indexLaunchToken(entry.job)
		}
	}
	w.freeJobs = freeNumbers(&w.jobs, len(w.jobOf))
}

// freeNumbers returns the gaps in a vector with that many entries, for takeNumber.
func freeNumbers[T any](entries *cow.Vector[T], count int) (free []uint32) {
	for number := uint32(0); int(number)-len(free) < count; number++ {
		if entries.At(number) == nil {
			free = append(free, number)
		}
	}
	return free
}

// Snapshot returns the fork's newest state.
func (f *Fork) Snapshot() *Snapshot { return f.published }

// Apply applies a command as the next log entry, and returns its result or the error that rejected it.
// The command is not encoded, so the fork takes ownership of its objects.
func (f *Fork) Apply(c Command) (Result, error) {
	result := f.w.apply(f.w.index+1, []Command{c})[0]
	f.published, f.w.changes = f.w.publish(), nil
	f.w.touched.reset()
	return result, result.Err
}
