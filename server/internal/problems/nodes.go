// This file finds the problems of nodes and of the servers' quorum.

package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
)

func hasLeft(m cluster.Member) bool { return m.Left || m.State == cluster.MemberLeft }

func (f *finder) nodeName(id cluster.ID) string {
	if n := f.Snapshot.Node(id); n != nil {
		return n.Name
	}
	if i := slices.IndexFunc(f.Servers, func(s api.Trusted) bool { return s.ID == id }); i >= 0 {
		return cmp.Or(f.Members[id].Name, f.Servers[i].Name)
	}
	return cmp.Or(f.Members[id].Name, id.Short())
}

// downProblem returns the ID of the node's node-down problem, or "" if it has none.
func (f *finder) downProblem(node cluster.ID) string {
	if _, down := f.down[node]; !down {
		return ""
	}
	return NodeDownID(node)
}

// NodeDownID returns the ID that a node's node-down problem has.
func NodeDownID(node cluster.ID) string { return problemID(api.ProblemNodeDown, node.String()) }

// findDownNodes follows the leader's verdict for clients, and gossip for servers without a client.
func (f *finder) findDownNodes() {
	for _, n := range f.nodes {
		if !n.Alive() && !hasLeft(f.Members[n.ID]) { // a drained node is probably down for maintenance
			f.addDownNode(n.ID, fromSeconds(n.StatusUpdatedAt), n.SchedulingEligibility != cluster.NodeIneligible)
		}
	}
	for _, peer := range f.servers() {
		if m := f.Members[peer.ID]; f.Members != nil && !peer.Leader && f.Snapshot.Node(peer.ID) == nil && m.State != cluster.MemberAlive && !hasLeft(m) {
			f.addDownNode(peer.ID, m.Since, true)
		}
	}
}

// joinTolerance is how long a new server may take to appear in gossip.
const joinTolerance = time.Minute

// servers returns the Raft peers, and as non-voters the servers that autopilot has dropped from
// Raft. Those stay members until an operator removes them.
func (f *finder) servers() []api.RaftServer {
	all := slices.Clone(f.Peers)
	for _, s := range f.Servers {
		if f.Now.Sub(s.Joined).Abs() > joinTolerance && !slices.ContainsFunc(f.Peers, func(p api.RaftServer) bool { return p.ID == s.ID }) {
			all = append(all, api.RaftServer{ID: s.ID})
		}
	}
	return all
}

func (f *finder) addDownNode(id cluster.ID, since time.Time, critical bool) {
	f.down[id] = since
	name := f.nodeName(id)
	advice := "Start the host and its agent. " + f.addressAdvice() + "If it will never return, "
	for other, m := range f.Members {
		if other != id && m.Name == name && m.State == cluster.MemberAlive {
			advice = "Another node with that name is running. If that has replaced it, "
		}
	}
	p := api.Problem{Code: api.ProblemNodeDown, Severity: severity(critical), Object: name, NodeID: id, Since: since,
		Title:  "Node " + name + " is down",
		Detail: "its host is off, its network is disconnected, or its agent has stopped",
		Remedy: advice + f.restoreFirst(id) + "remove it with `cluster operator member remove " + id.Short() + "`"}
	switch m := maintenance.Of(f.Snapshot, id); {
	case m == nil:
	case m.Expired:
		p.Severity, p.Detail = api.SeverityCritical, "it has not returned from its maintenance"
	default:
		p.Severity, p.Title, p.Detail = api.SeverityWarning, p.Title+" for maintenance", "it is expected back by "+formatTime(m.Until)
		p.Remedy, p.Command = "Wait for it, or extend that time", "cluster node maintain -timeout 1h "+cluster.ShellWord(name)
	}
	f.add(id.String(), p)
}

// addressAdvice returns a sentence about changed addresses if this server sees no other node, and
// otherwise "".
func (f *finder) addressAdvice() string {
	alive := 0
	for _, m := range f.Members {
		if m.State == cluster.MemberAlive {
			if alive++; alive > 1 {
				return ""
			}
		}
	}
	return api.AddressChangeAdvice + ". "
}

func (f *finder) hasFault(node cluster.ID, kind cluster.NodeFaultKind) bool {
	return slices.ContainsFunc(f.Members[node].Faults, func(fault cluster.NodeFault) bool {
		return fault.Kind == kind && fault.Volume.IsZero()
	})
}

// findQuorumRisk reports failed servers if the cluster cannot lose a voter. A cluster of one or two
// healthy servers cannot either, but its operator has chosen that.
func (f *finder) findQuorumRisk() {
	if f.Leaderless {
		f.add("", api.Problem{Code: api.ProblemNoLeader, Severity: api.SeverityCritical,
			Title:  "The cluster has no leader",
			Detail: "allocations keep running, but nothing can be changed or rescheduled",
			Remedy: api.AddressChangeAdvice + ". Otherwise see which servers are missing, and bring them back", Command: "cluster status"})
		return
	}
	p := api.Problem{Code: api.ProblemQuorumAtRisk, Severity: api.SeverityCritical, Title: "Quorum is at risk",
		Remedy: "Bring the failed servers back, or add a server", Command: "cluster operator autopilot health"}
	voters, healthy, failed := 0, 0, []string(nil)
	for _, peer := range f.servers() {
		since, down := f.down[peer.ID]
		broken := down || f.hasFault(peer.ID, cluster.FaultRaftLog) || f.hasFault(peer.ID, cluster.FaultRaftDataLost)
		if peer.Voter {
			voters++
		}
		switch {
		case peer.Voter && !broken:
			healthy++
		case peer.Voter, down: // a dead server loses its vote after a day
			failed = append(failed, f.nodeName(peer.ID))
		}
		if down && (p.CausedBy == "" || since.After(p.Since)) { // the last failure has caused the risk
			p.CausedBy, p.Since = f.downProblem(peer.ID), since
		}
	}
	if voters > 0 && len(failed) > 0 && healthy <= voters/2+1 {
		slices.Sort(failed)
		p.Detail = fmt.Sprintf("%d of %d voting servers work (failed: %s), so one more failure leaves the cluster without a leader", healthy, healthy+len(failed), strings.Join(failed, ", "))
		if 2*healthy <= voters { // the leader has a broken disk, and serves only reads
			p.Detail = fmt.Sprintf("%d of %d voting servers work (failed: %s), so nothing can be changed or rescheduled", healthy, voters, strings.Join(failed, ", "))
			p.Remedy = "Repair the failed servers"
		}
		f.add("", p)
	}
}

// findHostFaults reports what nodes observe themselves. The last report of a node that is down still
// counts, or its problems would seem to end.
func (f *finder) findHostFaults() {
	for _, n := range f.nodes {
		if hasLeft(f.Members[n.ID]) {
			continue
		}
		f.findFailedHostVolumes(n)
		switch {
		case f.hasFault(n.ID, cluster.FaultRaftLog):
		case n.DiskFailure != nil:
			f.addFailedDisk(n)
		case n.Impediment != "":
			f.addUnwritableDisk(n.ID, "it accepts no new allocations: "+n.Impediment, time.Time{})
		}
		if warning := n.Attributes[cluster.AttributeFirewallWarning]; warning != "" {
			f.add(n.ID.String(), api.Problem{Code: api.ProblemNetworkBlocked, Severity: api.SeverityCritical, Object: n.Name, NodeID: n.ID,
				Title: "Bridge networks are blocked on node " + n.Name, Detail: warning,
				Remedy: "Change the firewall, and test the network again", Command: "cluster doctor network"})
		}
	}
	for id, m := range f.Members {
		if _, down := f.down[id]; hasLeft(m) || !down && m.State != cluster.MemberAlive && f.Snapshot.Node(id) == nil {
			continue
		}
		for _, fault := range m.Faults {
			f.addFault(id, fault)
		}
	}
}

func (f *finder) addFault(node cluster.ID, fault cluster.NodeFault) {
	name, since := f.nodeName(node), fromSeconds(fault.Since)
	p := api.Problem{Severity: severity(fault.Critical), Object: name, NodeID: node, Since: since, Detail: fault.Text}
	switch {
	case fault.Kind == cluster.FaultRaftLog:
		f.addUnwritableDisk(node, "its Raft log cannot be written: "+fault.Text, since)
		return
	case fault.Kind == cluster.FaultBackupOverdue && !fault.Volume.IsZero():
		f.addOverdueVolume(node, fault)
		return
	case fault.Kind == cluster.FaultDiskSpace && !fault.Volume.IsZero():
		f.addFillingVolume(node, fault)
		return
	case fault.Kind == cluster.FaultDiskSpace:
		p.Code, p.Title = api.ProblemDiskFilling, "The disk of node "+name+" is filling up"
		p.Remedy = "Free disk space on the host, or enlarge the disk. Volumes, task logs and images are the usual causes"
	case fault.Kind == cluster.FaultRaftDataLost:
		p.Code, p.Title = api.ProblemRaftDataLost, "Server "+name+" has lost its Raft data"
		p.Remedy = "It rejoins by itself under an upgraded leader. Without a leader, see how to restore the quorum"
		p.Command = "cluster status"
	case fault.Kind == cluster.FaultBackupFailed:
		p.Code, p.Title = api.ProblemBackupFailed, "The cluster backup on server "+name+" failed"
		p.Remedy = "Fix the cause, or the snapshot policy or the server's backup block. The backup is retried every minute"
	case fault.Kind == cluster.FaultBackupOverdue:
		p.Code, p.Title, p.Detail = api.ProblemBackupOverdue, "The cluster backup on server "+name+" is overdue", "it was due at "+formatTime(since)
		p.Remedy, p.Command = "Check that the backup directory responds, and follow the agent's log", "cluster monitor "+cluster.ShellWord(name)
	default:
		return
	}
	f.add(node.String(), p)
}

func (f *finder) addUnwritableDisk(node cluster.ID, detail string, since time.Time) {
	name := f.nodeName(node)
	p := api.Problem{Code: api.ProblemDiskUnwritable, Severity: api.SeverityCritical, Object: name, NodeID: node, Since: since,
		Title: "Node " + name + " cannot write to its disk", Detail: detail,
		Remedy: "If the disk is full, free some space. Otherwise see `dmesg` on the host, and repair the disk. The node then recovers by itself"}
	if f.hasFault(node, cluster.FaultDiskSpace) {
		p.CausedBy = problemID(api.ProblemDiskFilling, node.String())
	}
	f.add(node.String(), p)
}
