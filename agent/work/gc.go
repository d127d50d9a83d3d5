package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/agent/internal/fstree"
	"github.com/cluster/cluster/cluster"
)

// gcLoop removes what may go, from time to time and when tidy is called. It may take minutes, for which nobody else waits.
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

// triggerGC says that there may be something to collect.
func (n *Node) triggerGC() {
	select {
	case n.gcTrigger <- struct{}{}:
	default:
	}
}

// gc removes allocations that have ended: those that the servers have forgotten, and of the others the oldest
// while there are too many of them, however many live, or the disk is too full; that spares what ended a moment ago, whose
// logs are wanted most, until the disk is nearly at its end. What the servers have not heard the end of stays, and so does
// what somebody reads: who follows a log gets its end.
func (n *Node) gc(ctx context.Context) {
	n.gcMu.Lock()
	defer n.gcMu.Unlock()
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
		if !r.isUnused() { // any more: those before it may have taken minutes
			continue
		}
		age := now() - r.record().finishedAt()
		awaitsMigration := r.record().group().EphemeralDisk.Inherits() && age < int64(gcMinAge) // to the one that takes its place, maybe on another node
		if !r.forgotten.Load() && (count <= n.config.GCMaxAllocs || awaitsMigration) && !diskRequiresGC(use, n.config.GCDiskUsage, time.Duration(age)) {
			continue
		}
		if err := n.removeAlloc(r); err != nil {
			n.log.Warn("cannot garbage collect allocation", "alloc", r.id.String(), "err", err)
			continue
		}
		count, use = count-1, n.diskUsedPercent()
	}
}

// isCollectable reports whether the allocation has ended and the servers, if they care, know how.
func (r *allocRunner) isCollectable() bool {
	return r.hasExited() && r.record().isDone() && (r.acked.Load() || r.forgotten.Load())
}

// isUnused reports whether it is collectable, and nobody reads it.
func (r *allocRunner) isUnused() bool { return r.isCollectable() && r.readers.Load() == 0 }

const (
	gcMinAge            = 10 * time.Minute // as long are the logs of what ended spared
	criticalDiskPercent = 95               // percent of the disk, above which nothing is
)

// diskRequiresGC reports whether a disk that is used to so many percent has no place for an allocation that ended so long ago.
func diskRequiresGC(use, limit float64, age time.Duration) bool {
	return use >= limit && (age >= gcMinAge || use >= criticalDiskPercent)
}

// diskUsedPercent is how many percent of the disk with the allocations are used, 0 if nobody knows.
func (n *Node) diskUsedPercent() float64 {
	use, err := disk.Usage(n.config.AllocDir)
	if err != nil {
		return 0
	}
	return use.UsedPercent
}

// removeAlloc forgets an allocation that has ended, its files first: as long as they may be there, the journal says so.
func (n *Node) removeAlloc(r *allocRunner) error {
	n.removeSecrets(r)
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

// gcAlloc removes an allocation because a user asks for it.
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

// gcAll removes all allocations that have ended.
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

// finishedAt is when the last task ended.
func (r allocRecord) finishedAt() int64 {
	at := int64(0)
	for _, t := range r.Tasks {
		at = max(at, t.FinishedAt)
	}
	return at
}
