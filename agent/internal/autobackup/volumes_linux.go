// This file writes periodic backups of volumes.

package autobackup

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// VolumeConfig configures [RunVolumes].
type VolumeConfig struct {
	Schedule config.VolumeBackup
	Self     cluster.ID
	Node     *work.Node  // holds the volumes
	API      *api.Client // authenticated as this node
	Logger   *slog.Logger
}

const (
	// volumePollInterval is the time between checks for due volume backups.
	volumePollInterval = 15 * time.Second
	// volumeRetryDelay is the delay after a failed backup.
	volumeRetryDelay = 10 * time.Minute
)

// volumeSource lists and exports a node's volumes.
type volumeSource interface {
	Volumes() []cluster.Volume
	SaveVolume(ctx context.Context, v cluster.Volume, to io.Writer) error
}

var _ volumeSource = (*work.Node)(nil)

// volumeBackupRunner writes the backups of a node's volumes.
type volumeBackupRunner struct {
	schedule config.VolumeBackup
	node     volumeSource
	archive  *archive.Archive
	next     map[cluster.ID]time.Time // when each volume's next backup is due
	report   func(context.Context, cluster.Volume, cluster.VolumeBackup)
	// isOldCopy reports whether the servers no longer know the volume. Backups of an old copy would
	// look newer than those of the volume that replaced it. If it is nil, there are no old copies.
	isOldCopy func(context.Context, cluster.Volume) bool
}

// RunVolumes backs up the node's volumes on schedule until ctx is done. A volume's newest existing
// backup determines when its next is due.
func RunVolumes(ctx context.Context, c VolumeConfig) error {
	schedule := c.Schedule
	runner := &volumeBackupRunner{schedule: schedule, node: c.Node, next: map[cluster.ID]time.Time{}, report: func(ctx context.Context, v cluster.Volume, b cluster.VolumeBackup) {
		if b.Fault != "" {
			c.Logger.Error("cannot write volume backup; retrying", "volume", v.Name, "path", schedule.To, "err", b.Fault)
		}
		if _, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Backup: &b}); err != nil && ctx.Err() == nil { // not retried: the next backup is recorded anyway
			c.Logger.Warn("cannot record a volume backup in the cluster state", "volume", v.Name, "err", err)
		}
	}}
	runner.isOldCopy = func(ctx context.Context, v cluster.Volume) bool {
		known, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook})
		return err == nil && known == nil
	}
	for {
		if err := runner.run(ctx, time.Now); err != nil && ctx.Err() == nil {
			c.Logger.Error("cannot write volume backups", "path", schedule.To, "err", err)
		}
		select {
		case <-time.After(volumePollInterval):
		case <-ctx.Done():
			return nil
		}
	}
}

// run writes the due backups one at a time.
func (runner *volumeBackupRunner) run(ctx context.Context, now func() time.Time) error {
	setting, err := archive.Settings(runner.schedule.EnvFile, os.Getenv)
	if err != nil {
		return err
	}
	if runner.archive, err = archive.Open(runner.schedule.To, setting); err != nil {
		return err
	}
	defer runner.archive.Close()
	for _, v := range runner.node.Volumes() {
		wanted := len(runner.schedule.Volumes) == 0 || slices.ContainsFunc(runner.schedule.Volumes, func(pattern string) bool {
			matched, _ := path.Match(pattern, v.Name) // package config has validated the patterns
			return matched || pattern == v.Name
		})
		if !wanted || now().Before(runner.next[v.ID]) || ctx.Err() != nil {
			continue
		}
		if runner.isOldCopy != nil && runner.isOldCopy(ctx, v) {
			runner.next[v.ID] = now().Add(volumeRetryDelay) // it may be adopted later
			continue
		}
		start := now()
		done, err := runner.save(ctx, v, start)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			runner.next[v.ID] = now().Add(volumeRetryDelay)
			runner.report(ctx, v, cluster.VolumeBackup{Failed: start.UnixNano(), Fault: err.Error()})
		case done != nil:
			runner.report(ctx, v, *done)
		}
	}
	return nil
}

// save backs up a volume and deletes its expired backups. It returns nil, nil if a recent backup
// exists.
func (runner *volumeBackupRunner) save(ctx context.Context, v cluster.Volume, now time.Time) (*cluster.VolumeBackup, error) {
	backups, err := runner.archive.List(ctx, func(b archive.Backup) bool { return b.ID == v.ID.Short() })
	if err != nil {
		return nil, err
	}
	if n := len(backups); n > 0 && !backups[n-1].At.After(now) && now.Before(backups[n-1].At.Add(runner.schedule.Interval)) {
		runner.next[v.ID] = backups[n-1].At.Add(runner.schedule.Interval)
		return nil, nil
	}
	name := archive.NameFor(&v, now)
	sum, err := runner.archive.Save(ctx, name, func(to io.Writer) error { return runner.node.SaveVolume(ctx, v, to) })
	if err != nil {
		return nil, err
	}
	runner.next[v.ID] = now.Add(runner.schedule.Interval)
	times := make([]time.Time, 0, len(backups)+1)
	for _, b := range backups {
		times = append(times, b.At)
	}
	for i := range expiredBackups(append(times, now), now, config.Backup{Keep: runner.schedule.Keep, KeepFor: runner.schedule.KeepFor}) {
		if err := runner.archive.Remove(ctx, backups[i].Name); err != nil {
			return nil, err
		}
	}
	return &cluster.VolumeBackup{At: now.UnixNano(), Place: runner.archive.Location(name), Bytes: sum.Bytes}, nil
}
