// This file finds the node of a request that changes an allowance, and describes that for the audit log.

package web

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// maxPermissionsText limits the permissions of one request, in bytes, so that its audit entry has all.
const maxPermissionsText = 8 << 10

func (h *apiHandler) nodeOfAllowance(r *request) (cluster.ID, error) {
	id, err := h.nodeOfQuery(r)
	if err != nil {
		return id, err
	}
	sn, permissions := h.Core.Snapshot(), strings.Join(r.query["permission"], ", ")
	if len(permissions) > maxPermissionsText {
		return id, cluster.Errorf(cluster.CodeTooLarge, "the permissions exceed %d KB: split them over several requests", maxPermissionsText>>10)
	}
	if r.route == api.NodeAllow && sn.Namespace(r.arg) == nil {
		return id, cluster.Errorf(cluster.CodeNotFound, "namespace %.100q not found: `cluster namespace list` shows the namespaces", r.arg)
	}
	name := id.Short()
	if n := sn.Node(id); n != nil {
		name = fmt.Sprintf("%s (%s)", n.Name, name)
	}
	r.subject = auditSubject{fmt.Sprintf("%.128s", r.arg), name + ": " + cmp.Or(permissions, "all")}
	return id, nil
}
