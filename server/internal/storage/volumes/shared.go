// This file creates, registers, updates and deletes shared volumes.

package volumes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/state"
)

// maxShareAttempts is how many nodes try an operation on a share.
const maxShareAttempts = 3

// EditShared stores an edit of the newest version of a volume that is shared or changes its class, and
// returns the volume exactly as that left it. requestID is as for Delete.
func (m *Manager) EditShared(ctx context.Context, id cluster.ID, requestID string, edit func(*shares.Change) error) (Result, error) {
	for range maxSwapAttempts {
		sn := m.core.Snapshot()
		v := sn.Volume(id)
		if v == nil {
			return Result{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
		}
		if earlier, repeated := sn.CachedResult(requestID, time.Now().UnixNano()); repeated {
			return Result{Volume: v, Index: earlier.Index}, nil
		}
		change := shares.Edit(sn, v)
		if err := edit(change); err != nil {
			return Result{}, err
		}
		edited := *change.Volume
		index, err := m.commitChange(ctx, change, requestID)
		if cluster.CodeOf(err) != cluster.CodeConflict {
			edited.ModifyIndex = cmp.Or(index, v.ModifyIndex)
			return Result{Volume: &edited, Index: edited.ModifyIndex}, err
		}
	}
	return Result{}, cluster.Errorf(cluster.CodeUnavailable, "too many concurrent updates of the volume: try again")
}

// commitChange returns the index 0 if nothing had to change.
func (m *Manager) commitChange(ctx context.Context, change *shares.Change, requestID string) (index uint64, err error) {
	command := change.Command(time.Now(), newID)
	if command == nil {
		return 0, nil
	}
	command.RequestID = requestID
	result, err := m.core.Apply(ctx, command)
	return result.Index, err
}

// CheckSharing returns an error while a server would ignore classes and shared volumes as leader.
func (m *Manager) CheckSharing() error {
	if servers, ok := m.core.(serverSet); ok {
		return servers.CheckSupported(state.KindSwapVolumes)
	}
	return nil
}

// sealer is nil for a Core that cannot have stored credentials.
func (m *Manager) sealer() backups.Sealer {
	sealer, _ := m.core.(backups.Sealer)
	return sealer
}

// ProvisionShared is Provision for a volume in a class that is a share, or for a whole share if
// want.Share is set. credentials are those of that share; nil keeps them.
func (m *Manager) ProvisionShared(ctx context.Context, want *cluster.Volume, credentials *api.ShareCredentials, onUpdate func()) (Result, error) {
	verb := "create"
	if want.Share != nil {
		verb = "register"
	}
	v, isNew, err := m.placeShared(ctx, want, credentials)
	if err != nil {
		return Result{}, fmt.Errorf("%s volume %q: %w", verb, want.Name, err)
	}
	next := updatedVolume(v, want)
	next.Share, next.Failover, next.NodePool = cmp.Or(want.Share, v.Share), cmp.Or(want.Failover, v.Failover), cmp.Or(want.NodePool, v.NodePool)
	if want.Share == nil && v.Class == "" && (!sameSettings(v, next) || v.Failover != next.Failover || v.NodePool != next.NodePool) {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "update volume %q: it is a registered share: "+
			"an operator changes it with `cluster volume register`", v.Name)
	}
	if v.State != cluster.VolumePending {
		verb = "update"
		onUpdate()
	}
	done, err := m.configureShared(ctx, v, next, credentials, want.Share != nil)
	if err == nil {
		done.Warnings = shares.Warnings(m.core.Snapshot(), done.Volume)
		return done, nil
	}
	if now := m.core.Snapshot().Volume(v.ID); isNew && now != nil && now.State == cluster.VolumePending {
		if _, err := m.core.Apply(context.WithoutCancel(ctx), &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID}); err != nil {
			m.log.Warn("volume "+v.Name+" could not be created, and stays pending; create it again, or delete it", "err", err)
		}
	}
	return Result{}, fmt.Errorf("%s volume %q: %w", verb, want.Name, err)
}

// placeShared returns the requested volume if it exists, even as pending. Otherwise it stores a new one.
func (m *Manager) placeShared(ctx context.Context, want *cluster.Volume, credentials *api.ShareCredentials) (_ *cluster.Volume, isNew bool, _ error) {
	if credentials != nil {
		if err := shares.CheckCredentials(want.Share, *credentials); err != nil {
			return nil, false, err
		}
	}
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	sn := m.core.Snapshot()
	if v := shares.Existing(sn, want); v != nil && v.Share != nil {
		if want.Share != nil && v.Class != "" {
			return nil, false, cluster.Errorf(cluster.CodeRejected, "it exists in class %s: choose another name", v.Class)
		}
		return v, false, checkIdentity(v, &cluster.Volume{Namespace: want.Namespace, Name: want.Name})
	}
	if err := m.CheckSharing(); err != nil {
		return nil, false, err
	}
	v, err := shares.NewVolume(sn, want, newID())
	if err == nil {
		err = checkQuota(sn, v)
	}
	if err == nil {
		_, err = m.commitChange(ctx, shares.Edit(sn, v), "")
	}
	if err != nil {
		return nil, false, err
	}
	return cmp.Or(m.core.Snapshot().Volume(v.ID), v), true, nil
}

// configureShared gives v the settings of next. If v is pending or is being registered, a node first
// prepares its directory, and identifies it.
func (m *Manager) configureShared(ctx context.Context, v, next *cluster.Volume, credentials *api.ShareCredentials, registers bool) (Result, error) {
	sn := m.core.Snapshot()
	if err := cmp.Or(shares.Edit(sn, v).Configure(next), checkQuota(sn, next)); err != nil {
		return Result{}, err
	}
	identity, node := v.Sharing.Identity, v.NodeID
	if v.State == cluster.VolumePending || registers {
		op := api.ShareOperation{Action: api.ShareCreate, Volume: next, Share: next.Share, Directory: v.Sharing.Directory}
		class, err := shares.FindClass(sn, v.Class)
		if op.Marker = class.Marker; err != nil && v.Class != "" {
			return Result{}, err
		}
		if credentials != nil {
			op.Credentials = *credentials
		} else if op.Credentials, err = shares.Credentials(sn, m.sealer(), v.Class, v.ID); err != nil {
			return Result{}, err
		}
		if identity, node, err = m.onAnyNode(ctx, op); err != nil {
			return Result{}, err
		}
	}
	if err := m.storeCredentials(ctx, v.ID, credentials); err != nil {
		return Result{}, err
	}
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	return m.EditShared(ctx, v.ID, "", func(c *shares.Change) error {
		if c.Share == nil || c.Sharing.Directory != v.Sharing.Directory {
			return cluster.Errorf(cluster.CodeRejected, "it has moved to another class meanwhile: try again")
		}
		if err := cmp.Or(c.Configure(next), checkQuota(m.core.Snapshot(), c.Volume)); err != nil {
			return err
		}
		if c.Sharing.Identity = identity; registers {
			c.Sharing.Revision++
		}
		if c.State == cluster.VolumePending {
			c.State, c.NodeID = cluster.VolumeReady, node
		}
		return nil
	})
}

func (m *Manager) storeCredentials(ctx context.Context, id cluster.ID, credentials *api.ShareCredentials) error {
	if credentials == nil {
		return nil
	}
	swap, err := shares.PutCredentials(m.core.Snapshot(), m.sealer(), id, *credentials)
	if err == nil && (swap.Old != nil || swap.New != nil) {
		_, err = m.core.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
	}
	return err
}

// onAnyNode runs an operation on the first of a few nodes that succeeds, and returns that node. The
// error has CodeRejected if the share is unchanged.
func (m *Manager) onAnyNode(ctx context.Context, op api.ShareOperation) (identity cluster.ShareIdentity, node cluster.ID, failure error) {
	nodes, err := shares.NodesFor(m.core.Snapshot(), op.Volume)
	if err != nil {
		return identity, node, err
	}
	for _, n := range nodes[:min(len(nodes), maxShareAttempts)] {
		if identity, err = m.nodes.Share(ctx, n.ID, op); err == nil {
			return identity, n.ID, nil
		}
		if cluster.CodeOf(err) == cluster.CodeInvalid {
			return identity, node, err
		}
		if failure == nil || cluster.CodeOf(err) != cluster.CodeRejected {
			failure = fmt.Errorf("node %s: %w", n.Name, err)
		}
	}
	return identity, node, failure
}

// claimReleaseWait is how long a deletion waits for the claims of tasks that have just stopped.
const claimReleaseWait = 5 * time.Second

// removeSharedData is removeVolumeData for a shared volume. A registered share is left as it is.
func (m *Manager) removeSharedData(ctx context.Context, v *cluster.Volume) error {
	m.awaitVolume(ctx, v.ID, claimReleaseWait, func(v *cluster.Volume) bool { return v.Share == nil || len(v.Sharing.Claims) == 0 })
	before := v.State
	marked, err := m.EditShared(ctx, v.ID, "", func(c *shares.Change) error {
		if c.Share == nil {
			return cluster.Errorf(cluster.CodeRejected, "it has moved to another class meanwhile: try again")
		}
		c.State = cluster.VolumeUnavailable
		return cmp.Or(checkDelete(m.core.Snapshot(), c.Volume, false), shares.CheckDelete(m.core.Snapshot(), c.Volume))
	})
	if err != nil {
		return fmt.Errorf("delete volume %q: %w", v.Name, err)
	}
	if v = marked.Volume; v.Sharing.Directory == "" {
		return nil
	}
	op := api.ShareOperation{Action: api.ShareDelete, Volume: v, Share: v.Share, Directory: v.Sharing.Directory, MustExist: before == cluster.VolumeReady}
	if op.Credentials, err = shares.Credentials(m.core.Snapshot(), m.sealer(), v.Class, v.ID); err == nil {
		_, _, err = m.onAnyNode(ctx, op)
	}
	if err == nil {
		return nil
	}
	if cluster.CodeOf(err) == cluster.CodeRejected {
		if _, revertErr := m.EditShared(ctx, v.ID, "", func(c *shares.Change) error { c.State = before; return nil }); revertErr != nil {
			m.log.Warn("volume "+v.Name+" is marked for deletion but was not deleted; delete it again", "err", revertErr)
		}
	}
	return cluster.Errorf(cluster.CodeOf(err), "delete volume %q: %w: try again, or run `cluster volume delete -force %s`, "+
		"which leaves the directory %s in the share", v.Name, err, v.ID.Short(), v.Sharing.Directory)
}

// awaitVolume waits until the volume meets a condition or is gone, or for the timeout.
func (m *Manager) awaitVolume(ctx context.Context, id cluster.ID, timeout time.Duration, done func(*cluster.Volume) bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for sn := m.core.Snapshot(); ctx.Err() == nil && sn.Volume(id) != nil && !done(sn.Volume(id)); sn = m.core.Snapshot() {
		m.core.Store().Wait(ctx, sn.Index(), state.VolumeKey(id))
	}
}
