package work

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/cluster"
)

// A node that cannot write its journal says so (cluster.Node.Impediment), and the scheduler passes it over as one
// without the driver. What runs stays. What had been given to the node before waits and says so, which costs no
// attempt: nothing was started.
//
// The node tries to write only where hardly any room is left or a write has failed. An idle node writes nothing.

// journalCheckLoop looks every few seconds whether the journal can be written, and says to the servers when it cannot: then
// they place nothing new here.
func (n *Node) journalCheckLoop(ctx context.Context) {
	const interval = 3 * time.Second
	for sleepCtx(ctx, interval) {
		n.checkJournal()
	}
}

// checkJournal tries to write where that failed last time or where hardly any room is left; elsewhere writing shows it by itself.
func (n *Node) checkJournal() {
	if n.self.Load().Impediment == "" && !n.isLowOnSpace() {
		return
	}
	n.setJournalError(n.journal.probeWrite())
}

// setJournalError takes what came of an attempt to write the journal.
func (n *Node) setJournalError(err error) {
	text := ""
	if err != nil {
		text = describeJournalError(err)
	}
	changed := false
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := *self
		next.Impediment, changed = text, text != self.Impediment
		return &next, changed
	})
	switch {
	case !changed:
	case err != nil:
		n.log.Warn("cannot write the journal; this node accepts no new allocations until disk space is freed", "err", err)
	default:
		n.log.Info("the journal is writable again; this node accepts new allocations")
	}
}

// describeJournalError is the failure of a write without the file's name: alike on all nodes, so that it can be counted.
func describeJournalError(err error) string {
	cause := err.Error()
	var number syscall.Errno
	if errors.As(err, &number) {
		cause = number.Error()
	}
	return "journal cannot be written: " + cause
}

// isLowOnSpace reports whether there is less room than the journals of a few allocations need.
func (n *Node) isLowOnSpace() bool {
	const minimum = 1 << 20
	use, err := disk.Usage(n.journal.dir)
	return err == nil && (use.Free < minimum || use.InodesTotal > 0 && use.InodesFree == 0)
}
