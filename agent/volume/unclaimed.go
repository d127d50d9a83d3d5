// This file determines whether a task may take ownership of a new volume.

package volume

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
)

// Unclaimed reports whether the cluster created the volume, it has no configured owner, and it is
// empty. The first task that writes to such a volume may take ownership of it. If id is not a
// volume's ID, the result is false.
func (m *Manager) Unclaimed(id string) bool {
	parsed, err := cluster.ParseID(id)
	if err != nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.volumes[parsed]
	v := r.Volume
	if !ok || v.HostPath != filepath.Join(m.dir, id, dataDirName) || v.Parameters["uid"] != "" || v.Parameters["gid"] != "" {
		return false
	}
	dir, err := os.Open(v.HostPath)
	if err != nil {
		return false
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil {
		return false
	}
	var f fileEntry
	f.setStat(info)
	_, err = dir.Readdirnames(1)
	return f.uid == os.Geteuid() && errors.Is(err, io.EOF)
}
