// This file writes periodic backups of the cluster state.

package autobackup

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

// ClusterConfig configures [RunCluster].
type ClusterConfig struct {
	Schedule config.Backup
	Server   SnapshotServer
	Version  string // of this binary, recorded in each backup
	Logger   *slog.Logger
	Tracker  *Tracker         // receives the status; may be nil
	Clock    *hostclock.Clock // no backup is due while it is behind
}

const (
	// A backup file is named after its creation time in UTC.
	backupPrefix, backupTimeLayout, backupSuffix = "cluster-", "20060102-150405", ".snap"
	// clusterRetryDelay is the delay after a failed backup.
	clusterRetryDelay = time.Minute
	// noLeaderDelay is the delay before checking again for a leader.
	noLeaderDelay = 5 * time.Second
	// maxClusterDelay limits the time between checks, because timers ignore changes of the clock.
	maxClusterDelay = 10 * time.Minute
)

// RunCluster writes cluster backups on schedule until ctx is done. The newest existing backup
// determines when the next is due.
func RunCluster(ctx context.Context, c ClusterConfig) error {
	times := newTimetable(c.Schedule.Interval, c.Schedule.Cron, c.Schedule.TimeZone)
	for failing := false; c.Clock.AwaitTrusted(ctx); {
		delay, now := clusterRetryDelay, time.Now()
		err := c.backUpIfDue(ctx, times, now, &delay)
		if err != nil && !failing && ctx.Err() == nil {
			c.Logger.Error("cannot write backup; retrying", "path", c.Schedule.Dir, "err", err)
		}
		if failing = err != nil; failing && ctx.Err() == nil {
			if c.Tracker.status(cluster.ID{}).Due.IsZero() { // the directory cannot be read
				c.Tracker.setDue(cluster.ID{}, times, time.Time{}, now)
			}
			c.Tracker.setResult(cluster.ID{}, now, err)
		}
		if !timeutil.Sleep(ctx, min(delay, maxClusterDelay)) {
			break
		}
	}
	return nil
}

// backUpIfDue writes a backup if one is due, and deletes expired ones. On success it sets *delay to
// the time until the next check.
func (c ClusterConfig) backUpIfDue(ctx context.Context, times timetable, now time.Time, delay *time.Duration) error {
	schedule := c.Schedule
	if err := os.MkdirAll(schedule.Dir, 0o700); err != nil {
		return err
	}
	existing, err := listBackups(schedule.Dir)
	if err != nil {
		return err
	}
	existing = slices.DeleteFunc(existing, now.Before) // the clock was ahead; they must not displace others
	var newest time.Time
	if len(existing) > 0 {
		newest = existing[len(existing)-1]
	}
	c.Tracker.setDue(cluster.ID{}, times, newest, now)
	if !newest.IsZero() && now.Before(times.after(newest)) {
		c.Tracker.setResult(cluster.ID{}, now, nil)
		*delay = times.after(newest).Sub(now)
		return nil
	}
	if c.Server.Leadership().ID.IsZero() { // this server's state may be stale
		*delay = noLeaderDelay
		return nil
	}
	text, err := os.ReadFile(schedule.PassphraseFile)
	if err != nil {
		return err
	}
	passphrase, err := backup.Passphrase(text)
	if err != nil {
		return fmt.Errorf("%s: %w", schedule.PassphraseFile, err)
	}
	file, err := c.Server.Backup(c.Server.Snapshot(), c.Version, passphrase)
	if err != nil {
		return err
	}
	path := filepath.Join(schedule.Dir, backupPrefix+now.UTC().Format(backupTimeLayout)+backupSuffix)
	archive, err := backup.Save(path, file, passphrase)
	if err != nil {
		return err
	}
	c.Tracker.setDue(cluster.ID{}, times, now, now)
	if err := c.Server.ReportBackup(ctx, api.KeptBackup{At: archive.At, Index: archive.Index}); err != nil { // not retried: the next backup is recorded anyway
		c.Logger.Warn("backup written, but cannot record it in the cluster state", "path", path, "err", err)
	}
	retention := cluster.BackupPolicy{Interval: schedule.Interval, Cron: schedule.Cron, TimeZone: schedule.TimeZone,
		Keep: schedule.Keep, KeepFor: schedule.KeepFor}
	for _, old := range expiredSnapshots(append(existing, now), retention, now) {
		if err := os.Remove(filepath.Join(schedule.Dir, backupPrefix+old.UTC().Format(backupTimeLayout)+backupSuffix)); err != nil {
			return err
		}
	}
	c.Tracker.setResult(cluster.ID{}, now, nil)
	*delay = time.Until(times.after(now))
	return nil
}

// listBackups returns the times of the backups in dir, oldest first.
func listBackups(dir string) (times []time.Time, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name, hasPrefix := strings.CutPrefix(entry.Name(), backupPrefix)
		name, hasSuffix := strings.CutSuffix(name, backupSuffix)
		if at, err := time.Parse(backupTimeLayout, name); err == nil && hasPrefix && hasSuffix {
			times = append(times, at)
		}
	}
	lists.Sort(times, time.Time.Compare)
	return times, err
}
