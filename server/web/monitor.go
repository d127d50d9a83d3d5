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

// nodeOfMonitor returns the node whose agent log is requested.
func (h *apiHandler) nodeOfMonitor(r *request) (cluster.ID, error) {
	r.nodePath = api.NodeMonitor.Path
	return h.targetAgent(r)
}

// targetAgent returns the node that ?node_id or ?server_id names, by default this one.
func (h *apiHandler) targetAgent(r *request) (cluster.ID, error) {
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
	return h.findServer(server)
}

// findServer returns the ID of the server with the given ID or name.
func (h *apiHandler) findServer(server string) (cluster.ID, error) {
	var found []string
	for _, m := range h.Members().Members {
		if strings.EqualFold(m.Tags["id"], server) || m.Name == server || m.Name == server+"."+cluster.GlobalRegion {
			found = append(found, m.Tags["id"])
		}
	}
	if len(found) == 1 {
		return cluster.ParseID(found[0])
	}
	if len(found) > 1 {
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "%d servers are named %.100q: use one of the IDs %s", len(found), server, strings.Join(found, ", "))
	}
	return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "Unknown server %.100q: `cluster server members` lists them", server)
}
