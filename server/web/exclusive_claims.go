// This file commits the commands that claim a host name or a node port, each of which has one owner.

package web

import (
	"cmp"
	"context"

	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
)

// applyClaim commits a command if check passes, one at a time. That suffices because only the leader
// commits, and it has applied all entries of earlier terms.
func (h *apiHandler) applyClaim(r *request, command state.Command, check func(*state.Snapshot) error) (state.Result, error) {
	h.claimsMu.Lock()
	defer h.claimsMu.Unlock()
	if err := check(h.Core.Snapshot()); err != nil {
		return state.Result{}, err
	}
	return h.Core.Apply(context.WithoutCancel(r.Context()), command) // the next check must see the outcome
}

// applyWithRoutes commits a command that declares the routes, if they are admitted.
func (h *apiHandler) applyWithRoutes(r *request, command state.Command, wanted []routes.Declaration) (state.Result, error) {
	if len(wanted) == 0 {
		return h.Core.Apply(r.Context(), command)
	}
	return h.applyClaim(r, command, func(sn *state.Snapshot) error { return h.admitRoutes(r, sn, wanted) })
}

// commitJob commits a registration, if its routes and node ports are available.
func (h *apiHandler) commitJob(r *request, command *state.RegisterJob) (state.Result, error) {
	wanted := routes.OfJob(command.Job)
	if len(command.Job.NodePorts()) == 0 {
		return h.applyWithRoutes(r, command, wanted)
	}
	return h.applyClaim(r, command, func(sn *state.Snapshot) error {
		return cmp.Or(checkNodePorts(sn, command.Job), h.admitRoutes(r, sn, wanted))
	})
}
