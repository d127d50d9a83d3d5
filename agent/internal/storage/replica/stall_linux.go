// This file detects a hung disk, which DRBD cannot do safely.

package replica

import (
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
)

// hungAfter is how long a disk may complete none of its requests. It exceeds the time in which DRBD
// drops a hung peer, because local requests can wait for that peer.
const hungAfter = 30 * time.Second

// diskStall tracks a disk with requests in flight. It is zero for an idle disk.
type diskStall struct {
	since    time.Time
	progress int64
	hung     bool
}

// next returns the state after another observation.
func (d diskStall) next(s drbd.Status, now time.Time) diskStall {
	switch {
	case !s.DiskBusy:
		return diskStall{}
	case d.since.IsZero() || s.DiskProgress != d.progress:
		return diskStall{since: now, progress: s.DiskProgress}
	}
	d.hung = now.Sub(d.since) >= hungAfter
	return d
}
