// This file implements the diagnosis of server health and quorum.

package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Newest returns the reachable server with the newest state, or nil if none is reachable.
func (v *ClusterView) Newest() *ServerView {
	var newest *ServerView
	for i := range v.Servers {
		if s := &v.Servers[i]; s.Copy != nil && (newest == nil || newest.Copy.Compare(s.Copy) < 0) {
			newest = s
		}
	}
	return newest
}

// Voters returns the voters according to the Newest server, or nil if they are unknown.
func (v *ClusterView) Voters() map[cluster.ID]bool {
	newest := v.Newest()
	if newest == nil || len(newest.Copy.Voters) == 0 {
		return nil
	}
	voters := map[cluster.ID]bool{}
	for _, id := range newest.Copy.Voters {
		voters[id] = true
	}
	return voters
}

// Title returns the server's name and address for messages.
func (s *ServerView) Title() string {
	name := cmp.Or(s.Name, s.ID.Short())
	if s.Address == "" {
		return name
	}
	return name + " (" + s.Address + ")"
}

// AddressChangeAdvice is the remedy for nodes that cannot find each other, without a final period.
const AddressChangeAdvice = "If all addresses have changed, run `cluster node config -update-servers ADDRESS` " +
	"on each node, with a server's new address"

// Diagnose describes the servers' problems and their remedies, as lines for users. healthy reports
// whether there is a leader.
func (v *ClusterView) Diagnose() (lines []string, healthy bool) {
	newest, voters := v.Newest(), v.Voters()
	var missing, behind []string
	known, unwritable, rejoining := 0, 0, 0
	for i := range v.Servers {
		s := &v.Servers[i]
		if s.Status == "left" {
			continue
		}
		known++
		switch {
		case s.Copy == nil && (voters == nil || voters[s.ID]):
			missing = append(missing, s.Title())
		case s.Copy != nil && s.Copy.Rejoining:
			when := "the other servers have a leader"
			if !v.Leader.IsZero() {
				when = "the leader has removed it from Raft: upgrade the leader if it runs an older version"
			}
			behind = append(behind, fmt.Sprintf("Server %s has lost its Raft data, and rejoins once %s.", s.Title(), when))
			if voters[s.ID] && v.Leader.IsZero() {
				rejoining++
			} else if voters[s.ID] {
				missing = append(missing, s.Title())
			}
		case s.Copy != nil && s.Copy.Outdated:
			behind = append(behind, fmt.Sprintf("%s has state from epoch %d and rejects all requests", s.Title(), s.Copy.Epoch))
		case s.Copy != nil && s.Copy.Disk != "":
			behind = append(behind, fmt.Sprintf("Server %s cannot write its Raft log: %s.", s.Title(), s.Copy.Disk))
			if voters[s.ID] {
				unwritable++
			}
		}
	}
	slices.Sort(missing)
	slices.Sort(behind)
	answering := len(voters) - len(missing) - rejoining
	switch {
	case known == 0:
		return []string{"This agent knows no servers: check its log; it may not have reached the cluster yet.", removedAdvice}, false
	case newest == nil:
		return []string{fmt.Sprintf("None of the %d known servers is reachable: %s.", known, strings.Join(missing, ", ")),
			"Tasks keep running, and DNS is served from gossip data. Start the server agents, or fix the network connection to them.",
			removedAdvice,
			AddressChangeAdvice + "."}, false
	case !v.Leader.IsZero() && len(missing) == 0:
		return behind, true
	case !v.Leader.IsZero():
		lines = append(behind, fmt.Sprintf("%d of %d voters are reachable; missing: %s.", answering, len(voters), strings.Join(missing, ", ")))
		if 2*(answering-1) <= len(voters) {
			lines = append(lines, "Losing one more means losing quorum: bring one back, or add another server.")
		}
		return lines, true
	case newest.Copy.Rejoining:
		return append(behind, "No leader: no reachable server has the cluster's state. Bring the other servers back.", AddressChangeAdvice+".",
			"If all copies are lost, stop one server's agent and run `cluster node repair -yes -force -snapshot FILE` there."), false
	case newest.Copy.Outdated:
		return append(behind, fmt.Sprintf("No leader: the cluster was recovered as epoch %d, and no server of that epoch is reachable.", v.Epoch),
			fmt.Sprintf("Bring one of those back: %s. If all of them are permanently lost: `cluster recover` on %s.", cmp.Or(strings.Join(missing, ", "), "none"), newest.Title())), false
	case rejoining > 0 && 2*rejoining >= len(voters):
		return append(behind, fmt.Sprintf("No leader: %d of %d voters have lost their Raft data, so the others cannot form a quorum.", rejoining, len(voters)),
			fmt.Sprintf("Start all servers that still have their data, then run `cluster recover` on %s.", newest.Title())), false
	case 2*answering <= len(voters):
		return append(behind, fmt.Sprintf("No leader: %d of %d voters are reachable, which is not a quorum.", answering, len(voters)),
			fmt.Sprintf("Bring one of these back, and the cluster recovers automatically: %s.", strings.Join(missing, ", ")),
			AddressChangeAdvice+".",
			fmt.Sprintf("If they are permanently lost: `cluster recover` on %s.", newest.Title())), false
	case 2*(answering-unwritable) <= len(voters):
		return append(behind, fmt.Sprintf("No leader: %d of %d voters can write, which is not a quorum. The cluster recovers when more can.", answering-unwritable, len(voters))), false
	}
	return append(behind, fmt.Sprintf("No leader yet: %d of %d voters are reachable, enough for an election, which takes a few seconds.", answering, len(voters)),
		"If no leader is elected, check the server logs."), false
}

// Problems describes problems with node identities and connectivity, as lines for users.
func (v *ClusterView) Problems() []string {
	var lines []string
	for _, text := range v.Conflicts {
		lines = append(lines, "Observed: "+text+".")
	}
	return slices.Concat(lines, v.Namesakes, v.Unreached, v.Unfit, v.Waiting)
}

// removedAdvice is for a node that reaches no server. It cannot know that it was removed.
const removedAdvice = "Servers refuse a node that was removed from the cluster. To join again, stop its agent and run `cluster node repair -yes -join TOKEN`."
