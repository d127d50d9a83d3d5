// This file routes requests about stored backups to the volume's node.

package web

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (h *apiHandler) storedBackupEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.StoredBackupsList:   {node: h.nodeOfVolume},
		api.StoredBackupCreate:  {node: h.nodeOfBackupOperation},
		api.StoredBackupRestore: {node: h.nodeOfBackupOperation},
	}
}

func (h *apiHandler) nodeOfBackupOperation(r *request) (cluster.ID, error) {
	v, err := h.requestedVolume(r)
	if err != nil {
		return cluster.ID{}, err
	}
	if v.Move != nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "volume %q is being moved to another node: wait until the move is done", v.Name)
	}
	r.subject = auditSubject{v.Namespace, v.Name}
	if r.route == api.StoredBackupRestore {
		r.subject.object += fmt.Sprintf(" from %.200s", r.query.Get("backup"))
	}
	return h.nodeOfVolume(r)
}
