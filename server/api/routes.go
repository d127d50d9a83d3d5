// This file implements the table of all routes.

package api

import "slices"

// Routes returns all routes, including unsupported ones that only return an error.
func Routes() []Route {
	return slices.Concat(unsupportedRoutes(), joinRoutes(), operatorRoutes(), schedulerRoutes(), networkRoutes(), upgradeRoutes(), jobChangeRoutes(), scalingRoutes(), jobRoutes(), dispatchRoutes(),
		metricsHistoryRoutes(), applicationRoutes(), allocRoutes(), nodeRoutes(), drainRoutes(), evalRoutes(), deployRoutes(), serviceRoutes(), namespaceRoutes(), nodePoolRoutes(), agentRoutes(), jwksRoutes(), auditRoutes(), aclRoutes(), loginRoutes(),
		enforcementRoutes(), variableRoutes(), volumeRoutes(), actionRoutes(), backupRoutes(), nodeVolumeRoutes(), serviceRuleRoutes(), certificateRoutes(), ingressHostRoutes(), ingressSettingsRoutes(), scaleToZeroRoutes(), declaredServiceRoutes(), eventRoutes(), monitorRoutes(), imageRoutes(),
		problemRoutes(), unusedRoutes(), projectRoutes(), autopilotRoutes(), gossipRoutes(), debugRoutes(), backupRiskRoutes(), nodeImpactRoutes(),
		maintenanceRoutes(), logRoutes())
}

// unsupportedRoutes returns the Nomad routes that this version does not implement.
func unsupportedRoutes() []Route {
	var routes []Route
	for _, group := range []struct {
		what    string
		instead string
		needs   Capability
		paths   []string
	}{
		{"node identities", "nodes renew their certificates automatically", WriteNode, []string{"/v1/client/identity", "/v1/client/identity/renew"}},
		{"pausing a task", "stop the job with DELETE /v1/job/JOB and start it again with PUT /v1/jobs", AllocLifecycle, []string{"/v1/client/allocation/{alloc}/pause"}},
		{"node introduction tokens", "`cluster join-token client` creates a join token for new nodes", ManageAccess, []string{"/v1/acl/identity/{path}"}},
		{"this ACL route", "PUT /v1/acl/token creates a token, optionally with an expiration time", NeedsNothing, []string{"/v1/acl/{path}"}},
		{"CSI volumes and plugins", "`cluster volume create` and `cluster volume register` provide local and shared volumes, also to jobs with type = \"csi\"", ReadJob, []string{"/v1/volumes/{path}", "/v1/volume/{path}", "/v1/plugins", "/v1/plugin/{path}"}},
		{"joining through the API", "`cluster join-token` creates a join token for new nodes", WriteOperator, []string{"/v1/agent/join"}},
		{"exporting past agent logs", "GET /v1/agent/monitor streams new log lines; read older ones on the host, for example with `journalctl -u cluster`", WriteOperator, []string{"/v1/agent/monitor/export"}},
		{"reloading through the API", "send the agent SIGHUP, or run `systemctl reload cluster`", WriteOperator, []string{"/v1/agent/reload"}},
		{"per-server scheduler workers", "the leader schedules all jobs; GET /v1/operator/scheduler/configuration returns its settings", WriteOperator, []string{"/v1/agent/schedulers", "/v1/agent/schedulers/config"}},
		{"this operator route", "`cluster operator -h` lists the operator commands", WriteOperator, []string{"/v1/operator/{path}"}},
		{"Nomad Enterprise features", "use namespaces and node_pool to separate teams", NeedsNothing, []string{"/v1/sentinel/{path}",
			"/v1/recommendation", "/v1/recommendation/{path}", "/v1/recommendations"}},
	} {
		for _, path := range group.paths {
			routes = append(routes, Route{Method: Any, Path: path, Needs: group.needs, Kind: Local, Global: true, Later: group.what, Instead: group.instead})
		}
	}
	return routes
}
