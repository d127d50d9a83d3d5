// This file measures the directory of a volume.

package work

import (
	"net/http"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/volumestatus"
)

func (n *Node) serveVolumeSize(w http.ResponseWriter, r *http.Request) error {
	id, err := cluster.ParseID(r.PathValue("id"))
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read the volume's ID: %w", err)
	}
	_, path := volumestatus.Directory(n.Self(), id)
	if path == "" {
		return cluster.Errorf(cluster.CodeNotFound, "measure volume %s: this node has no directory with that ID", id.Short())
	}
	return writeJSON(w, r, volume.Size(path))
}
