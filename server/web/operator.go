// This file implements the operator routes for Raft peers, recovery and leaving the cluster.

package web

import (
	"context"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// raftOperator manages the Raft peers. A backend may implement it.
type raftOperator interface {
	RaftServers() (*api.RaftServers, error)
	RemovePeer(context.Context, cluster.ID) error
	Transfer(cluster.ID) (*api.TransferResponse, error)
	Recover(ctx context.Context, older bool) (*api.RecoverResponse, error)
}

// The backend is type-asserted at run time, so check the server's methods here.
var _ raftOperator = (*server.Server)(nil)

// errNoServer rejects server-only requests on other agents.
var errNoServer = cluster.Errorf(cluster.CodeRejected, "this agent is not a server: send the request to a server; see `cluster server members`")

// noRaftOperator rejects every call. It stands in on agents that are not servers.
type noRaftOperator struct{}

func (noRaftOperator) RaftServers() (*api.RaftServers, error)             { return nil, errNoServer }
func (noRaftOperator) RemovePeer(context.Context, cluster.ID) error       { return errNoServer }
func (noRaftOperator) Transfer(cluster.ID) (*api.TransferResponse, error) { return nil, errNoServer }
func (noRaftOperator) Recover(context.Context, bool) (*api.RecoverResponse, error) {
	return nil, errNoServer
}

func (h *apiHandler) raftOperator() raftOperator {
	if o, ok := h.Core.(raftOperator); ok {
		return o
	}
	return noRaftOperator{}
}

func (h *apiHandler) operatorEndpoints() map[api.Route]endpoint {
	all := map[api.Route]endpoint{
		api.AgentCluster: {local: func(r *request) (any, error) {
			if h.Cluster == nil {
				return nil, errNoServer
			}
			return h.Cluster(r.Context()), nil
		}},
		api.AgentLeave: {local: func(r *request) (any, error) {
			var req api.LeaveRequest
			if err := r.decode("leave", &req); err != nil {
				return nil, err
			}
			if h.Leave == nil {
				return nil, cluster.Errorf(cluster.CodeRejected, "leave the cluster: not supported by this agent")
			}
			return nil, h.Leave(r.Context(), req)
		}},
	}
	o := h.raftOperator()
	all[api.RaftConfiguration] = endpoint{read: func(*request, *state.Snapshot) (readResult, error) {
		return readResult{nil, func(api.Meta) (any, error) { return o.RaftServers() }}, nil
	}}
	all[api.RaftPeerRemove] = endpoint{audit: "remove server", write: func(r *request) (writeResult, error) {
		if r.query.Has("address") {
			return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "remove server: specify its id, because addresses can change")
		}
		id, err := cluster.ParseID(r.query.Get("id"))
		if err != nil {
			return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "remove server: id %.100q was not found in the Raft configuration: specify a server's full ID", r.query.Get("id"))
		}
		return writeResult{}, o.RemovePeer(r.Context(), id)
	}}
	all[api.RaftTransfer] = endpoint{audit: "transfer leadership", write: func(r *request) (writeResult, error) {
		id := cluster.ID{}
		if text := r.query.Get("id"); text != "" {
			var err error
			if id, err = cluster.ParseID(text); err != nil {
				return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "transfer leadership: %w", err)
			}
		} else if r.query.Has("address") {
			return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "transfer leadership: specify the server's id, because addresses can change")
		}
		return resultWithoutIndex(o.Transfer(id))
	}}
	all[api.RecoverBegin] = endpoint{raw: func(r *request, w http.ResponseWriter) error { return h.recoverCluster(o, r, w.(*responseWriter)) }}
	return all
}

// recoverCluster runs on the server whose state is chosen for the recovery. The request is
// forwarded there at most once.
func (h *apiHandler) recoverCluster(o raftOperator, r *request, w *responseWriter) error {
	rewind, err := r.bufferBody()
	if err != nil {
		return err
	}
	rewind()
	var req api.RecoverRequest
	if err := r.decode("recovery", &req); err != nil {
		return err
	}
	self := h.Self().Member.Tags["id"]
	if req.Server.IsZero() || req.Server.String() == self {
		begun, err := o.Recover(r.Context(), req.Older)
		if err != nil {
			return err
		}
		return w.writeJSON(r, begun)
	}
	if !r.caller.By.IsZero() {
		return cluster.Errorf(cluster.CodeInvalid, "recover from server %s: this is server %s", req.Server, self)
	}
	forward, err := h.Reach(req.Server)
	if err != nil {
		return err
	}
	rewind()
	return forward(w, r.forwardedRequest())
}
