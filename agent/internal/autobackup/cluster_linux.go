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
	backupPrefix, backupTime, backupSuffix = "cluster-", "20060102-150405", ".snap"
	// backupRetry is how long after a failure the next attempt comes.
	backupRetry = time.Minute
	// leaderlessRest is between two looks whether a server leads.
	leaderlessRest = 5 * time.Second
)

// keepBackups writes backups of the cluster as the configuration wants, until ctx ends. What is there says when the next is due.
func RunCluster(ctx context.Context, c ClusterConfig) error {
	plan := c.Schedule
	for trouble := false; ; {
		rest := backupRetry
		err := c.backUp(ctx, plan, time.Now(), &rest)
		if err != nil && !trouble && ctx.Err() == nil {
			c.Logger.Error("cannot write backup; retrying", "path", plan.Dir, "err", err)
		}
		trouble = err != nil
		select {
		case <-time.After(rest):
		case <-ctx.Done():
			return nil
		}
	}
}

// backUp writes a backup if one is due, and forgets old ones. rest is how long it is until the next, unless it fails.
func (c ClusterConfig) backUp(ctx context.Context, plan config.Backup, now time.Time, rest *time.Duration) error {
	if err := os.MkdirAll(plan.Dir, 0o700); err != nil {
		return err
	}
	kept, err := keptBackups(plan.Dir)
	if err != nil {
		return err
	}
	if n := len(kept); n > 0 && !kept[n-1].After(now) && now.Before(kept[n-1].Add(plan.Interval)) {
		*rest = kept[n-1].Add(plan.Interval).Sub(now)
		return nil
	}
	if c.Server.Leadership().ID.IsZero() { // this server may be behind
		*rest = leaderlessRest
		return nil
	}
	text, err := os.ReadFile(plan.PassphraseFile)
	if err != nil {
		return err
	}
	passphrase, err := backup.Passphrase(text)
	if err != nil {
		return fmt.Errorf("%s: %w", plan.PassphraseFile, err)
	}
	file, err := c.Server.Backup(c.Server.Snapshot(), c.Version, passphrase)
	if err != nil {
		return err
	}
	path := filepath.Join(plan.Dir, backupPrefix+now.UTC().Format(backupTime)+backupSuffix)
	archive, err := backup.Save(path, file, passphrase)
	if err != nil {
		return err
	}
	if err := c.Server.ReportBackup(ctx, api.KeptBackup{At: archive.At, Index: archive.Index}); err != nil { // the next one is noted as well
		c.Logger.Warn("backup written, but cannot record it in the cluster state", "path", path, "err", err)
	}
	for _, old := range surplus(append(kept, now), now, plan) {
		if err := os.Remove(filepath.Join(plan.Dir, backupPrefix+old.UTC().Format(backupTime)+backupSuffix)); err != nil {
			return err
		}
	}
	*rest = plan.Interval
	return nil
}

// keptBackups are the times of the backups in the folder, the oldest first.
func keptBackups(dir string) (times []time.Time, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		name, ours := strings.CutPrefix(entry.Name(), backupPrefix)
		name, whole := strings.CutSuffix(name, backupSuffix)
		if at, err := time.Parse(backupTime, name); err == nil && ours && whole {
			times = append(times, at)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times, err
}

// surplus are those of the backups, the oldest first, that are not to be kept. The newest is.
func surplus(times []time.Time, now time.Time, plan config.Backup) []time.Time {
	gone := max(0, len(times)-plan.Keep)
	for plan.KeepFor > 0 && gone < len(times)-1 && now.Sub(times[gone]) > plan.KeepFor {
		gone++
	}
	return times[:gone]
}
