// This file diagnoses allocations that a failed disk keeps from working.

package cluster

import "fmt"

// hasFailedData reports whether the allocation depends on a volume that the node cannot use. It does
// not work then, even if its tasks still run.
func (n *Node) hasFailedData(a *Allocation) bool {
	return n.FailedVolumeOf(a) != nil || n.DiskFailure != nil && a.Group().WritesVolumes()
}

// diskCause returns the disk failure that keeps the allocation from working, or nil. n is its node,
// and can be nil.
func (di *DiagnosisInput) diskCause(a *Allocation, n *Node) *Cause {
	if n == nil || a.ClientStatus == ClientComplete {
		return nil
	}
	failure, subject := n.DiskFailure, "node "+n.Name+" cannot start tasks"
	if v := n.FailedVolumeOf(a); v != nil {
		failure, subject = &v.DiskFailure, fmt.Sprintf("node %s cannot use volume %q", n.Name, v.Name)
	}
	if failure == nil || di.isWorking(a) {
		return nil
	}
	return &Cause{Code: CauseDiskFailed, AllocID: a.ID, NodeID: n.ID, NodeName: n.Name, Since: failure.Since * 1e9,
		Text:     subject + ": " + failure.String(),
		Remedies: []Remedy{{Text: failure.Repair() + "; the node then recovers by itself"}}}
}
