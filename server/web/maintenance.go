// This file implements the routes of node maintenance and rolling reboots.

package web

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/internal/maintenance/controller"
	"github.com/cluster/cluster/server/state"
)

// maintainer runs maintenance. A backend may implement it.
type maintainer interface {
	Maintenance() *controller.Controller
	CheckSupported(state.Kind) error
}

var _ maintainer = (*server.Server)(nil)

func (h *apiHandler) maintenanceEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.MaintenanceRead:  {read: readMaintenance},
		api.MaintenanceStart: {write: h.withMaintainer(startMaintenance, true), audit: "start maintenance of node"},
		api.MaintenanceEnd:   {write: h.withMaintainer(endMaintenance, false), audit: "end maintenance of node"},
		api.RebootStart:      {write: h.withMaintainer(startReboot, true), audit: "reboot hosts"},
		api.RebootCancel:     {write: h.withMaintainer(cancelReboot, false), audit: "cancel reboot"},
		api.HostBootRead:     {node: memberOfQuery},
		api.HostReboot:       {node: memberOfQuery},
	}
}

// withMaintainer passes the controller to a handler. What starts an operation waits for all servers to be
// upgraded, because an older leader would not continue it.
func (h *apiHandler) withMaintainer(handle func(*request, *controller.Controller) (writeResult, error), starts bool) func(*request) (writeResult, error) {
	return func(r *request) (writeResult, error) {
		core, ok := h.Core.(maintainer)
		if !ok {
			return writeResult{}, errNoServer
		}
		if err := core.CheckSupported(state.KindFields05); err != nil && starts {
			return writeResult{}, err
		}
		return handle(r, core.Maintenance())
	}
}

func startMaintenance(r *request, c *controller.Controller) (writeResult, error) {
	var req api.MaintenanceRequest
	if err := r.decode("maintenance", &req); err != nil {
		return writeResult{}, err
	}
	id, err := r.pathID("node")
	if err != nil {
		return writeResult{}, err
	}
	index, err := c.Start(r.Context(), r.requestID(), id, req)
	return writeResult{noBody{}, index}, err
}

func endMaintenance(r *request, c *controller.Controller) (writeResult, error) {
	id, err := r.pathID("node")
	if err != nil {
		return writeResult{}, err
	}
	index, err := c.End(r.Context(), r.requestID(), id)
	return writeResult{noBody{}, index}, err
}

func startReboot(r *request, c *controller.Controller) (writeResult, error) {
	var req api.RebootRequest
	if err := r.decode("reboot", &req); err != nil {
		return writeResult{}, err
	}
	var hosts []string
	if req.All {
		hosts = append(hosts, "all")
	}
	for _, id := range req.Nodes[:min(len(req.Nodes), maxAuditedHosts)] {
		hosts = append(hosts, id.Short())
	}
	r.auditObject("", strings.Join(hosts, " "))
	index, err := c.StartReboot(r.Context(), r.requestID(), req)
	return writeResult{maintenance.Read(c.Store.Snapshot()).Reboot, index}, err
}

// maxAuditedHosts limits the hosts that an audit entry names.
const maxAuditedHosts = 100

func cancelReboot(r *request, c *controller.Controller) (writeResult, error) {
	index, err := c.CancelReboot(r.Context(), r.requestID())
	return writeResult{noBody{}, index}, err
}

func readMaintenance(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{maintenance.Changed()}, func(api.Meta) (any, error) {
		return visibleMaintenance(maintenance.Read(sn), r.authorizer), nil
	}}, nil
}

// visibleMaintenance removes the names of the jobs and volumes that the caller may not read.
func visibleMaintenance(status *api.MaintenanceStatus, a *acl.Authorizer) *api.MaintenanceStatus {
	hidden := func(s api.ServiceDowntime) bool {
		return !a.May(api.ReadJob, acl.Resource{Namespace: s.Namespace, Job: s.JobID})
	}
	redact := func(o *api.Obstacle) {
		switch resource := (acl.Resource{Namespace: o.Namespace, Job: o.JobID}); {
		case o.JobID != "" && !a.May(api.ReadJob, resource):
			*o = api.Obstacle{Text: "a job that you may not read"}
		case o.JobID == "" && o.Namespace != "" && !a.May(api.ReadVolume, resource):
			*o = api.Obstacle{Text: "a volume that you may not read"}
		}
	}
	status.Nodes = orEmpty(status.Nodes)
	for i := range status.Nodes {
		m := &status.Nodes[i]
		m.Services = slices.DeleteFunc(m.Services, func(s api.MaintainedService) bool { return hidden(s.ServiceDowntime) })
		redact(&m.Waiting)
	}
	if r := status.Reboot; r != nil {
		r.Services = slices.DeleteFunc(r.Services, hidden)
		redact(&r.Waiting)
	}
	return status
}
