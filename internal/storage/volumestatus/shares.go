// This file describes shared volumes, and moves between storage classes.

package volumestatus

import (
	"fmt"
	"path"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Location returns the share of a shared volume, with the directory that the cluster has created in it.
func Location(v *cluster.Volume) string {
	share := *v.Share
	if v.Sharing != nil {
		share.Path = path.Join(share.Path, v.Sharing.Directory)
	}
	return share.String()
}

// Expiry returns a phrase that says whether and when a claim ends if its node is down.
func Expiry(v *cluster.Volume, claim cluster.ShareClaim) string {
	after, expires := v.ReleaseAfter(claim)
	switch {
	case !expires && claim.Mode == cluster.ClaimMultiNode:
		return "never, but it blocks only single writers"
	case !expires:
		return "never"
	case after == 0:
		return "when the node is down"
	}
	cause := "watchdog"
	if v.Failover == cluster.FailoverLease {
		cause = "lease"
	}
	return fmt.Sprintf("%s after the last heartbeat (%s)", after.Round(time.Second), cause)
}

// Move returns a clause that describes a move between classes, without its fault.
func Move(m *cluster.ClassMove) string {
	switch m.Phase {
	case cluster.MoveCleanup:
		return "removing an unused copy from class " + m.Class
	case cluster.MoveFinal:
		return "moving to class " + m.Class + ": tasks are stopped for the final copy"
	}
	return "moving to class " + m.Class + ": copying while tasks keep running"
}

// ReleaseRisk returns the warning that precedes the release of a claim.
func ReleaseRisk(claim cluster.ShareClaim) string {
	return "if node " + claim.NodeName + " is only partitioned or paused, its cached writes can overwrite newer data when it returns"
}
