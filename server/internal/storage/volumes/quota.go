// This file enforces a quota's limit on the capacity of volumes.

package volumes

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// checkQuota returns an error if storing next would exceed its namespace's quota. The result holds only
// while the caller has placementMu. Restoring or adopting a volume is exempt, because it recovers data.
func checkQuota(sn *state.Snapshot, next *cluster.Volume) error {
	ns := sn.Namespace(next.Namespace)
	if ns == nil || ns.Quota == "" {
		return nil
	}
	quota, err := sn.Quota(ns.Quota)
	if err != nil {
		return err
	}
	return quota.AllowsVolume(sn.ClaimedBy(ns.Quota), sn.Volume(next.ID), next)
}
