// This file clears the recorded failures of volume backups that are no longer scheduled.

package autobackup

import (
	"context"
	"slices"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// ClearUnscheduledFailures clears the recorded backup failure of each of the node's volumes that the
// schedule does not cover. No later backup would, so its problem would never end. The schedule may be
// zero. It retries until the servers have responded or ctx is done.
func ClearUnscheduledFailures(ctx context.Context, c VolumeConfig) {
	clearUnscheduled(ctx, c.Schedule, c.Node.Volumes(), func(request api.SelfVolumeRequest) (*cluster.Volume, error) {
		return c.API.SelfVolume(ctx, c.Self, request)
	})
}

func clearUnscheduled(ctx context.Context, schedule config.VolumeBackup, volumes []cluster.Volume, send func(api.SelfVolumeRequest) (*cluster.Volume, error)) {
	done := func(v cluster.Volume) bool {
		if schedule.To != "" && isSelected(schedule, v.Name) {
			return true
		}
		known, err := send(api.SelfVolumeRequest{ID: v.ID, Step: cluster.VolumeLook})
		if err == nil && known != nil && known.Backup != nil && known.Backup.Fault != "" {
			_, err = send(api.SelfVolumeRequest{ID: v.ID, Backup: &cluster.VolumeBackup{}}) // keeps the newest backup
		}
		return err == nil
	}
	for delay := volumePollInterval; ; delay = min(2*delay, volumeRetryDelay) {
		if volumes = slices.DeleteFunc(volumes, done); len(volumes) == 0 {
			return
		}
		if !timeutil.Sleep(ctx, delay) {
			return
		}
	}
}
