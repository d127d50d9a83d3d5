// This file defines the state of a shared volume, and which nodes may write to it.

package cluster

import (
	"fmt"
	"slices"
	"time"
)

// Sharing is the state of a shared volume.
//
// A node writes only while it has a claim here. Killing a task does not stop its cached writes, which
// reach the share whenever the network allows. So a claim ends only when its node has flushed them or
// rebooted, when its watchdog must have reset the node, or on an operator's word.
type Sharing struct {
	// Directory is the directory that the cluster has created in the share. It has a marker file with
	// the volume's ID, and the data in "data". It is "" if the share itself is the volume.
	Directory string `json:",omitempty"`
	Identity  ShareIdentity
	// Revision increases when the share's settings or credentials change.
	Revision uint64
	// Generation increases whenever a claim is granted.
	Generation uint64
	Claims     []ShareClaim `json:",omitempty"` // at most one for each node
	// Incomplete is set while a restore is awaited, or after one was interrupted.
	Incomplete bool `json:",omitempty"`
	// Owned is set once files were copied in with the owner of the top directory.
	Owned bool `json:",omitempty"`
}

// ShareIdentity tells a volume's directory from the empty one that is there while a disk is not mounted.
type ShareIdentity struct {
	Filesystem string `json:",omitempty"` // of a SharePath, such as "ceph"
	Inode      uint64 `json:",omitempty,string"`
}

// ShareClaim is a node's permission to use a shared volume.
type ShareClaim struct {
	NodeID     ID
	NodeName   string
	Mode       ClaimMode
	Generation uint64 // of the Sharing, when the claim was last granted
	Since      int64  // unix nanoseconds
	// Watchdog is the time after the node's last heartbeat by which it has flushed its writes or was
	// reset. It is 0 if no watchdog guarantees that.
	Watchdog time.Duration `json:",omitempty"`
}

// ClaimMode is what a claim permits. Reading needs no claim.
type ClaimMode string

// The claim modes. Each includes the rights of those before it.
const (
	ClaimNone        ClaimMode = ""
	ClaimBackup      ClaimMode = "backup"      // reads, and keeps single writers of other nodes out
	ClaimMultiNode   ClaimMode = "multi-node"  // writes, beside other nodes
	ClaimSingleNode  ClaimMode = "single-node" // writes, and no other node does
	ClaimMaintenance ClaimMode = "maintenance" // replaces or moves the data, and no task starts
)

var claimModes = []ClaimMode{ClaimNone, ClaimBackup, ClaimMultiNode, ClaimSingleNode, ClaimMaintenance}

// Valid reports whether this version knows the mode.
func (m ClaimMode) Valid() bool { return slices.Contains(claimModes, m) }

// Includes reports whether the mode permits all that the other does.
func (m ClaimMode) Includes(other ClaimMode) bool {
	return slices.Index(claimModes, m) >= slices.Index(claimModes, other)
}

// Writes reports whether a node with such a claim may have cached writes.
func (m ClaimMode) Writes() bool { return m.Includes(ClaimMultiNode) }

// Excludes reports whether a claim with this mode keeps another node from getting the other.
func (m ClaimMode) Excludes(other ClaimMode) bool {
	if other == ClaimNone {
		return m == ClaimMaintenance
	}
	return m != ClaimNone && (m.Includes(ClaimSingleNode) || other.Includes(ClaimSingleNode))
}

// Claim returns the claim that a node needs for an allocation with this write mode.
func (m WriteMode) Claim() ClaimMode {
	switch m {
	case WritesNothing:
		return ClaimNone
	case WritesAnywhere:
		return ClaimMultiNode
	}
	return ClaimSingleNode
}

// ClaimOf returns the node's claim, or the zero value. s may be nil.
func (s *Sharing) ClaimOf(node ID) ShareClaim {
	if s == nil {
		return ShareClaim{}
	}
	if i := slices.IndexFunc(s.Claims, func(c ShareClaim) bool { return c.NodeID == node }); i >= 0 {
		return s.Claims[i]
	}
	return ShareClaim{}
}

// Blockers returns the claims of other nodes that keep the node from getting the mode.
func (s *Sharing) Blockers(node ID, mode ClaimMode) (all []ShareClaim) {
	for _, c := range s.Claims {
		if c.NodeID != node && c.Mode.Excludes(mode) {
			all = append(all, c)
		}
	}
	return all
}

// Describe returns a clause that says what the claim's node does, such as "node db1 is backing it up".
func (c ShareClaim) Describe() string {
	switch c.Mode {
	case ClaimBackup:
		return "node " + c.NodeName + " is backing it up"
	case ClaimMaintenance:
		return "node " + c.NodeName + " is restoring or moving it"
	}
	return "node " + c.NodeName + " may still write to it"
}

// VolumeFailover is when a shared volume's claim passes from a node that is down to another.
type VolumeFailover string

// The failover policies.
const (
	// FailoverFenced waits until the node cannot write any more. It is the default.
	FailoverFenced VolumeFailover = "fenced"
	// FailoverLease waits only for ShareLease. A partitioned node that returns can overwrite newer data.
	FailoverLease VolumeFailover = "lease"
)

// Validate accepts "" and the failover policies.
func (f VolumeFailover) Validate() error {
	if f != "" && f != FailoverFenced && f != FailoverLease {
		return Errorf(CodeInvalid, "failover must be %q or %q, got %s", FailoverFenced, FailoverLease, quote(string(f)))
	}
	return nil
}

// ShareLease is the time after its last heartbeat at which a node kills the single writers of a shared
// volume, if the node has a watchdog or the volume has FailoverLease.
const ShareLease = 20 * time.Second

// ReleaseAfter returns the time after its node's last heartbeat at which a claim expires, and whether
// it does.
func (v *Volume) ReleaseAfter(c ShareClaim) (after time.Duration, expires bool) {
	switch {
	case !c.Mode.Writes():
		return 0, true
	case c.Mode != ClaimSingleNode: // no lease stops these writers
		return 0, false
	case v.Failover == FailoverLease:
		return ShareLease, true
	}
	return c.Watchdog, c.Watchdog > 0
}

// ReleaseCommand returns the command by which an operator releases a claim.
func (v *Volume) ReleaseCommand(c ShareClaim) string {
	namespace := when(v.Namespace != DefaultNamespace, " -namespace "+v.Namespace)
	return fmt.Sprintf("cluster volume release%s -node %s %s", namespace, ShellWord(c.NodeName), ShellWord(v.Name))
}
