// This file creates, updates and deletes dynamic volumes.

package nodevolumes

import "github.com/cluster/cluster/cluster"

// Create creates a volume unless it exists. If the volume is moving here, its transfer starts.
func (m *Manager) Create(want cluster.Volume) (cluster.Volume, error) {
	defer m.Publish()
	if want.Replication != nil {
		if m.replicas == nil {
			return want, cluster.Errorf(cluster.CodeRejected, "this node does not support replicated volumes")
		}
		m.replicas.Refresh()
		return want, nil
	}
	if saved, found := lastWithID(m.replicaCopies(), want.ID); found && want.State == cluster.VolumeReady && want.Move == nil {
		if _, err := m.store.Volume(want.ID); err != nil { // an old replica is being adopted
			return saved, m.checkComplete(want.ID)
		}
	}
	if want.Move != nil { // another node has the data, so a copy left from an earlier migration is stale
		if err := m.store.CompleteMoveOut(want.ID); err != nil {
			return cluster.Volume{}, err
		}
	}
	if err := m.releaseName(want); err != nil {
		return cluster.Volume{}, err
	}
	v, err := m.store.Create(want)
	if err == nil && m.store.HasName(v.ID) { // an old copy is being adopted; a nameless one may be renamed first
		err = m.store.SetOldCopy(v.ID, false)
	}
	if err == nil {
		m.migrations.notify()
	}
	return v, err
}

// Update applies a volume's name and settings. It refuses to rename a volume that is in use.
func (m *Manager) Update(want cluster.Volume) (cluster.Volume, error) {
	defer m.Publish()
	if v, found := lastWithID(m.replicated(), want.ID); found {
		return m.updateReplicated(v, want)
	}
	return m.update(want)
}

func (m *Manager) update(want cluster.Volume) (cluster.Volume, error) {
	v, err := m.store.Volume(want.ID)
	if err != nil {
		return cluster.Volume{}, err
	}
	if want.Name != v.Name { // tasks find their volume by name
		release, err := m.holdUnused(v, "it is being renamed")
		if err != nil {
			return cluster.Volume{}, err
		}
		defer release()
	}
	return m.store.Update(want)
}

// Delete removes a volume, unless it is in use. A missing volume is not an error.
func (m *Manager) Delete(id cluster.ID) error {
	defer m.Publish()
	if done, err := m.deleteReplicas(id); done || err != nil {
		return err
	}
	v, err := m.store.Volume(id)
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	release, err := m.holdUnused(v, "it is being deleted")
	if err != nil {
		return err
	}
	defer release()
	return m.store.Remove(id)
}
