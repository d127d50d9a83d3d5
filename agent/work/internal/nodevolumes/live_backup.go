// This file implements backups of volumes whose disk has no space for a local copy.

package nodevolumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// longerPauseAdvice takes a duration.
const longerPauseAdvice = "allow a longer pause with -max-pause=%v, or with max_pause in the volume's backup policy"

// saveLive writes a [volume.LiveBackup]. If that has failed because the tasks remove old files, later
// backups read the whole volume during the pause, for as long as that fits in maxPause.
func (m *Manager) saveLive(ctx context.Context, v cluster.Volume, to io.Writer, opts BackupOptions) error {
	maxPause := opts.MaxPause
	b, err := m.store.NewLiveBackup(to, v)
	if err != nil {
		return err
	}
	defer b.Close()
	b.RecordCluster(m.clusterID)
	b.Exclude = opts.Exclude
	start := time.Now()
	if needed, known := m.fullPauses.Load(v.ID); !known || needed.(time.Duration) > maxPause {
		err = b.WriteSettled(ctx)
	}
	fullPause := time.Since(start)
	if err == nil {
		err = m.whilePaused(ctx, v, opts, nil, b.WriteRest)
	}
	switch {
	case err == nil:
		return b.Finish(ctx)
	case errors.Is(err, ErrPauseLimit):
		m.fullPauses.Delete(v.ID)
		done, total := b.RestProgress()
		return cluster.Errorf(cluster.CodeRejected, "back up volume %q: the disk has no space for a local copy, so %w. "+
			"They were resumed after %v, with %d of %d MB copied: free up disk space, or "+longerPauseAdvice,
			v.Name, err, maxPause, done>>20, total>>20, suggestPause(maxPause, done, total))
	case errors.Is(err, volume.ErrRemovedEarly):
		m.fullPauses.Store(v.ID, fullPause)
		advice := "try again, which pauses its tasks for the whole backup"
		if fullPause > maxPause {
			advice = fmt.Sprintf("try again. If this recurs, free up disk space, or "+longerPauseAdvice, suggestPause(fullPause, 1, 1))
		}
		return cluster.Errorf(cluster.CodeRejected, "back up volume %q: the disk has no space for a local copy, and %w: %s", v.Name, err, advice)
	}
	return err
}

// suggestPause returns a limit with a margin for total bytes, of which done have taken elapsed.
func suggestPause(elapsed time.Duration, done, total int64) time.Duration {
	const margin, longest = 1.5, 24 * time.Hour
	needed := margin * float64(elapsed)
	if done > 0 {
		needed *= float64(total) / float64(done)
	}
	return time.Duration(min(needed, float64(longest-1))).Truncate(time.Minute) + time.Minute
}
