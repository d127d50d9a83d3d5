// This file implements the autopilot routes.

package web

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// autopilotOperator reports on the Raft peers. A backend may implement it.
type autopilotOperator interface {
	AutopilotHealth(context.Context) (*api.AutopilotHealth, error)
	CheckSupported(state.Kind) error
}

var _ autopilotOperator = (*server.Server)(nil)

func (h *apiHandler) autopilotEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.AutopilotHealthRead:  {read: h.readAutopilotHealth},
		api.AutopilotConfigRead:  {read: readAutopilotConfig},
		api.AutopilotConfigWrite: {write: h.writeAutopilotConfig, audit: "configure autopilot"},
	}
}

// readAutopilotHealth responds with status 429 if a server is unhealthy, as Nomad does for the sake
// of HTTP checks, unless ?always_ok is set.
func (h *apiHandler) readAutopilotHealth(r *request, _ *state.Snapshot) (readResult, error) {
	o, ok := h.Core.(autopilotOperator)
	if !ok {
		return readResult{}, errNoServer
	}
	return readResult{nil, func(api.Meta) (any, error) {
		health, err := o.AutopilotHealth(r.Context())
		if err != nil || health.Healthy || r.query.Has("always_ok") {
			return health, err
		}
		return statusBody{http.StatusTooManyRequests, health}, nil
	}}, nil
}

func readAutopilotConfig(_ *request, sn *state.Snapshot) (readResult, error) {
	config, err := server.AutopilotConfig(sn)
	return staticResult(config, state.MetaKey(server.MetaAutopilot)), err
}

// writeAutopilotConfig responds with whether it stored the configuration. Settings that the body
// omits keep their values.
func (h *apiHandler) writeAutopilotConfig(r *request) (writeResult, error) {
	o, ok := h.Core.(autopilotOperator)
	if !ok {
		return writeResult{}, errNoServer
	}
	if err := o.CheckSupported(state.KindOperatorSettings); err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "configure autopilot: %w", err)
	}
	check := r.query.Get("cas")
	want, err := strconv.ParseUint(cmp.Or(check, "0"), 10, 64)
	if err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "invalid cas %.40q: expected the configuration's ModifyIndex", check)
	}
	config, err := server.AutopilotConfig(h.Core.Snapshot())
	if err != nil {
		return writeResult{}, err
	}
	if err := r.decode("autopilot configuration", &config); err != nil {
		return writeResult{}, err
	}
	if config.DeadClientTimeout != 0 {
		if err := o.CheckSupported(state.KindFields05); err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "configure the dead client timeout: %w", err)
		}
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		if result, before := h.cachedResult(r); before {
			return writeResult{true, result.Index}, nil
		}
		swap, err := server.PutAutopilotConfig(sn, config)
		if err != nil {
			return writeResult{}, err
		}
		if check != "" && sn.MetaIndex(server.MetaAutopilot) != want {
			return writeResult{false, sn.Index()}, nil
		}
		result, err := h.applySwap(r, swap)
		return writeResult{err == nil, result.Index}, err
	})
}
