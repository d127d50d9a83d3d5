// This file routes operations on a replicated volume to the store on its file system.

package nodevolumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// Replicas are the node's replicas of replicated volumes. Only Delete blocks.
type Replicas interface {
	// Volumes returns the volumes whose data on this node is in a replica, usable or not.
	Volumes() []cluster.Volume
	// Stores returns the stores of those that are usable. Their files may be accessed only through Use.
	Stores() []*volume.Manager
	// Copies returns the volumes of all replicas on the disk, including old ones, oldest first.
	Copies() []cluster.Volume
	// Use returns the store of a local or replicated volume, and keeps the volume from being unmounted or
	// converted until release. cancel is called if the use must fail, whatever its system calls return.
	// A poststop task is also admitted to a volume that waits for its allocation to finish. The error has
	// CodeUnavailable if the caller should wait.
	Use(id cluster.ID, poststop bool, cancel context.CancelCauseFunc) (store *volume.Manager, release func(), err error)
	// Refresh makes the node fetch the records of its replicas.
	Refresh()
	// Delete removes the replicas of a volume.
	Delete(id cluster.ID) error
}

// replicated returns the volumes that have a replica here. They take precedence over local ones.
func (m *Manager) replicated() []cluster.Volume {
	if m.replicas == nil {
		return nil
	}
	return m.replicas.Volumes()
}

func (m *Manager) replicaCopies() []cluster.Volume {
	if m.replicas == nil {
		return nil
	}
	return m.replicas.Copies()
}

// checkComplete returns an error if the replica's data is incomplete. Replicas cannot require the method,
// because it is part of a released interface.
func (m *Manager) checkComplete(id cluster.ID) error {
	if checker, ok := m.replicas.(interface{ CheckComplete(cluster.ID) error }); ok {
		return checker.CheckComplete(id)
	}
	return nil
}

// lastWithID returns the last of the volumes that has the ID.
func lastWithID(all []cluster.Volume, id cluster.ID) (cluster.Volume, bool) {
	for _, v := range slices.Backward(all) {
		if v.ID == id {
			return v, true
		}
	}
	return cluster.Volume{}, false
}

func (m *Manager) isReplicated(id cluster.ID) bool {
	_, found := lastWithID(m.replicated(), id)
	return found
}

// stores returns the local store and those of the usable replicated volumes.
func (m *Manager) stores() (all []*volume.Manager) {
	if m.store != nil {
		all = append(all, m.store)
	}
	if m.replicas != nil {
		all = append(all, m.replicas.Stores()...)
	}
	return all
}

// use returns a Manager whose store has the volume; see Replicas.Use.
func (m *Manager) use(id cluster.ID, poststop bool, cancel context.CancelCauseFunc) (_ *Manager, release func(), err error) {
	if m.replicas == nil {
		return m, func() {}, nil
	}
	store, release, err := m.replicas.Use(id, poststop, cancel)
	return &Manager{m.sharedState, store}, release, err
}

// using runs an operation on a volume. claim is what it needs of a shared one. It fails if the volume
// was fenced meanwhile.
func (m *Manager) using(ctx context.Context, id cluster.ID, claim cluster.ClaimMode, run func(context.Context, *Manager) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lease, revoke := context.WithCancelCause(context.WithoutCancel(ctx))
	defer revoke(nil)
	fail := func(cause error) {
		revoke(cause)
		cancel(cause)
	}
	if m.isShared(id) {
		store, release, err := m.shares.Use(ctx, id, ShareUse{Claim: claim, Cancel: fail})
		if err != nil {
			return err
		}
		err = run(ctx, &Manager{m.sharedState, store})
		released := release()
		return cmp.Or(context.Cause(lease), err, released)
	}
	own, release, err := m.use(id, false, fail)
	if err != nil {
		return err
	}
	defer release()
	err = run(ctx, own)
	return cmp.Or(context.Cause(lease), err)
}

// detached runs a backup. It returns as soon as that is canceled, even if a read waits for a suspended
// replica or a dead share. Otherwise that volume would delay the scheduled backups of all others.
func (m *Manager) detached(ctx context.Context, v cluster.Volume, run func(context.Context, *Manager) error) error {
	result := make(chan error, 2)
	mayHang := m.isReplicated(v.ID) || m.isShared(v.ID)
	go func() { // ends with run
		result <- m.using(ctx, v.ID, cluster.ClaimBackup, func(ctx context.Context, own *Manager) error {
			if mayHang {
				defer context.AfterFunc(ctx, func() { result <- context.Cause(ctx) })()
			}
			return run(ctx, own)
		})
	}()
	return <-result
}

// TaskVolume is a volume for a task that is starting.
type TaskVolume struct {
	cluster.HostVolume
	// ReadOnlyShare is set if the volume is mounted read-only, whatever the task requests.
	ReadOnlyShare bool
	// Files prepares the volume's content.
	Files *Manager
	// Release must be called once the driver has mounted the volume.
	Release func()
}

// openOnNode is like Find, and also finds replicated volumes.
func (m *Manager) openOnNode(namespace, name string, poststop bool) (v TaskVolume, exists bool, err error) {
	all := m.replicated()
	i := slices.IndexFunc(all, func(v cluster.Volume) bool { return v.Namespace == namespace && v.Name == name })
	var id cluster.ID
	if _, configured := m.host.Self().HostVolume(name); i >= 0 && !configured {
		id = all[i].ID
	} else if v.HostVolume, exists, err = m.Find(namespace, name); err != nil || !exists {
		return v, exists, err
	} else {
		id, _ = cluster.ParseID(v.ID) // a volume from the configuration has none
	}
	if v.Files, v.Release, err = m.use(id, poststop, func(error) {}); err != nil { // fencing kills the task
		return v, true, err
	}
	if exists && v.Files.store == m.store {
		return v, true, nil
	}
	if v.HostVolume, exists, err = v.Files.Find(namespace, name); !exists {
		err = cluster.Errorf(cluster.CodeUnavailable, "open volume %q: its settings are being updated", name)
	}
	if err != nil {
		v.Release()
	}
	return v, true, err
}

// InUse reports whether a task may have the volume mounted. Tasks that wait for it do not count.
func (m *Manager) InUse(v cluster.Volume) bool {
	return slices.ContainsFunc(m.volumeUsers(v), func(a Alloc) bool { return a.MountsVolumes })
}

// FailUsers makes the allocations that may have the volume mounted fail, so that they are rescheduled.
func (m *Manager) FailUsers(v cluster.Volume, reason string) {
	for _, a := range m.volumeUsers(v) {
		if a.MountsVolumes {
			a.Fail(fmt.Sprintf("volume %q is unavailable: %s", v.Name, reason))
		}
	}
}

// updateReplicated checks new settings, and applies them if the volume is mounted here. Otherwise its
// primary takes them from the record.
func (m *Manager) updateReplicated(v, want cluster.Volume) (cluster.Volume, error) {
	own, release, err := m.use(v.ID, false, func(error) {})
	if want.HostPath = v.HostPath; err != nil {
		return want, nil
	}
	defer release()
	settings := want
	settings.RequestedCapacityMinBytes = 0 // it does not grow into its own free space
	_, err = own.update(settings)
	return want, err
}

// deleteReplicas removes a volume's replicas, and reports whether the request was meant only for them:
// the node may have an old replica of a volume that has since moved here as a local one.
func (m *Manager) deleteReplicas(id cluster.ID) (done bool, err error) {
	v, serving := lastWithID(m.replicated(), id)
	if _, onDisk := lastWithID(m.replicaCopies(), id); !onDisk && !serving {
		return false, nil
	}
	if serving {
		if m.awaitCleanup(v); m.InUse(v) {
			return true, cluster.Errorf(cluster.CodeRejected, "volume %q is in use: stop its jobs first", v.Name)
		}
	}
	return !serving, m.replicas.Delete(id)
}
