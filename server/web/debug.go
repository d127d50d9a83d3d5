// This file routes requests for an agent's host data and profiles.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (h *apiHandler) debugEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.AgentHost: {node: func(r *request) (cluster.ID, error) {
			r.nodePath = api.NodeHost.Path
			return h.targetAgent(r)
		}},
		api.AgentProfile: {node: func(r *request) (cluster.ID, error) {
			r.nodePath = api.NodeProfile.URL(r.arg)
			return h.targetAgent(r)
		}},
		api.NodeHost:    {node: memberOfQuery},
		api.NodeProfile: {node: memberOfQuery},
	}
}
