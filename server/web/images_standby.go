// This file answers nodes' queries about standby images.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// serviceImageSource knows the standby nodes of images. A backend may implement it.
type serviceImageSource interface {
	ServiceImageStatus(node cluster.ID, image api.ServiceImage) api.ServiceImageStatus
}

var _ serviceImageSource = (*server.Server)(nil)

func (h *apiHandler) readServiceImage(r *request, _ *state.Snapshot) (readResult, error) {
	node, err := cluster.ParseID(r.query.Get("for"))
	if err != nil {
		return readResult{}, err
	}
	source, ok := h.Core.(serviceImageSource)
	if !ok {
		return readResult{}, errNoServer
	}
	get := r.query.Get
	image := api.ServiceImage{Namespace: get("of"), JobID: get("job"), Group: get("group"), Task: get("task"), Image: get("image")}
	return staticResult(source.ServiceImageStatus(node, image), state.JobAllocsKey(image.Namespace, image.JobID)), nil
}
