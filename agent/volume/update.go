// This file updates the settings of an existing volume.

package volume

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
)

// Update gives a volume the name, access modes, minimum capacity and parameters of wanted, and
// returns the result. A changed mode, uid or gid applies to the top directory of a volume that the
// cluster created, not to its content. The caller holds the volume if the name changes.
func (m *Manager) Update(wanted cluster.Volume) (cluster.Volume, error) {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	r, ok := m.volumes[wanted.ID]
	if !ok {
		return wanted, cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", wanted.ID)
	}
	old := r.Volume
	m.mu.Lock()
	activity := m.busy[old.ID]
	m.mu.Unlock()
	if activity != "" && wanted.Name == old.Name {
		return old, cluster.Errorf(cluster.CodeRejected, "%s: try again when that finishes", activity)
	}
	for id, other := range m.volumes {
		if id != old.ID && !other.Given && !other.Nameless && other.Volume.Namespace == old.Namespace && other.Volume.Name == wanted.Name {
			return old, cluster.Errorf(cluster.CodeRejected, "this node already has a volume named %q (%s)", wanted.Name, id.Short())
		}
	}
	if wanted.RequestedCapacityMinBytes > old.RequestedCapacityMinBytes {
		if free := freeBytes(old.HostPath); free >= 0 && free < wanted.RequestedCapacityMinBytes-old.RequestedCapacityMinBytes {
			return old, cluster.Errorf(cluster.CodeRejected, "cannot grow to %d MB: only %d MB are free on its disk", wanted.RequestedCapacityMinBytes>>20, free>>20)
		}
	}
	if err := m.applyOwner(old, wanted.Parameters); err != nil {
		return old, err
	}
	r.OldCopy, r.Nameless = false, false // the servers update only a volume that they list or adopt
	r.Volume.Name, r.Volume.Parameters = wanted.Name, wanted.Parameters
	r.Volume.RequestedCapabilities, r.Volume.RequestedCapacityMinBytes = wanted.RequestedCapabilities, wanted.RequestedCapacityMinBytes
	if err := r.write(filepath.Join(m.dir, old.ID.String())); err != nil {
		return old, fmt.Errorf("write volume record: %w", err)
	}
	m.put(r)
	return r.Volume, nil
}

// applyOwner sets the mode and owner that parameters change. A removed parameter changes nothing.
func (m *Manager) applyOwner(v cluster.Volume, parameters map[string]string) error {
	changed := maps.Clone(parameters)
	maps.DeleteFunc(changed, func(name, value string) bool { return v.Parameters[name] == value })
	o, err := parseOwner(changed)
	if _, created := m.stagingDir(v); err != nil || !created {
		return err
	}
	if o.uid >= 0 || o.gid >= 0 {
		if err := os.Chown(v.HostPath, o.uid, o.gid); err != nil {
			return err
		}
	}
	if changed["mode"] == "" {
		return nil
	}
	return os.Chmod(v.HostPath, o.mode)
}
