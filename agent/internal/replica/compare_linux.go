// This file compares the replicas block by block, on a schedule and on request.

package replica

import (
	"context"
	"time"

	"github.com/cluster/cluster/agent/internal/drbd"
	"github.com/cluster/cluster/cluster"
)

// comparison is the result of a completed comparison.
type comparison struct {
	At, MismatchBytes, Request int64
	Revision                   uint64 // the result no longer holds once a replica is replaced
}

// comparisonDue reports whether the primary should start a comparison. own is its last one.
func comparisonDue(v *cluster.Volume, own comparison, interval time.Duration, now time.Time) bool {
	last, served := max(v.CreateTime, own.At), own.Request
	if served > v.Replication.CompareRequest { // a snapshot was restored
		served = 0
	}
	if peer := v.Replication.Secondary(); peer != nil {
		last, served = max(last, peer.Status.VerifiedAt), max(served, peer.Status.CompareRequest)
	}
	return v.Replication.CompareRequest > served || interval > 0 && now.Sub(time.Unix(0, last)) >= interval
}

func (c *controller) compare(ctx context.Context, v *cluster.Volume) {
	r := v.Replication
	request, started := c.resource.Verification()
	switch {
	case !c.status.InSync() || c.status.Activity != drbd.Idle:
	case started:
		c.attempt(opCompare, func() error {
			result := comparison{time.Now().UnixNano(), c.status.OutOfSyncBytes, request, r.Revision}
			if err := c.save(func(m *metadata) { m.Compared = result }); err != nil {
				return err
			}
			if result.MismatchBytes > 0 {
				c.log.Error("the replicas differ; check both disks, and replace the bad replica with `cluster volume rebuild`")
			}
			return c.resource.EndVerify()
		})
	case r.Redundant() && c.fsJob == nil && c.mounted.capacity >= c.meta.CapacityBytes && comparisonDue(v, c.meta.Compared, c.CompareInterval, time.Now()):
		c.attempt(opCompare, func() error { return c.resource.StartVerify(ctx, r.CompareRequest) })
	}
}
