// This file compares the replicas block by block, on a schedule and on request.

package replica

import (
	"context"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
)

// comparison is the result of a completed comparison.
type comparison struct {
	At, MismatchBytes, Request int64
	Revision                   uint64 // the result no longer holds once a replica is replaced
}

// comparisonDue reports whether the secondary should start a comparison. own is its last one.
func comparisonDue(v *cluster.Volume, own comparison, interval time.Duration, now time.Time) bool {
	last, served := max(v.CreateTime, own.At), own.Request
	if served > v.Replication.CompareRequest { // a snapshot was restored
		served = 0
	}
	peer := v.Replication.On(v.Replication.Primary).Status
	last, served = max(last, peer.VerifiedAt), max(served, peer.CompareRequest)
	return v.Replication.CompareRequest > served || interval > 0 && now.Sub(time.Unix(0, last)) >= interval
}

// compare runs on the secondary; see drbd.Resource.StartVerify.
func (c *controller) compare(ctx context.Context, v *cluster.Volume) {
	r := v.Replication
	verification, started := c.resource.Verification()
	primary := r.On(r.Primary).Status
	growing := primary.MountPath == "" || primary.CapacityBytes < c.meta.CapacityBytes // former metadata would differ
	switch {
	case !c.status.InSync() || c.status.Activity != drbd.Idle:
	case started && !verification.Covers(c.status): // the connection was lost while no agent was running
		c.attempt(opCompare, c.resource.EndVerify)
	case started:
		c.attempt(opCompare, func() error {
			result := comparison{time.Now().UnixNano(), c.status.OutOfSyncBytes, verification.Tag, r.Revision}
			if err := c.save(func(m *metadata) { m.Compared = result }); err != nil {
				return err
			}
			if result.MismatchBytes > 0 {
				c.log.Error("the replicas differ; check both disks, and replace the bad replica with `cluster volume rebuild`")
			}
			return c.resource.EndVerify()
		})
	case r.Redundant() && r.Target.IsZero() && !growing && comparisonDue(v, c.meta.Compared, c.CompareInterval, time.Now()):
		c.attempt(opCompare, func() error {
			return c.resource.StartVerify(ctx, drbd.Verification{Tag: r.CompareRequest, ReadKiB: c.status.ReadKiB})
		})
	}
}
