package agent

import (
	"context"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// measure asks the node of an allocation what its tasks use, for this server.
func (r *running) measure(ctx context.Context, a *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
	err = web.AskNode(ctx, r.id, a.NodeID, r.reach, http.MethodGet, api.AllocStats.URL(a.ID.String()), nil, &use)
	return use, err
}

// countAsked asks the ingress of a node what people have asked for there, for this server.
func (r *running) countAsked(ctx context.Context, node cluster.ID) (count cluster.IngressCount, err error) {
	err = web.AskNode(ctx, r.id, node, r.reach, http.MethodGet, api.IngressCount.Path, nil, &count)
	return count, err
}
