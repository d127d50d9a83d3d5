// This file combines the servers' assignments with the node's backup block.

package autobackup

import (
	"cmp"
	"context"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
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
	dump         bool // the next backup is a dump; see forBackup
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

// backupName returns the name of a backup that starts at the given time.
func (p volumePlan) backupName(v cluster.Volume, at time.Time) string {
	if p.destination.IsRestic() {
		return resticBackupName(v.Name, v.ID, at, p.dump)
	}
	name := baseName(v.Name, v.ID, at, p.dump) + archiveSuffix
	if len(p.destination.Recipients) > 0 {
		name += archive.EncryptedSuffix
	}
	return name
}

// baseName returns the name of a backup without the suffix of its format.
func baseName(volume string, id cluster.ID, at time.Time, dump bool) string {
	name := strings.TrimSuffix(archive.NameFor(&cluster.Volume{Name: volume, ID: id}, at), archiveSuffix)
	if dump {
		name += ".dump"
	}
	return name
}

const archiveSuffix = ".tar.zst"

// forBackup returns the plan for a backup that starts now.
func (p volumePlan) forBackup(node volumeSource, v cluster.Volume) volumePlan {
	p.dump = node.HasDump(v)
	return p
}

// result returns the report of a successful backup.
func (p volumePlan) result(place string, at time.Time, written backupResult) cluster.VolumeBackup {
	return cluster.VolumeBackup{At: at.UnixNano(), Place: place, Bytes: written.bytes, Pause: written.pause,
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

// cached returns the latest assignments without a request.
func (c *assignmentCache) cached() api.BackupAssignments {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest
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
