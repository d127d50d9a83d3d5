// This file creates and removes the scratch volumes and jobs of test restores.

package volumes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/state"
)

// cleanupTimeout is how long a test's tasks have to stop, and its node to abort an interrupted restore.
const cleanupTimeout = time.Minute

// createScratchVolume creates a local volume that is never backed up. Quotas do not count it, as they do
// not count other restores. It gets the original's configured owner and mode, which a dump does not have.
func (m *Manager) createScratchVolume(ctx context.Context, of *cluster.Volume, node *cluster.Node) (*cluster.Volume, error) {
	id, owner := newID(), maps.Clone(of.Parameters)
	maps.DeleteFunc(owner, func(name, _ string) bool { return name != "uid" && name != "gid" && name != "mode" })
	v, err := m.storeNew(ctx, &cluster.Volume{ID: id, Namespace: of.Namespace, Name: "backup-test-" + id.Short(),
		PluginID: cluster.VolumeFolder, NodeID: node.ID, NodePool: node.NodePool, State: cluster.VolumePending, Parameters: owner,
		BackupPolicy: &cluster.BackupPolicy{Off: true}, BackupHistory: &cluster.BackupHistory{TestOf: of.ID}})
	if err != nil {
		return nil, err
	}
	made, err := m.createOnNode(ctx, node.ID, *v)
	if err != nil {
		return nil, err
	}
	next := *v
	next.State, next.HostPath = cluster.VolumeReady, made.HostPath
	_, err = m.storeVolume(ctx, v, &next)
	return &next, err
}

func (m *Manager) purgeTestJobs(ctx context.Context, selected func(*cluster.Job) bool) error {
	for job := range m.core.Snapshot().Jobs(cluster.AllNamespaces, "") {
		if !job.IsBackupTest() || !selected(job) {
			continue
		}
		now := time.Now()
		_, err := m.core.Apply(ctx, &state.DeregisterJob{At: now.UnixNano(), Namespace: job.Namespace, ID: job.ID, Purge: true,
			Eval: new(job.NewEval(newID(), cluster.TriggerJobDeregister, now))})
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return fmt.Errorf("stop job %q: %w", job.ID, err)
		}
	}
	return nil
}

// removeTests removes the test jobs and the scratch volumes on a node. No test may be running there.
func (m *Manager) removeTests(ctx context.Context, node cluster.ID) (err error) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	if err := m.purgeTestJobs(ctx, func(job *cluster.Job) bool { return testrestore.IsCopyOn(job, node) }); err != nil {
		return err
	}
	for v := range m.core.Snapshot().Volumes(cluster.AllNamespaces) {
		if v.IsBackupTest() && v.Holder() == node {
			err = errors.Join(err, m.removeScratchVolume(ctx, v))
		}
	}
	return err
}

func (m *Manager) removeScratchVolume(ctx context.Context, v *cluster.Volume) (err error) {
	for failures := 1; err == nil; failures++ {
		sn := m.core.Snapshot()
		current := sn.Volume(v.ID)
		if current == nil || isNodeDown(sn, v.Holder()) { // the data is deleted when the node returns
			return nil
		}
		if _, err = m.Delete(ctx, current, sn.Node(v.Holder()) == nil, ""); err != nil && timeutil.Sleep(ctx, timeutil.RetryDelay(min(failures, 4))) {
			err = nil
		}
	}
	return err
}

// sweepTests calls removeTests, and logs its error.
func (m *Manager) sweepTests(ctx context.Context, node cluster.ID) {
	if err := m.removeTests(ctx, node); err != nil && ctx.Err() == nil {
		m.log.Warn("cannot delete the scratch volume of a backup test; retrying in a minute", "node", m.nodeName(node), "err", err)
	}
}
