// This file is the leader's policy for shared volumes.

package shares

import (
	"cmp"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// maxFailingNodes is how many nodes may fail to reach a share before the leader stops trying others.
const maxFailingNodes = 3

// Round is one pass of the leader over the volumes that are shared or moving to another class.
type Round struct {
	Snapshot *state.Snapshot
	// Silent returns the time since the node's last heartbeat, on the leader's own timer.
	Silent func(node cluster.ID) time.Duration
	// Next is set to the time until the first claim expires. It stays 0 if none will.
	Next time.Duration

	nodes []*cluster.Node
	users map[volumeKey][]*cluster.Allocation
}

type volumeKey struct{ namespace, name string }

// Volumes returns the volumes that the leader manages.
func Volumes(sn *state.Snapshot) (all []*cluster.Volume) {
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.Share != nil || v.ClassMove != nil {
			all = append(all, v)
		}
	}
	return all
}

// Users is Snapshot.VolumeUsers, with one pass over the allocations for all volumes.
func (r *Round) Users(v *cluster.Volume) []*cluster.Allocation {
	if r.users == nil {
		r.nodes, r.users = slices.Collect(r.Snapshot.Nodes()), map[volumeKey][]*cluster.Allocation{}
		for _, n := range r.nodes {
			for a := range r.Snapshot.AllocsByNode(n.ID) {
				r.addUser(n, a)
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(r.users[volumeKey{v.Namespace, v.Name}]), func(a *cluster.Allocation) bool { return !a.Uses(v) })
}

func (r *Round) addUser(n *cluster.Node, a *cluster.Allocation) {
	if !a.Occupies() || a.Group() == nil {
		return
	}
	for _, request := range a.Group().Volumes {
		key := volumeKey{a.Namespace(), request.SourceFor(int(a.Index))}
		all := r.users[key]
		if _, configured := n.HostVolume(key.name); !configured && (len(all) == 0 || all[len(all)-1] != a) {
			r.users[key] = append(all, a)
		}
	}
}

// Decide returns what the leader changes about the volume now, and the claims that have expired.
func (r *Round) Decide(v *cluster.Volume) (c *Change, expired []cluster.ShareClaim) {
	c = Edit(r.Snapshot, v)
	users := slices.DeleteFunc(r.Users(v), (*cluster.Allocation).Terminal)
	c.followClass()
	if c.ClassMove.IsFinal() {
		for _, a := range users {
			c.stop(a, "its volume "+v.Name+" is moving to class "+c.ClassMove.Class, false)
		}
	}
	if v.Share == nil || v.State != cluster.VolumeReady {
		return c, nil
	}
	expired = r.expireClaims(c)
	c.NodeID = r.chooseHolder(c.Volume, users)
	for _, a := range users {
		if a.ClientStatus == cluster.ClientPending {
			r.unblock(c, a, users)
		}
	}
	return c, expired
}

// followClass copies the settings of a class that was replaced.
func (c *Change) followClass() {
	if c.Share != nil && c.Class != "" {
		if class, err := FindClass(c.sn, c.Class); err == nil {
			c.Share, c.Sharing.Revision = &class.Share, class.Revision
		}
	}
	if m := c.ClassMove; m != nil && m.Share != nil {
		if class, err := FindClass(c.sn, m.Class); err == nil {
			if class.Share.String() != m.Share.String() && m.Active() { // the move began while the class was being replaced
				c.ConversionFailure = "the location of class " + m.Class + " has changed"
				c.CancelMove()
			}
			m.Share = &class.Share
		}
	}
}

// expiryMargin is added to a claim's time, to allow for the kill itself and for clock drift.
func expiryMargin(after time.Duration) time.Duration { return 2*time.Second + after/500 }

func (r *Round) expireClaims(c *Change) (expired []cluster.ShareClaim) {
	for _, claim := range slices.Clone(c.Sharing.Claims) {
		after, expires := c.ReleaseAfter(claim)
		if !expires || isAlive(r.Snapshot.Node(claim.NodeID)) {
			continue
		}
		if left := after + expiryMargin(after) - r.Silent(claim.NodeID); left > 0 {
			r.Next = min(left, cmp.Or(r.Next, left))
			continue
		}
		c.revoke(claim, "its node's claim on volume "+c.Name+" expired")
		expired = append(expired, claim)
	}
	return expired
}

// Candidates returns the live nodes that may be able to use the volume's share, best first: those without
// a failure, then the volume's own node, then those that accept allocations.
func Candidates(v *cluster.Volume, nodes []*cluster.Node) []*cluster.Node {
	all := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool {
		return !n.Alive() || n.Status != cluster.NodeStatusReady || n.DiskFailure != nil || v.ShareObstacle(n) != ""
	})
	rank := func(n *cluster.Node) int {
		return slices.Index([]bool{v.ShareFailure(n) == nil && n.ID == v.NodeID, v.ShareFailure(n) == nil && n.Ready(), v.ShareFailure(n) == nil,
			n.ID == v.NodeID, true}, true)
	}
	lists.SortStable(all, func(a, b *cluster.Node) int { return rank(a) - rank(b) })
	return all
}

// mayReach reports whether it is worth trying the share on the node.
func (r *Round) mayReach(v *cluster.Volume, n *cluster.Node, users []*cluster.Allocation) bool {
	failing := 0
	for _, other := range r.nodes {
		if other.Alive() && v.ShareFailure(other) != nil {
			failing++
		}
	}
	runsThere := func(a *cluster.Allocation) bool { return a.NodeID == n.ID && a.ClientStatus == cluster.ClientRunning }
	return v.ShareFailure(n) == nil && (failing < maxFailingNodes || slices.ContainsFunc(users, runsThere))
}

// chooseHolder returns the node for backups and restores. It prefers one with a claim, where a backup
// can pause the writers.
func (r *Round) chooseHolder(v *cluster.Volume, users []*cluster.Allocation) cluster.ID {
	current := r.Snapshot.Node(v.NodeID)
	if v.ClassMove.Active() || isAlive(current) && v.Sharing.ClaimOf(v.NodeID).Mode != cluster.ClaimNone {
		return v.NodeID
	}
	for _, claim := range v.Sharing.Claims {
		if isAlive(r.Snapshot.Node(claim.NodeID)) {
			return claim.NodeID
		}
	}
	candidates := Candidates(v, r.nodes)
	if len(candidates) > 0 && candidates[0] == current {
		return v.NodeID
	}
	if i := slices.IndexFunc(candidates, func(n *cluster.Node) bool { return r.mayReach(v, n, users) }); i >= 0 {
		return candidates[i].ID
	}
	if len(candidates) > 0 && !slices.Contains(candidates, current) {
		return candidates[0].ID
	}
	return v.NodeID
}

// unblock stops allocations so that the pending one, or its replacement, can start.
func (r *Round) unblock(c *Change, pending *cluster.Allocation, users []*cluster.Allocation) {
	node, mode := r.Snapshot.Node(pending.NodeID), writeMode(c.Volume, pending)
	if !isAlive(node) {
		return
	}
	if c.ShareFailure(node) != nil && r.hasAlternative(c.Volume, pending, users) {
		c.stop(pending, "node "+node.Name+" cannot reach its volume "+c.Name, false)
		return
	}
	for _, claim := range c.Sharing.Blockers(node.ID, mode.Claim()) {
		holder := r.Snapshot.Node(claim.NodeID)
		for _, a := range users {
			theirs := writeMode(c.Volume, a)
			conflicts := a.NodeID == claim.NodeID && min(mode, theirs) != cluster.WritesNothing && min(mode, theirs) != cluster.WritesAnywhere
			switch {
			case !conflicts || !isAlive(holder):
			case holder.DrainStrategy == nil:
				c.stop(pending, "its volume "+c.Name+" is in use on node "+holder.Name, false)
			case !a.Job.IsBatch(): // the writers move together
				c.stop(a, "its volume "+c.Name+" is moving to node "+node.Name, false)
			}
		}
	}
}

// hasAlternative reports whether the allocation could use the volume on another node.
func (r *Round) hasAlternative(v *cluster.Volume, a *cluster.Allocation, users []*cluster.Allocation) bool {
	return !a.Job.IsSystem() && slices.ContainsFunc(Candidates(v, r.nodes), func(n *cluster.Node) bool {
		return n.Ready() && r.mayReach(v, n, users) && len(v.Sharing.Blockers(n.ID, writeMode(v, a).Claim())) == 0 && scheduler.Infeasible(a, n) == ""
	})
}
