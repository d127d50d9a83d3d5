// This file reports a replica's status to the servers.

package replica

import (
	"context"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// report is a status, with the requested size that its faults refer to.
type report struct {
	status    cluster.ReplicaStatus
	requested int64
}

// publishStatus passes the current status to sendReports.
func (c *controller) publishStatus() {
	if c.status.Primary && c.fsJob != nil && c.mounted.capacity == 0 && c.status.InSync() && c.fsJob.op != opExport &&
		!c.stall.hung && c.retries.fault(time.Now()) == nil {
		return // an agent restart must not make a mounted volume look unavailable
	}
	select {
	case <-c.reports:
	default:
	}
	c.reports <- report{c.currentStatus(), c.requested}
}

func (c *controller) currentStatus() cluster.ReplicaStatus {
	s := cluster.ReplicaStatus{DRBDState: c.status.DRBDState, CapacityBytes: c.meta.CapacityBytes, OutOfSyncBytes: c.status.OutOfSyncBytes,
		Resyncing: c.status.Activity == drbd.Resyncing, SplitBrain: c.resource.SplitBrain(), Deleted: c.purged,
		CompareRequest: c.meta.Compared.Request, DiskHung: c.stall.hung, MirroredBytes: c.status.SizeBytes}
	if saved := c.meta.Volume.Replication; saved != nil && saved.Revision == c.meta.Compared.Revision {
		s.VerifiedAt, s.MismatchBytes = c.meta.Compared.At, c.meta.Compared.MismatchBytes
	}
	if s.Resyncing {
		c.resyncBytes = max(c.resyncBytes, s.OutOfSyncBytes, 1)
		s.ResyncPercent = int(min(99, 100-100*s.OutOfSyncBytes/c.resyncBytes))
	} else {
		c.resyncBytes = 0
	}
	if err := c.retries.fault(time.Now()); err != nil {
		code := cluster.CodeOf(err)
		s.Fault, s.Permanent = err.Error(), code == cluster.CodeRejected || code == cluster.CodeInvalid
	}
	if c.mounted.store == nil {
		return s
	}
	if s.Fault == "" && c.resource.HasErrors() {
		s.Fault = "the file system has errors, and refuses writes: `cluster volume move` to the secondary's node repairs it"
	}
	s.CapacityBytes = c.mounted.capacity
	if usage, err := diskio.ReadUsage(drbd.MountPoint(c.volumeID)); err == nil { // ext4 answers from memory
		s.UsedBytes, s.FreeBytes = int64(usage.Total-usage.Free), int64(usage.Free)
	}
	if local, err := c.local.Volume(c.volumeID); c.mounted.exported && err == nil {
		s.Exported, s.MountPath = true, local.HostPath
	} else if c.access.store != nil {
		s.MountPath = c.dataPath()
	}
	return s
}

// needsReport reports whether the servers' copy of a status is worth a Raft entry, given the time since
// the last report.
func needsReport(stored, s cluster.ReplicaStatus, elapsed time.Duration) bool {
	notable := func(a, b int64) bool { return max(a-b, b-a) > s.CapacityBytes/100 || (a == 0) != (b == 0) }
	progress := stored.ResyncPercent != s.ResyncPercent || notable(stored.OutOfSyncBytes, s.OutOfSyncBytes) || notable(stored.FreeBytes, s.FreeBytes)
	s.ResyncPercent, s.OutOfSyncBytes, s.UsedBytes, s.FreeBytes = stored.ResyncPercent, stored.OutOfSyncBytes, stored.UsedBytes, stored.FreeBytes
	return s != stored || progress && elapsed >= busyInterval
}

// sendReports runs beside the loop, which must not wait for unreachable servers.
func (c *controller) sendReports(ctx context.Context) {
	var sent cluster.ReplicaStatus
	var sentAt time.Time
	for {
		var next report
		select {
		case <-ctx.Done():
			return
		case next = <-c.reports:
		}
		c.mu.Lock()
		entry, _ := entryOf(c.record, c.id)
		s, outdated := next.status, next.requested != requestedBytes(c.record) // the new record wakes the loop
		c.mu.Unlock()
		if entry == nil || outdated || !needsReport(entry.Status, s, time.Since(sentAt)) {
			continue
		}
		if s == sent && time.Since(sentAt) < retryDelay { // the record that has it is on its way
			time.AfterFunc(retryDelay, func() { wakeup.Send(c.wake) })
			continue
		}
		request, cancel := context.WithTimeout(ctx, requestTimeout)
		err := c.API.ReportReplicaStatus(request, c.Self, c.volumeID, c.id, s)
		cancel()
		sent, sentAt = s, time.Now()
		if err != nil {
			timeutil.Sleep(ctx, retryDelay)
			wakeup.Send(c.wake)
		}
	}
}
