// This file implements the table of all route handlers, and the status routes.

package web

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// endpoints returns the handlers of all routes.
func (h *apiHandler) endpoints() map[api.Route]endpoint {
	projects := &projectHandler{handlerBase: &h.handlerBase, router: h}
	return mergeEndpoints(
		h.storage.endpoints(), projects.endpoints(),
		h.jobEndpoints(), h.scalingEndpoints(), h.launchEndpoints(), h.allocEndpoints(), h.evalEndpoints(),
		h.deploymentEndpoints(), h.actionEndpoints(), h.portForwardEndpoints(), h.lookupEndpoints(),
		h.imageEndpoints(), h.imageBuildEndpoints(), h.registryEndpoints(), h.variableEndpoints(), h.unusedEndpoints(),
		h.nodeEndpoints(), h.drainEndpoints(), h.nodePoolEndpoints(), h.namespaceEndpoints(), h.quotaEndpoints(),
		h.metricsHistoryEndpoints(),
		h.applicationEndpoints(),
		h.serviceEndpoints(), h.serviceRuleEndpoints(), h.declaredServiceEndpoints(), h.networkEndpoints(),
		h.certificateEndpoints(), h.ingressHostEndpoints(), h.ingressSettingsEndpoints(), h.scaleToZeroEndpoints(),
		h.aclEndpoints(), h.loginEndpoints(), h.enforcementEndpoints(), h.auditEndpoints(),
		h.joinEndpoints(), h.operatorEndpoints(), h.schedulerEndpoints(), h.backupEndpoints(), h.autopilotEndpoints(),
		h.gossipEndpoints(), h.statusEndpoints(), h.problemEndpoints(), h.eventEndpoints(), h.monitorEndpoints(),
		h.debugEndpoints(), h.maintenanceEndpoints(), h.logEndpoints(),
	)
}

func mergeEndpoints(tables ...map[api.Route]endpoint) map[api.Route]endpoint {
	all := map[api.Route]endpoint{}
	for _, some := range tables {
		maps.Copy(all, some)
	}
	return all
}

func (h *apiHandler) statusEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.RegionsList:  {local: func(*request) (any, error) { return []string{cluster.GlobalRegion}, nil }},
		api.StatusLeader: {local: func(*request) (any, error) { return h.Core.Leadership().Address, nil }},
		api.StatusPeers:  {local: func(*request) (any, error) { return orEmpty(h.Core.Leadership().Peers), nil }},
		api.AgentSelf:    {local: func(*request) (any, error) { return h.Self(), nil }},
		api.AgentMembers: {local: func(*request) (any, error) { return h.Members(), nil }},
		api.AgentHealth:  {local: h.health},
		api.MetricsRead:  {raw: h.serveMetrics},
		api.SearchPrefix: {local: h.search},
		api.SearchFuzzy:  {local: h.fuzzySearch},
		api.TokenKeys:    {raw: h.serveJWKS},
		api.TokenIssuer:  {local: h.oidcDiscovery},
		// Summaries are updated with every allocation change, so there is nothing to reconcile.
		api.SystemRecount: {audit: "count summaries anew", write: func(*request) (writeResult, error) { return writeResult{}, nil }},
		api.SystemGC:      {audit: "collect garbage", write: func(r *request) (writeResult, error) { return writeResult{}, h.Keeper.Collect(r.Context()) }},
	}
}

// health responds with 200 if the requested parts of the agent, server or client, are healthy.
func (h *apiHandler) health(r *request) (any, error) {
	health := h.Health()
	if requested := r.query["type"]; len(requested) > 0 {
		if !slices.Contains(requested, "server") {
			health.Server = nil
		}
		if !slices.Contains(requested, "client") {
			health.Client = nil
		}
	}
	for _, half := range []*api.HealthState{health.Server, health.Client} {
		if half != nil && !half.OK {
			text, err := json.Marshal(health)
			if err != nil {
				return nil, err
			}
			return nil, cluster.Errorf(cluster.CodeUnavailable, "%s", text)
		}
	}
	return health, nil
}
