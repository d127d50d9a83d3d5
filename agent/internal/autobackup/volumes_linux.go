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
	// volumeLook is between two looks whether a backup of a volume is due.
	volumeLook = 15 * time.Second
	// volumeRetry is how long after a backup that failed the next attempt comes.
	volumeRetry = 10 * time.Minute
)

// shelf is who has volumes.
type shelf interface {
	Volumes() []cluster.Volume
	SaveVolume(ctx context.Context, v cluster.Volume, to io.Writer) error
}

var _ shelf = (*work.Node)(nil)

// volumeKeeper writes backups of a node's volumes.
type volumeKeeper struct {
	plan    config.VolumeBackup
	node    shelf
	archive *archive.Archive
	next    map[cluster.ID]time.Time // when a volume's next one is due
	note    func(context.Context, cluster.Volume, cluster.VolumeBackup)
	// oldCopy reports whether the servers no longer know the volume. Backups of an old copy would
	// look newer than those of the volume that replaced it. nil: there are no old copies.
	oldCopy func(context.Context, cluster.Volume) bool
}

// keepVolumeBackups writes backups of this node's volumes as the configuration wants, until ctx ends. What is there says when the next is due.
func RunVolumes(ctx context.Context, c VolumeConfig) error {
	plan := c.Schedule
	k := &volumeKeeper{plan: plan, node: c.Node, next: map[cluster.ID]time.Time{}, note: func(ctx context.Context, v cluster.Volume, b cluster.VolumeBackup) {
		if b.Fault != "" {
			c.Logger.Error("cannot write volume backup; retrying", "volume", v.Name, "path", plan.To, "err", b.Fault)
		}
		if _, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Backup: &b}); err != nil && ctx.Err() == nil { // the next one is noted as well
			c.Logger.Warn("cannot record a volume backup in the cluster state", "volume", v.Name, "err", err)
		}
	}}
	k.oldCopy = func(ctx context.Context, v cluster.Volume) bool {
		known, err := c.API.SelfVolume(ctx, c.Self, api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook})
		return err == nil && known == nil
	}
	for {
		if err := k.run(ctx, time.Now); err != nil && ctx.Err() == nil {
			c.Logger.Error("cannot write volume backups", "path", plan.To, "err", err)
		}
		select {
		case <-time.After(volumeLook):
		case <-ctx.Done():
			return nil
		}
	}
}

// run writes the backups that are due, one after the other.
func (k *volumeKeeper) run(ctx context.Context, now func() time.Time) error {
	setting, err := archive.Settings(k.plan.EnvFile, os.Getenv)
	if err != nil {
		return err
	}
	if k.archive, err = archive.Open(k.plan.To, setting); err != nil {
		return err
	}
	defer k.archive.Close()
	for _, v := range k.node.Volumes() {
		wanted := len(k.plan.Volumes) == 0 || slices.ContainsFunc(k.plan.Volumes, func(pattern string) bool {
			fits, _ := path.Match(pattern, v.Name) // config has checked the patterns
			return fits || pattern == v.Name
		})
		if !wanted || now().Before(k.next[v.ID]) || ctx.Err() != nil {
			continue
		}
		if k.oldCopy != nil && k.oldCopy(ctx, v) {
			k.next[v.ID] = now().Add(volumeRetry) // it may be adopted
			continue
		}
		began := now()
		done, err := k.save(ctx, v, began)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			k.next[v.ID] = now().Add(volumeRetry)
			k.note(ctx, v, cluster.VolumeBackup{Failed: began.UnixNano(), Fault: err.Error()})
		case done != nil:
			k.note(ctx, v, *done)
		}
	}
	return nil
}

// save writes a backup of the volume, unless there is one that is young enough, and removes those that are not to be kept.
func (k *volumeKeeper) save(ctx context.Context, v cluster.Volume, now time.Time) (*cluster.VolumeBackup, error) {
	row, err := k.archive.Row(ctx, func(b archive.Backup) bool { return b.ID == v.ID.Short() })
	if err != nil {
		return nil, err
	}
	if n := len(row); n > 0 && !row[n-1].At.After(now) && now.Before(row[n-1].At.Add(k.plan.Interval)) {
		k.next[v.ID] = row[n-1].At.Add(k.plan.Interval)
		return nil, nil
	}
	name := archive.NameFor(&v, now)
	sum, err := k.archive.Save(ctx, name, func(to io.Writer) error { return k.node.SaveVolume(ctx, v, to) })
	if err != nil {
		return nil, err
	}
	k.next[v.ID] = now.Add(k.plan.Interval)
	times := make([]time.Time, 0, len(row)+1)
	for _, b := range row {
		times = append(times, b.At)
	}
	for i := range surplus(append(times, now), now, config.Backup{Keep: k.plan.Keep, KeepFor: k.plan.KeepFor}) {
		if err := k.archive.Remove(ctx, row[i].Name); err != nil {
			return nil, err
		}
	}
	return &cluster.VolumeBackup{At: now.UnixNano(), Place: k.archive.In(name), Bytes: sum.Bytes}, nil
}
