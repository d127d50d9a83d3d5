package work

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// gcLoop runs garbage collection periodically and on triggerGC. It has its own goroutine because a
// removal can take minutes.
func (n *Node) gcLoop(ctx context.Context) {
	n.gcNetworks()
	interval := time.NewTicker(n.config.GCInterval)
	defer interval.Stop()
	for {
		select {
		case <-n.gcTrigger:
			n.gc(ctx)
		case <-interval.C:
			n.gc(ctx)
			n.gcNetworks()
		case <-ctx.Done():
			return
		}
	}
}

// triggerGC wakes gcLoop.
func (n *Node) triggerGC() {
	wakeup.Send(n.gcTrigger)
}

// gc trims the log archive, so that it is the first to go when the disk fills. It then removes finished
// allocations: those that the servers no longer list or whose logs were purged, and the oldest while
// there are more than GCMaxAllocs or the disk is too full. Recently finished allocations, whose
// logs are needed most, are spared until the disk is almost full. An allocation is kept until the
// servers have its final status, and while a request reads it, so that a log stream reaches the
// end.
func (n *Node) gc(ctx context.Context) {
	n.gcMu.Lock()
	defer n.gcMu.Unlock()
	n.trimLogArchive()
	n.gcLostAllocs()
	var ended []*allocRunner
	for _, r := range n.allRunners() {
		if r.isUnused() {
			ended = append(ended, r)
		}
	}
	slices.SortFunc(ended, func(a, b *allocRunner) int {
		return cmp.Or(cmp.Compare(a.record().finishedAt(), b.record().finishedAt()), a.id.Compare(b.id))
	})
	count, use := len(ended), 0.0
	if len(ended) > 0 {
		use = n.diskUsedPercent()
	}
	for _, r := range ended {
		if ctx.Err() != nil {
			return
		}
		if !r.isUnused() { // check again: earlier removals may have taken minutes
			continue
		}
		age := now() - r.record().finishedAt()
		awaitsMigration := r.record().group().EphemeralDisk.Inherits() && age < int64(gcMinAge) // its replacement, possibly on another node, needs the data
		if !r.forgotten.Load() && (count <= n.config.GCMaxAllocs || awaitsMigration) && !diskRequiresGC(use, n.config.GCDiskUsage, time.Duration(age)) &&
			!n.areLogsPurged(r) {
			continue
		}
		if err := n.removeAlloc(r); err != nil {
			n.log.Warn("cannot garbage collect allocation", "alloc", r.id.String(), "err", err)
			continue
		}
		count, use = count-1, n.diskUsedPercent()
	}
}

// gcLostAllocs removes the directories that have no journal since a power loss, once the servers no longer
// list their allocations. Until then, an allocation may start again with its ephemeral disk.
func (n *Node) gcLostAllocs() {
	n.mu.Lock()
	lost := maps.Clone(n.lost)
	n.mu.Unlock()
	for id, isForgotten := range lost {
		if !isForgotten || n.runner(id) != nil {
			continue
		}
		err := fstree.RemoveAll(string(n.allocDir(id)))
		if err == nil {
			err = fstree.RemoveAll(n.journal.path(id) + lostSuffix)
		}
		if err != nil {
			n.log.Warn("cannot garbage collect allocation", "alloc", id.String(), "err", err)
			continue
		}
		n.mu.Lock()
		delete(n.lost, id)
		n.mu.Unlock()
	}
}

// isCollectable reports whether the allocation has finished, and the servers have its final status
// or no longer list it.
func (r *allocRunner) isCollectable() bool {
	return r.hasExited() && r.record().isDone() && (r.acked.Load() || r.forgotten.Load())
}

// isUnused reports whether the allocation is collectable and no request is reading it.
func (r *allocRunner) isUnused() bool { return r.isCollectable() && r.readers.Load() == 0 }

const (
	gcMinAge            = 10 * time.Minute // how long the logs of a finished allocation are spared
	criticalDiskPercent = 95               // above this, nothing is spared
)

// diskRequiresGC reports whether an allocation that finished age ago must be removed when use
// percent of the disk is used.
func diskRequiresGC(use, limit float64, age time.Duration) bool {
	return use >= limit && (age >= gcMinAge || use >= criticalDiskPercent)
}

// diskUsedPercent returns the usage of AllocDir's disk, or 0 if it is unknown.
func (n *Node) diskUsedPercent() float64 {
	use, err := n.allocDirUsage()
	if err != nil {
		return 0
	}
	return use.UsedPercent
}

// removeAlloc archives the logs of a finished allocation and removes it. The journal entry goes last,
// so that it exists as long as files may remain.
func (n *Node) removeAlloc(r *allocRunner) error {
	n.archiveLogs(r)
	n.removeSecrets(r)
	n.unmountScratch(r)
	if err := fstree.RemoveAll(string(n.allocDir(r.id))); err != nil {
		return fmt.Errorf("remove allocation directory: %w", err)
	}
	if err := n.journal.remove(r.id); err != nil {
		return err
	}
	n.history.forget(r.id)
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.runners, r.id)
	n.collected[r.id] = true
	return nil
}

// gcAlloc removes one allocation at a user's request.
func (n *Node) gcAlloc(id cluster.ID) error {
	n.gcMu.Lock()
	defer n.gcMu.Unlock()
	r := n.runner(id)
	switch {
	case r == nil:
		return unknownAlloc(id)
	case !r.hasExited() || !r.record().isDone():
		return cluster.Errorf(cluster.CodeRejected, "garbage collect allocation %s: its tasks are still running", id)
	case !r.isCollectable():
		return cluster.Errorf(cluster.CodeUnavailable, "garbage collect allocation %s: its final status has not reached the servers yet; try again", id)
	}
	return n.removeAlloc(r)
}

// gcAll removes all finished allocations.
func (n *Node) gcAll() error {
	for _, r := range n.allRunners() {
		if r.isCollectable() {
			if err := n.gcAlloc(r.id); err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
				return err
			}
		}
	}
	return nil
}

// finishedAt returns when the last task finished.
func (r allocRecord) finishedAt() int64 {
	at := int64(0)
	for _, t := range r.Tasks {
		at = max(at, t.FinishedAt)
	}
	return at
}
