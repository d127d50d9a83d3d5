// This file implements the routes of the cluster-wide ingress settings.

package web

import (
	"fmt"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/ingresssettings"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) ingressSettingsEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.IngressSettingsRead:  {read: readIngressSettings},
		api.IngressSettingsWrite: {write: h.changeIngressSettings, audit: "change ingress settings"},
	}
}

func readIngressSettings(_ *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{ingresssettings.Key(), state.TableKey(state.Nodes)}, func(api.Meta) (any, error) {
		s, err := ingresssettings.Read(sn)
		return api.IngressSettingsResponse{Settings: s, Nodes: ingresssettings.Nodes(sn, s)}, err
	}}, nil
}

func (h *apiHandler) changeIngressSettings(r *request) (writeResult, error) {
	if err := h.requireOperator(r, "the ingress"); err != nil {
		return writeResult{}, err
	}
	var change api.IngressChange
	if err := r.decode("ingress settings", &change); err != nil {
		return writeResult{}, err
	}
	action := "change ingress settings"
	if change.Enabled != nil {
		action = map[bool]string{true: "enable ingress", false: "disable ingress"}[*change.Enabled]
		r.auditAction(action)
	}
	if change.Domain != nil {
		r.auditObject("", fmt.Sprintf("%.253s", *change.Domain))
	}
	done, err := h.swapOnce(r, func(sn *state.Snapshot) ([]state.MetaSwap, error) {
		if err := h.checkServersSupport(state.KindFields05); err != nil { // an older leader would not send the settings to nodes
			return nil, err
		}
		swap, err := ingresssettings.Change(sn, change)
		return []state.MetaSwap{swap}, err
	})
	if err != nil {
		return writeResult{}, fmt.Errorf("%s: %w", action, err)
	}
	return done, nil
}
