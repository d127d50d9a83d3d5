// This file combines the servers' assignments with the node's backup block.

package autobackup

import (
	"cmp"
	"context"
	"io"
	"os"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// volumePlan is how one volume is backed up.
type volumePlan struct {
	policy cluster.BackupPolicy // off if only requested backups are made
	// destination has no location if there is none. For a backup block, it has no S3 settings.
	destination api.DestinationConfig
	block       *config.VolumeBackup // set if the destination is the block's
	err         string               // why the destination cannot be used
	// predecessors and epoch are as in api.BackupAssignment.
	predecessors []cluster.VolumePredecessor
	epoch        uint64
}

// BlockOf returns the part of a backup block that a node announces.
func BlockOf(b config.VolumeBackup) cluster.BackupBlock {
	return cluster.BackupBlock{To: b.To, Volumes: b.Volumes, Interval: b.Interval, Cron: b.Cron, TimeZone: b.TimeZone}
}

// planFor returns the volume's plan. all is nil if the servers have made no assignments. Otherwise a
// volume without an entry is an old copy.
func planFor(block config.VolumeBackup, all api.BackupAssignments, v cluster.Volume) volumePlan {
	a, assigned := all[v.ID]
	p := volumePlan{policy: cluster.BackupPolicy{Off: true}, err: a.Error, predecessors: a.Predecessors, epoch: a.Epoch}
	if a.Policy != nil && !a.Policy.Off {
		p.policy, p.destination = *a.Policy, *cmp.Or(a.Destination, &api.DestinationConfig{})
		return p
	}
	p.block, p.destination.Location, p.destination.Recipients = &block, block.To, block.Recipients
	if a.Policy == nil && (assigned || all == nil) && BlockOf(block).Selects(v.Name) {
		p.policy = cluster.BackupPolicy{Interval: block.Interval, Cron: block.Cron, TimeZone: block.TimeZone,
			Keep: block.Keep, KeepFor: block.KeepFor}
	}
	return p
}

// open opens the destination. It makes no requests.
func (p volumePlan) open() (*archive.Archive, error) {
	switch {
	case p.err != "":
		return nil, cluster.Errorf(cluster.CodeRejected, "%s", p.err)
	case p.block != nil:
		return openBlock(*p.block)
	}
	return archive.Open(p.destination.Location, p.destination.Setting)
}

var errNoDestination = cluster.Errorf(cluster.CodeRejected,
	"the volume has no backup destination: give it a policy with `cluster backup policy set`")

// openBlock opens a backup block's destination with the current content of its settings file.
func openBlock(block config.VolumeBackup) (*archive.Archive, error) {
	if block.To == "" {
		return nil, errNoDestination
	}
	setting, err := archive.Settings(block.EnvFile, os.Getenv)
	if err != nil {
		return nil, err
	}
	return archive.Open(block.To, setting)
}

// fileName returns the name of a backup that starts at the given time.
func (p volumePlan) fileName(v cluster.Volume, at time.Time) string {
	return archive.Recipients(p.destination.Recipients).NameFor(&v, at)
}

// write stores a backup of the volume, and copies its content to progress.
func (p volumePlan) write(ctx context.Context, to *archive.Archive, name string, node volumeSource, v cluster.Volume,
	progress io.Writer) (volume.Sum, error) {
	if err := markReplacement(ctx, to, v, p.predecessors); err != nil {
		return volume.Sum{}, err
	}
	return to.SaveEncrypted(ctx, name, p.destination.Recipients, func(w io.Writer) error {
		return node.BackUpVolume(ctx, v, io.MultiWriter(w, progress), p.policy.MaxPause)
	})
}

// result returns the report of a successful backup.
func (p volumePlan) result(place string, at time.Time, size int64) cluster.VolumeBackup {
	return cluster.VolumeBackup{At: at.UnixNano(), Place: place, Bytes: size,
		Host: &cluster.BackupHost{Recipients: p.destination.Recipients}}
}

// assignmentTimeout limits a request for the assignments.
const assignmentTimeout = 10 * time.Second

// assignmentCache keeps the latest assignments, so that backups continue without the servers. Their
// credentials are never written to the node's disk. It is safe for concurrent use.
type assignmentCache struct {
	fetch func(context.Context) (api.BackupAssignments, error) // if nil, there are no assignments

	mu     sync.Mutex
	latest api.BackupAssignments
}

// refresh returns the current assignments, or else the previous ones and the error.
func (c *assignmentCache) refresh(ctx context.Context) (api.BackupAssignments, error) {
	if c.fetch == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, assignmentTimeout)
	defer cancel()
	all, err := c.fetch(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.latest = all
	}
	return c.latest, err
}
