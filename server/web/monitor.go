// This file implements the route that streams an agent's log.

package web

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (h *apiHandler) monitorEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{api.AgentMonitor: {node: h.nodeOfMonitor}, api.NodeMonitor: {node: memberOfQuery}}
}

// nodeOfMonitor returns the node whose agent log is requested, by default this one.
func (h *apiHandler) nodeOfMonitor(r *request) (cluster.ID, error) {
	r.nodePath = api.NodeMonitor.Path
	node, server := strings.ToLower(r.query.Get("node_id")), r.query.Get("server_id")
	switch {
	case node != "" && server != "":
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "Cannot target node and server simultaneously")
	case node != "":
		if id, err := cluster.ParseID(node); err == nil && !id.IsZero() {
			return id, nil
		}
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "Unknown node %.100q: use its full ID", node)
	case server == "":
		return h.ID, nil
	case server == "leader":
		if leader := h.Core.Leadership(); !leader.ID.IsZero() {
			return leader.ID, nil
		}
		return cluster.ID{}, h.Core.Leadership().Leaderless()
	}
	for _, m := range h.Members().Members {
		if strings.EqualFold(m.Tags["id"], server) || m.Name == server || m.Name == server+"."+cluster.GlobalRegion {
			return cluster.ParseID(m.Tags["id"])
		}
	}
	return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "Unknown server %.100q: `cluster server members` lists them", server)
}
