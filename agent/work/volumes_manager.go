// This file connects the node and its allocations to the volume manager.

package work

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
)

// Volumes returns this node's dynamic volumes, except those that are migrating or awaiting a
// restore.
// The scratch volumes of test restores are left out, so that they are never backed up.
func (n *Node) Volumes() (all []cluster.Volume) {
	return slices.DeleteFunc(n.volumes.List(), func(v cluster.Volume) bool { return v.IsBackupTest() })
}

// ClusterID returns the cluster that this node's backups record.
func (n *Node) ClusterID() cluster.ID { return n.config.ClusterID }

// SaveVolume writes a point-in-time archive of the volume.
func (n *Node) SaveVolume(ctx context.Context, v cluster.Volume, to io.Writer) error {
	return n.BackUpVolume(ctx, v, to, 0)
}

// BackUpVolume is like SaveVolume, and fails with ErrPauseLimit instead of pausing tasks for longer
// than maxPause. 0 selects the default.
func (n *Node) BackUpVolume(ctx context.Context, v cluster.Volume, to io.Writer, maxPause time.Duration) error {
	return n.ArchiveVolume(ctx, v, to, BackupOptions{MaxPause: maxPause})
}

// BackupOptions are the settings of one backup.
type BackupOptions = nodevolumes.BackupOptions

// PauseTicket is one backup's part in a pause that several share.
type PauseTicket = nodevolumes.PauseTicket

// VolumeReader copies a volume's directory. It calls pause once, and ends the copy in update.
type VolumeReader = nodevolumes.VolumeReader

// SharePause returns a ticket for each of n concurrent backups.
func SharePause(n int) []*PauseTicket { return nodevolumes.SharePause(n) }

// ArchiveVolume is SaveVolume with options.
func (n *Node) ArchiveVolume(ctx context.Context, v cluster.Volume, to io.Writer, opts BackupOptions) error {
	if err := n.volumes.CheckIntact(v); err != nil {
		return err
	}
	return n.volumes.Save(ctx, v, to, opts)
}

// ReadVolume lets a backup program read the volume. If it fails, read may still be running.
func (n *Node) ReadVolume(ctx context.Context, v cluster.Volume, opts BackupOptions, read VolumeReader) error {
	if err := n.volumes.CheckIntact(v); err != nil {
		return err
	}
	return n.volumes.Read(ctx, v, opts, read)
}

// HasDump reports whether a running task has a dump command for the volume.
func (n *Node) HasDump(v cluster.Volume) bool { return n.volumes.HasDump(v) }

// DumpVolume runs that command, and calls store with a temporary directory that has its complete output.
func (n *Node) DumpVolume(ctx context.Context, v cluster.Volume, store func(dir string) error) error {
	if err := n.volumes.CheckIntact(v); err != nil {
		return err
	}
	return n.volumes.Dump(ctx, v, store)
}

// VolumesUsedWith returns the other volumes of the allocations that use v.
func (n *Node) VolumesUsedWith(v cluster.Volume) []cluster.Volume { return n.volumes.UsedWith(v) }

// Volume returns one of this node's dynamic volumes. The error has CodeNotFound if there is none.
func (n *Node) Volume(id cluster.ID) (cluster.Volume, error) {
	return n.volumes.Volume(id)
}

// RestoreVolume restores a volume from the backup that open returns. It fails without calling open
// while the volume is in use, and keeps tasks from starting with it until it returns. Without
// replace, the volume must be empty.
func (n *Node) RestoreVolume(ctx context.Context, v cluster.Volume, replace bool, open func() (io.Reader, error)) (volume.Sum, error) {
	return n.volumes.Restore(ctx, v, replace, open)
}

// InterruptedRestores returns the volumes that await a restore while none is running.
func (n *Node) InterruptedRestores() []cluster.ID { return n.volumes.InterruptedRestores() }

// VolumeMigrator is the node's client interface for volume migration. It reaches the servers and,
// through them, other nodes. All methods may be called concurrently.
type VolumeMigrator interface {
	// MoveVolume reports a migration step and returns the volume's resulting state, or nil if it
	// does not exist. Only the ID and HostPath of v are used.
	MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error)
	// FollowVolume streams from the source node the changes that the local copy lacks. last
	// requests the final pass, for which the source's tasks must have stopped, and after which none
	// starts there. The caller closes the stream.
	FollowVolume(ctx context.Context, node, id cluster.ID, copied string, last bool) (io.ReadCloser, error)
}

// ErrTaskStarting matches the error of a backup that has to wait until a task of the volume runs.
var ErrTaskStarting = nodevolumes.ErrTaskStarting

// ErrPauseLimit matches the error of a backup that would have paused tasks for too long.
var ErrPauseLimit = nodevolumes.ErrPauseLimit

// volumeHost implements nodevolumes.Host.
type volumeHost struct{ node *Node }

func (h volumeHost) Self() *cluster.Node      { return h.node.self.Load() }
func (h volumeHost) Context() context.Context { return h.node.runContext() }
func (h volumeHost) Go(f func())              { h.node.group.Go(f) }

func (h volumeHost) UpdateSelf(edit func(*cluster.Node) (*cluster.Node, bool)) {
	h.node.updateSelf(edit)
}

func (h volumeHost) Allocs() (all []nodevolumes.Alloc) {
	for _, r := range h.node.allRunners() {
		if rec := r.record(); !rec.isDone() && rec.group() != nil {
			a := nodevolumes.Alloc{Allocation: rec.Alloc, ActiveTasks: r.activeTasks, MountsVolumes: r.mountsVolumes(), Fail: r.failForVolume}
			if rec.Status.Terminal() {
				a.CleanedUp = r.done
			}
			all = append(all, a)
		}
	}
	return all
}

// activeTasks returns the tasks that are running or starting.
func (r *allocRunner) activeTasks() (all []nodevolumes.Task) {
	rec := r.record()
	for i, t := range rec.Tasks {
		starting := t.Stage == stageStarting && !t.PrepareOnly
		if starting || t.Stage == stageRunning {
			all = append(all, nodevolumes.Task{
				Spec: rec.spec(i), ID: taskID(r.id, t.Name, t.Attempt), Starting: starting,
				RunAction: func(ctx context.Context, action string) error { return r.runBackupHook(ctx, rec, i, action) },
				StreamAction: func(ctx context.Context, action string, stdin io.ReadCloser, stdout io.Writer) error {
					return r.runBackupAction(ctx, rec, i, action, stdin, stdout)
				},
				Ready: rec.isServing(t.Name) && !slices.ContainsFunc(rec.activeChecks(), func(c allocCheck) bool {
					return cmp.Or(c.task, t.Name) == t.Name && !c.allowsHealthy(rec.Checks[c.id])
				}),
			})
		}
	}
	return all
}
