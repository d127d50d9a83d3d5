// This file grants and releases the claims of shared volumes.

package shares

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// Concerns reports whether the node may read the credentials of the volume's share, and claim it.
func Concerns(sn *state.Snapshot, v *cluster.Volume, node cluster.ID) bool {
	if v.NodeID == node || v.Sharing.ClaimOf(node).Mode != cluster.ClaimNone {
		return true
	}
	for a := range sn.AllocsByNode(node) {
		if a.Occupies() && a.Uses(v) {
			return true
		}
	}
	return false
}

// Refusal is why a node does not get a claim.
type Refusal struct {
	Reason string // a clause; "" if it gets the claim
	Wait   bool   // the obstacle ends by itself
}

// Grant gives the node a claim that includes the requested mode, or returns why not. Each grant changes
// the record, so only the current leader can confirm one.
func (c *Change) Grant(node cluster.ID, request api.ClaimGrant, now time.Time) Refusal {
	if refusal := c.refuse(node, request.Mode); refusal.Reason != "" {
		return refusal
	}
	claim := c.Sharing.ClaimOf(node)
	if claim.Mode == cluster.ClaimNone {
		claim = cluster.ShareClaim{NodeID: node, Since: now.UnixNano()}
	}
	if !claim.Mode.Includes(request.Mode) {
		claim.Mode = request.Mode
	}
	c.Sharing.Generation++
	claim.NodeName, claim.Generation, claim.Watchdog = replicas.NodeName(c.sn, node), c.Sharing.Generation, max(0, request.Watchdog)
	c.setClaim(claim)
	if claim.Mode.Includes(cluster.ClaimSingleNode) && !c.ClassMove.Active() { // a backup there can pause the writers
		c.NodeID = node
	}
	return Refusal{}
}

func (c *Change) refuse(node cluster.ID, mode cluster.ClaimMode) Refusal {
	switch {
	case c.Share == nil:
		return Refusal{Reason: "it is no longer shared"}
	case !mode.Valid() || mode == cluster.ClaimNone:
		return Refusal{Reason: fmt.Sprintf("the servers do not know the claim mode %.40q", mode)}
	case c.State != cluster.VolumeReady:
		return Refusal{Reason: "it is " + string(c.State), Wait: c.State == cluster.VolumePending}
	case !Concerns(c.sn, c.Volume, node):
		return Refusal{Reason: "the servers have given up its allocations on this node"}
	}
	if mode == cluster.ClaimMaintenance && !c.ClassMove.Active() { // a restore
		if err := checkCoversNothing(c.sn, c.Volume); err != nil {
			return Refusal{Reason: err.Error()}
		}
	}
	if mode == cluster.ClaimMaintenance && !c.Sharing.Incomplete { // otherwise the users only wait
		for a := range c.sn.VolumeUsers(c.Volume) {
			reason := fmt.Sprintf("it is in use by allocation %s of job %q", a.ID.Short(), a.JobID())
			if c.ClassMove.IsFinal() {
				return Refusal{Reason: reason, Wait: true}
			}
			return Refusal{Reason: reason + ": stop the job first"}
		}
	}
	if blockers := c.Sharing.Blockers(node, mode); len(blockers) > 0 {
		reason := blockers[0].Describe()
		if !isAlive(c.sn.Node(blockers[0].NodeID)) {
			reason += ", and is unreachable: see `cluster volume status`"
		}
		return Refusal{Reason: reason, Wait: true}
	}
	return Refusal{}
}

// setClaim replaces the claim of its node, or removes it if it has no mode.
func (c *Change) setClaim(claim cluster.ShareClaim) {
	c.Sharing.Claims = slices.DeleteFunc(c.Sharing.Claims, func(old cluster.ShareClaim) bool { return old.NodeID == claim.NodeID })
	if claim.Mode != cluster.ClaimNone {
		c.Sharing.Claims = append(c.Sharing.Claims, claim)
	}
	if len(c.Sharing.Claims) == 0 {
		c.Sharing.Claims = nil
	}
}

// Lower reduces or removes the node's own claim. It ignores a request that a later grant has overtaken.
func (c *Change) Lower(node cluster.ID, request api.ClaimLowering) {
	claim := c.Sharing.ClaimOf(node)
	if claim.Mode == cluster.ClaimNone || claim.Generation != request.Generation || !request.Mode.Valid() || request.Mode.Includes(claim.Mode) {
		return
	}
	if claim.Mode = request.Mode; !claim.Mode.Includes(cluster.ClaimSingleNode) {
		claim.Watchdog = 0
	}
	c.setClaim(claim)
}

// SetContent records the state of the volume's files, as a node with a write claim reports it.
func (c *Change) SetContent(node cluster.ID, content api.ShareContent) error {
	mode := c.Sharing.ClaimOf(node).Mode
	if !mode.Writes() || content.Incomplete != c.Sharing.Incomplete && mode != cluster.ClaimMaintenance {
		return rejected("node %s has lost its claim on volume %q", replicas.NodeName(c.sn, node), c.Name)
	}
	c.Sharing.Incomplete, c.Sharing.Owned = content.Incomplete, content.Owned
	return nil
}

// Release removes a node's claim on an operator's word. It needs force if the node is up.
func (c *Change) Release(node cluster.ID, force bool) error {
	claim := c.Sharing.ClaimOf(node)
	switch {
	case c.Share == nil:
		return cluster.Errorf(cluster.CodeInvalid, "it is not a shared volume: `cluster volume status` shows how to recover it")
	case claim.Mode == cluster.ClaimNone:
		return rejected("node %s has no claim on it: `cluster volume status` shows the claims", replicas.NodeName(c.sn, node))
	case isAlive(c.sn.Node(node)) && !force:
		return rejected("node %s is up, and releases its claim once its tasks have stopped and their writes have reached the share: "+
			"stop them, or reboot the node. With -force, its cached writes can overwrite newer data", claim.NodeName)
	}
	c.revoke(claim, "an operator released its node's claim on volume "+c.Name)
	return nil
}

// revoke removes a claim, and gives up the allocations that depend on it.
func (c *Change) revoke(claim cluster.ShareClaim, why string) {
	c.setClaim(cluster.ShareClaim{NodeID: claim.NodeID})
	alive := isAlive(c.sn.Node(claim.NodeID))
	for a := range c.sn.AllocsByNode(claim.NodeID) {
		if !a.Occupies() || !a.Uses(c.Volume) || !claim.Mode.Writes() || writeMode(c.Volume, a) == cluster.WritesNothing {
			continue
		}
		if d := a.Group().Disconnect; alive || d == nil || d.StopOnClientAfter == 0 { // otherwise the scheduler waits that long
			c.stop(a, why, true)
		}
	}
}
