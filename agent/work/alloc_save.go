// This file writes an allocation's journal without letting a hung disk block its runner.

package work

import "time"

// saveWait is how long the runner waits for a write before it continues. No task starts, and no exit is
// forgotten, until the write has finished.
const saveWait = time.Second

// save writes the record. If a write is in flight, the newest record is written after it.
func (r *allocRunner) save(keep durability) {
	if r.saving != nil {
		r.saveNext = max(r.saveNext, keep)
		return
	}
	rec, result := r.rec, make(chan error, 1)
	r.saving, r.saveNext = result, persistNone
	r.goroutines.Go(func() {
		result <- r.node.disks.Observe(r.node.config.Dir, func() error { return r.node.journal.save(rec, keep == persistSync) })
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
