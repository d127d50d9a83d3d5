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
	Peer     ID            `json:"p,omitzero"` // the node that cannot be reached
	Command  string        `json:"x,omitzero"` // fixes the fault when run on the host
	Alloc    ID            `json:"a,omitzero"` // of a FaultBackend
	Port     uint16        `json:"o,omitzero"` // on which Alloc refuses connections, in its own network
}

// NodeFaultKind is the kind of a NodeFault. Readers ignore kinds that they do not know.
type NodeFaultKind string

// The kinds of node faults.
const (
	FaultDiskSpace     NodeFaultKind = "disk"
	FaultLowMemory     NodeFaultKind = "memory" // only the scheduler uses it; it is not a problem
	FaultRaftLog       NodeFaultKind = "raft-log"
	FaultRaftDataLost  NodeFaultKind = "raft-lost" // the server waits to rejoin
	FaultBackupFailed  NodeFaultKind = "backup-failed"
	FaultBackupOverdue NodeFaultKind = "backup-overdue"
	FaultNodePort      NodeFaultKind = "node-port" // the node does not accept some node ports
	FaultStandbyImage  NodeFaultKind = "standby-image"
	FaultClockBehind   NodeFaultKind = "clock-behind" // the clock is behind the node's last known time
	FaultBackend       NodeFaultKind = "backend"      // of an ingress route; Text says where Alloc listens, if known
)

// The kinds of faults that `cluster doctor` and `cluster ingress status` also find.
const (
	FaultIngress         NodeFaultKind = "ingress"          // the proxy is down or cannot listen
	FaultIngressFirewall NodeFaultKind = "ingress-firewall" // an entry point is blocked
	FaultVirtualIP       NodeFaultKind = "virtual-ip"       // critical if no node holds it
	FaultTunnel          NodeFaultKind = "tunnel"           // without a Peer, the tunnel is not set up
	FaultRPC             NodeFaultKind = "rpc"
	FaultResolver        NodeFaultKind = "resolver"
	FaultClock           NodeFaultKind = "clock"
	FaultNodeCertificate NodeFaultKind = "node-certificate"
	FaultAPICertificate  NodeFaultKind = "api-certificate"
	FaultSlowDisk        NodeFaultKind = "slow-disk" // of the Raft log
	FaultRestore         NodeFaultKind = "restore"   // of Volume, was interrupted
	// FaultVolumes repeats Node.VolumeFailures for servers that cannot store them yet.
	FaultVolumes NodeFaultKind = "volumes"
)

// maxFaultCommand is the length of the longest Command that always fits in a part, even if JSON
// escapes all of it.
const maxFaultCommand = 110

// maxNodeFaults limits the faults in a record.
const maxNodeFaults = 16

// encodeFaults adds one part for each fault, with its text shortened to fit. Their pieces have
// negative numbers, which the down list does not use.
func encodeFaults(pieces map[pieceKey][]byte, faults []NodeFault) {
	for i, f := range faults[:min(len(faults), maxNodeFaults)] {
		if len(f.Command) > maxFaultCommand {
			f.Command = ""
		}
		text, part := []rune(f.Text), encodePart(recordPart{Fault: &f})
		for len(part) > MaxRecordPart && len(text) > 0 {
			text = text[:min(len(text)*3/4, MaxRecordPart)]
			f.Text = string(text) + "…"
			part = encodePart(recordPart{Fault: &f})
		}
		pieces[pieceKey{piece: -1 - i}] = part
	}
}
