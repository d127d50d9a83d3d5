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
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
)

// ClusterConfig configures [RunCluster].
type ClusterConfig struct {
	Schedule config.Backup
	Server   *server.Server
	Version  string // of this binary, recorded in each backup
	Logger   *slog.Logger
}

const (
	// A backup's file is called by the time at which it was written (UTC).
	backupPrefix, backupTimeLayout, backupSuffix = "cluster-", "20060102-150405", ".snap"
	// clusterRetryDelay is how long after a failure the next attempt comes.
	clusterRetryDelay = time.Minute
	// noLeaderDelay is between two looks whether a server leads.
	noLeaderDelay = 5 * time.Second
)

// keepBackups writes backups of the cluster as the configuration wants, until ctx ends. What is there says when the next is due.
func RunCluster(ctx context.Context, c ClusterConfig) error {
	schedule := c.Schedule
	for failing := false; ; {
		delay := clusterRetryDelay
		err := c.backUpIfDue(ctx, schedule, time.Now(), &delay)
		if err != nil && !failing && ctx.Err() == nil {
			c.Logger.Error("cannot write backup; retrying", "path", schedule.Dir, "err", err)
		}
		failing = err != nil
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil
		}
	}
}

// backUpIfDue writes a backup if one is due, and forgets old ones. rest is how long it is until the next, unless it fails.
func (c ClusterConfig) backUpIfDue(ctx context.Context, schedule config.Backup, now time.Time, delay *time.Duration) error {
	if err := os.MkdirAll(schedule.Dir, 0o700); err != nil {
		return err
	}
	existing, err := listBackups(schedule.Dir)
	if err != nil {
		return err
	}
	if n := len(existing); n > 0 && !existing[n-1].After(now) && now.Before(existing[n-1].Add(schedule.Interval)) {
		*delay = existing[n-1].Add(schedule.Interval).Sub(now)
		return nil
	}
	if c.Server.Leadership().ID.IsZero() { // this server may be behind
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
	if err := c.Server.ReportBackup(ctx, api.KeptBackup{At: archive.At, Index: archive.Index}); err != nil { // the next one is noted as well
		c.Logger.Warn("backup written, but cannot record it in the cluster state", "path", path, "err", err)
	}
	for _, old := range expiredBackups(append(existing, now), now, schedule) {
		if err := os.Remove(filepath.Join(schedule.Dir, backupPrefix+old.UTC().Format(backupTimeLayout)+backupSuffix)); err != nil {
			return err
		}
	}
	*delay = schedule.Interval
	return nil
}

// listBackups are the times of the backups in the folder, the oldest first.
func listBackups(dir string) (times []time.Time, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name, hasPrefix := strings.CutPrefix(entry.Name(), backupPrefix)
		name, hasSuffix := strings.CutSuffix(name, backupSuffix)
		if at, err := time.Parse(backupTimeLayout, name); err == nil && hasPrefix && hasSuffix {
			times = append(times, at)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times, err
}

// expiredBackups are those of the backups, the oldest first, that are not to be kept. The newest is.
func expiredBackups(times []time.Time, now time.Time, schedule config.Backup) []time.Time {
	expired := max(0, len(times)-schedule.Keep)
	for schedule.KeepFor > 0 && expired < len(times)-1 && now.Sub(times[expired]) > schedule.KeepFor {
		expired++
	}
	return times[:expired]
}
