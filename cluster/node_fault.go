// This file defines the faults that a node observes on its own host, and gossips in its record.

package cluster

// NodeFault is a fault that only the node itself can observe. It is gossiped, because servers without
// a client have no node in the state, and because a full disk can prevent Raft writes.
type NodeFault struct {
	Kind     NodeFaultKind `json:"k"`
	Critical bool          `json:"c,omitzero"`
	Since    int64         `json:"s,omitzero"` // unix seconds
	Volume   ID            `json:"v,omitzero"` // zero for the cluster state or the data directory
	Text     string        `json:"t,omitzero"`
}

// NodeFaultKind is the kind of a NodeFault. Readers ignore kinds that they do not know.
type NodeFaultKind string

// The kinds of node faults.
const (
	FaultDiskSpace     NodeFaultKind = "disk"
	FaultRaftLog       NodeFaultKind = "raft-log"
	FaultBackupFailed  NodeFaultKind = "backup-failed"
	FaultBackupOverdue NodeFaultKind = "backup-overdue"
)

// maxNodeFaults limits the faults in a record.
const maxNodeFaults = 16

// encodeFaults adds one part for each fault, with its text shortened to fit. Their pieces have
// negative numbers, which the down list does not use.
func encodeFaults(pieces map[pieceKey][]byte, faults []NodeFault) {
	for i, f := range faults[:min(len(faults), maxNodeFaults)] {
		text, part := []rune(f.Text), encodePart(recordPart{Fault: &f})
		for len(part) > MaxRecordPart && len(text) > 0 {
			text = text[:min(len(text)*3/4, MaxRecordPart)]
			f.Text = string(text) + "…"
			part = encodePart(recordPart{Fault: &f})
		}
		pieces[pieceKey{piece: -1 - i}] = part
	}
}
