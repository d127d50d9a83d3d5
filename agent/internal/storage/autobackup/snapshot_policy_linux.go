// This file saves snapshots of the cluster state to a backup destination, as the stored policy says.

package autobackup

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/state"
)

// SnapshotServer is the part of [server.Server] that snapshots need.
type SnapshotServer interface {
	Leadership() server.Leadership
	SnapshotSchedule() (*api.SnapshotSchedule, error)
	Snapshot() *state.Snapshot
	Backup(sn *state.Snapshot, version, passphrase string) ([]byte, error)
	ReportBackup(context.Context, api.KeptBackup) error
}

// SnapshotConfig configures [RunSnapshotPolicy].
type SnapshotConfig struct {
	Server  SnapshotServer
	Cluster cluster.ID
	Version string // of this binary
	Tracker *Tracker
	Clock   *hostclock.Clock // no snapshot is due while it is behind
	Logger  *slog.Logger
}

const (
	// policyPollInterval is the time between reads of the policy, which is in memory.
	policyPollInterval = 5 * time.Second
	// snapshotTimeout limits one attempt.
	snapshotTimeout = 30 * time.Minute
)

// RunSnapshotPolicy follows the policy while this server is the leader, until ctx is done. The newest
// snapshot in the destination determines when the next is due, so a new leader needs no handover.
func RunSnapshotPolicy(ctx context.Context, c SnapshotConfig) error {
	var followed *api.SnapshotSchedule
	var next, checkedAt time.Time
	var status Status
	for ; timeutil.Sleep(ctx, policyPollInterval); c.Tracker.setSnapshotPolicy(status) {
		schedule, err := c.Server.SnapshotSchedule()
		if !c.Server.Leadership().Self || c.Clock.IsBehind() || schedule == nil && err == nil {
			followed, next, status = nil, time.Time{}, Status{}
			continue
		}
		now := time.Now()
		if reflect.DeepEqual(schedule, followed) && now.Before(next) && !wasSetBack(checkedAt, now) {
			continue
		}
		checkedAt = now
		if followed = schedule; status.Due.IsZero() {
			status.Due = now
		}
		if err == nil {
			times := newTimetable(schedule.Policy.Interval, schedule.Policy.Cron, schedule.Policy.TimeZone)
			status.Period = times.period(now)
			c.Tracker.setSnapshotPolicy(status) // an attempt that hangs becomes overdue
			next, err = c.saveIfDue(ctx, schedule, times, now)
		}
		if err == nil {
			status = Status{Due: next, Period: status.Period}
			continue
		}
		if status.Err == "" && ctx.Err() == nil {
			c.Logger.Error("cannot save the scheduled snapshot; retrying", "err", err)
			status.FailedAt = now
		}
		status.Err, next = err.Error(), time.Now().Add(clusterRetryDelay)
	}
	return nil
}

// saveIfDue saves a snapshot if one is due, deletes expired ones, and returns when the next is due.
func (c SnapshotConfig) saveIfDue(ctx context.Context, s *api.SnapshotSchedule, times timetable, now time.Time) (next time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	to, err := archive.Open(s.Destination.Location, s.Destination.Setting)
	if err != nil {
		return next, err
	}
	defer to.Close()
	all, err := to.Snapshots(ctx)
	if err != nil {
		return next, err
	}
	var own []time.Time
	for _, snapshot := range all {
		if snapshot.Cluster == c.Cluster.Short() && !snapshot.At.After(now) { // otherwise the clock was wrong
			own = append(own, snapshot.At)
		}
	}
	if len(own) == 0 || isSnapshotDue(own[len(own)-1], time.Unix(0, s.Policy.ModifyTime), times, now) {
		if err := c.save(ctx, to, s.Passphrase, now); err != nil {
			return next, err
		}
		own = slices.CompactFunc(append(own, now.Truncate(time.Second)), time.Time.Equal)
	}
	for _, at := range expiredSnapshots(own, s.Policy, now) {
		if err := to.Remove(ctx, archive.Snapshot{Cluster: c.Cluster.Short(), At: at}.Name()); err != nil {
			return next, err
		}
	}
	return times.after(own[len(own)-1]), nil
}

// isSnapshotDue is also true after a change of the policy, whose passphrase may be new.
func isSnapshotDue(newest, policyChanged time.Time, times timetable, now time.Time) bool {
	return !now.Before(times.after(newest)) || newest.Before(policyChanged) && !policyChanged.After(now)
}

func (c SnapshotConfig) save(ctx context.Context, to *archive.Archive, passphrase string, now time.Time) error {
	content, err := c.Server.Backup(c.Server.Snapshot(), c.Version, passphrase)
	if err != nil {
		return err
	}
	parsed, err := backup.Read(content)
	if err != nil {
		return err
	}
	if err := to.WriteFile(ctx, archive.Snapshot{Cluster: c.Cluster.Short(), At: now}.Name(), content); err != nil {
		return err
	}
	if err := c.Server.ReportBackup(ctx, api.KeptBackup{At: parsed.At, Index: parsed.Index}); err != nil {
		c.Logger.Warn("snapshot saved, but cannot record it in the cluster state", "err", err) // the next one is recorded anyway
	}
	return nil
}
