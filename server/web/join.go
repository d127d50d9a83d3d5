package web

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// membership is what the leader does about who belongs to the cluster. A core may be one.
type membership interface {
	Admit(context.Context, *server.Admission) (*link.JoinAnswer, error)
	MakeToken(ctx context.Context, request string, r api.JoinTokenRequest) (*api.JoinToken, error)
	Certify(ctx context.Context, node cluster.ID, r *api.SelfRenewRequest) (*api.SelfRenewResponse, error)
	SiteFor(ctx context.Context, node cluster.ID, key []byte) (*api.SelfSiteResponse, error)
	SealFor(ctx context.Context, node cluster.ID, key []byte) error
	RemoveMember(ctx context.Context, request string, node cluster.ID) error
	keyringManager
}

// A core is asked at runtime whether it is one.
var _ membership = (*server.Server)(nil)

// keyringManager is what the leader does about the keys of the gossip.
type keyringManager interface {
	RotateKeyring(ctx context.Context, request string) (*api.KeyringView, error)
	KeyringView() (*api.KeyringView, error)
	// Holds is told which keyring a node says that it has.
	Holds(node cluster.ID, version uint64)
}

func (h *apiHandler) joinEndpoints() map[api.Route]endpoint {
	t, ok := h.Core.(membership)
	if !ok {
		return nil
	}
	return map[api.Route]endpoint{
		api.NodeAdmit: {write: func(r *request) (writeResult, error) {
			var a server.Admission
			if err := r.decode("admission", &a); err != nil {
				return writeResult{}, err
			}
			return resultWithoutIndex(t.Admit(r.Context(), &a))
		}},
		api.JoinTokenMake: {write: func(r *request) (writeResult, error) {
			var req api.JoinTokenRequest
			if err := r.decode("join token", &req); err != nil {
				return writeResult{}, err
			}
			return resultWithoutIndex(t.MakeToken(r.Context(), r.requestID(), req))
		}},
		api.SelfRenew: {write: func(r *request) (writeResult, error) {
			var req api.SelfRenewRequest
			if err := r.decode("renewal", &req); err != nil {
				return writeResult{}, err
			}
			return resultWithoutIndex(t.Certify(r.Context(), r.caller.Node, &req))
		}},
		api.SelfSite: {write: func(r *request) (writeResult, error) {
			var req api.SelfSiteRequest
			if err := r.decode("request", &req); err != nil {
				return writeResult{}, err
			}
			return resultWithoutIndex(t.SiteFor(r.Context(), r.caller.Node, req.Key))
		}},
		api.SelfSeal: {write: func(r *request) (writeResult, error) {
			var req api.SelfSealRequest
			if err := r.decode("seal", &req); err != nil {
				return writeResult{}, err
			}
			return writeResult{}, t.SealFor(r.Context(), r.caller.Node, req.Key)
		}},
		api.TrustedRemove: {write: func(r *request) (writeResult, error) {
			id, err := r.pathID("member")
			if err != nil {
				return writeResult{}, err
			}
			return writeResult{}, t.RemoveMember(r.Context(), r.requestID(), id)
		}},
		api.TrustedList: {read: func(_ *request, sn *state.Snapshot) (readResult, error) {
			return readResult{[]state.Key{state.TableKey(state.Meta)}, func(api.Meta) (any, error) { return server.ListTrusted(sn) }}, nil
		}},
		api.KeyringRead: {read: func(*request, *state.Snapshot) (readResult, error) {
			return readResult{[]state.Key{state.MetaKey(server.MetaKeyring)}, func(api.Meta) (any, error) { return t.KeyringView() }}, nil
		}},
		api.KeyringRotate: {write: func(r *request) (writeResult, error) {
			return resultWithoutIndex(t.RotateKeyring(r.Context(), r.requestID()))
		}},
		api.SelfKeyring: {read: func(r *request, sn *state.Snapshot) (readResult, error) { return readOwnKeyring(t, r, sn) }},
	}
}

// resultWithoutIndex is the answer of a write whose index nobody needs.
func resultWithoutIndex[T any](value *T, err error) (writeResult, error) {
	return writeResult{value: value}, err
}

// readOwnKeyring also hears which keyring the node has.
func readOwnKeyring(k keyringManager, r *request, sn *state.Snapshot) (readResult, error) {
	if text := r.query.Get("held"); text != "" {
		held, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return readResult{}, cluster.Errorf(cluster.CodeInvalid, "read held %.40q: expected a keyring version", text)
		}
		k.Holds(r.caller.Node, held)
	}
	return readResult{[]state.Key{state.MetaKey(server.MetaKeyring), state.MetaKey(server.MetaRemoved), acl.ClosedKey()}, func(api.Meta) (any, error) {
		return server.OwnKeyring(sn)
	}}, nil
}
