package work

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// A node whose disk is too full to write the journal reports that in cluster.Node.Impediment, and
// the scheduler skips it. Running tasks continue. Allocations that are already assigned wait, with
// a task event, and use up no restart attempt.
//
// The node tests the disk only if it is almost full or a write has failed, so an idle node writes
// nothing.

// journalCheckLoop calls checkJournal every few seconds.
func (n *Node) journalCheckLoop(ctx context.Context) {
	const interval = 3 * time.Second
	for timeutil.Sleep(ctx, interval) {
		n.checkJournal()
	}
}

// checkJournal tests whether the journal is writable, if the last write failed or the disk is
// almost full.
func (n *Node) checkJournal() {
	n.mu.Lock()
	failed := n.journalError != ""
	n.mu.Unlock()
	if !failed && !n.isLowOnSpace() {
		return
	}
	n.setJournalError(n.disks.Observe(n.config.Dir, n.journal.probeWrite))
}

// setJournalError sets or clears the node's impediment from the result of a journal write.
func (n *Node) setJournalError(err error) {
	text := ""
	if err != nil {
		text = describeJournalError(err)
	}
	changed := false
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := *self
		n.journalError, changed = text, text != n.journalError
		next.Impediment = impediment(self.DiskFailure, text)
		return &next, next.Impediment != self.Impediment
	})
	switch {
	case !changed:
	case err != nil:
		n.log.Warn("cannot write the journal; this node accepts no new allocations until it is writable", "err", err)
	default:
		n.log.Info("the journal is writable again; this node accepts new allocations")
	}
}

// describeJournalError omits the file name, so that the text is the same on all nodes and can be
// counted.
func describeJournalError(err error) string {
	cause := err.Error()
	if number, ok := errors.AsType[syscall.Errno](err); ok {
		cause = number.Error()
	}
	return "journal cannot be written: " + cause
}

// isLowOnSpace reports whether there is too little space for the journals of a few allocations.
func (n *Node) isLowOnSpace() bool {
	const minimum = 1 << 20
	use, err := disk.Usage(n.journal.dir)
	return err == nil && (use.Free < minimum || use.InodesTotal > 0 && use.InodesFree == 0)
}
