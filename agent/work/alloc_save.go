// This file writes an allocation's journal without letting a hung disk block its runner.

package work

import "time"

// durability is how a change of the record is persisted. Of two pending writes, the higher level
// counts. The sync that persistSoon promises is tracked in syncAt, because persistIntact does not include it.
//
// A sync makes the file system commit its journal, which writes tens of kilobytes. For a cron job on a
// flash card, these commits are most of the wear.
type durability uint8

const (
	persistNone   durability = iota // not written; it may be lost
	persistWrite                    // survives a crash of this process
	persistSoon                     // survives a host crash after syncDelay
	persistIntact                   // a host crash leaves this record or an earlier one, but never a damaged file
	persistSync                     // survives a host crash
)

// syncDelay is how long persistSoon waits for another sync that would include its change.
const syncDelay = 2 * time.Second

// startDurability returns how a task's start is persisted. A short batch task needs only the sync of its
// exit: after a host crash before that, it runs again in any case.
func startDurability(r allocRecord) durability {
	if r.Alloc.Job.IsBatch() {
		return persistSoon
	}
	return persistSync
}

// finalDurability returns the least durability of a change. The allocation's result must survive a host
// crash. The cleanup after it is repeated if it is lost.
func finalDurability(before, after allocRecord) durability {
	switch {
	case after.Status.Terminal() && !before.Status.Terminal():
		return persistSync
	case after.isDone():
		return persistIntact
	}
	return persistNone
}

// saveWait is how long the runner waits for a write before it continues. No task starts, and no exit is
// forgotten, until the write has finished.
const saveWait = time.Second

// save writes the record. If a write is in flight, the newest record is written after it.
func (r *allocRunner) save(keep durability) {
	if keep == persistSync {
		r.syncAt = 0
	} else if keep == persistSoon && r.syncAt == 0 {
		r.syncAt = now() + int64(syncDelay)
	}
	if r.saving != nil {
		r.saveNext = max(r.saveNext, keep)
		return
	}
	if r.wasSynced { // a host crash can empty an unsynced file, which would lose the synced changes too
		keep = max(keep, persistIntact)
	}
	r.wasSynced = keep >= persistIntact
	rec, result := r.rec, make(chan error, 1)
	r.saving, r.saveNext = result, persistNone
	r.goroutines.Go(func() {
		result <- r.node.disks.Observe(r.node.config.Dir, func() error { return r.node.journal.save(rec, keep) })
	})
	if r.node.Self().DiskFailure == nil {
		r.awaitSave(saveWait)
	}
}

// awaitSave waits until no write is in flight, or for the timeout.
func (r *allocRunner) awaitSave(timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for r.saving != nil {
		select {
		case err := <-r.saving:
			r.finishSave(err)
		case <-timer.C:
			return
		}
	}
}

// flushSaves waits for all writes, so that the next agent finds the newest record.
func (r *allocRunner) flushSaves() {
	if r.syncAt != 0 {
		r.save(persistSync)
	}
	for r.saving != nil {
		r.finishSave(<-r.saving)
	}
}

// finishSave applies the result of the write in flight.
func (r *allocRunner) finishSave(err error) {
	if err != nil {
		r.node.setJournalError(err)
		r.node.counters.journal.Add(1)
		if r.saveErr == nil {
			r.log.Warn("cannot write the allocation's journal; no task starts until it is writable", "err", err)
		}
	}
	r.saving, r.saveErr, r.saveAt = nil, err, now()+int64(time.Second)
	if r.saveNext != persistNone {
		r.save(r.saveNext)
	} else if err == nil {
		for i := range r.ops {
			r.ops[i].Unjournaled = false
		}
	}
}

// isUnsaved reports whether the journal lacks the latest change of the record.
func (r *allocRunner) isUnsaved() bool { return r.saveErr != nil || r.saving != nil }
