// This file implements the routes for cluster membership, join tokens, node certificates and gossip
// keys.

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

// membership manages cluster members, their certificates and join tokens on the leader. A backend
// may implement it.
type membership interface {
	Admit(context.Context, *server.Admission) (*link.JoinResponse, error)
	MakeToken(ctx context.Context, request string, r api.JoinTokenRequest) (*api.JoinToken, error)
	Certify(ctx context.Context, node cluster.ID, r *api.SelfRenewRequest) (*api.SelfRenewResponse, error)
	SiteFor(ctx context.Context, node cluster.ID, key []byte) (*api.SelfSiteResponse, error)
	SealFor(ctx context.Context, node cluster.ID, key []byte) error
	RemoveMember(ctx context.Context, request string, node cluster.ID) error
	keyringManager
}

// The backend is type-asserted at run time, so check the server's methods here.
var _ membership = (*server.Server)(nil)

// keyringManager manages the gossip encryption keys on the leader.
type keyringManager interface {
	RotateKeyring(ctx context.Context, request string) (*api.KeyringView, error)
	KeyringView() (*api.KeyringView, error)
	GossipKeys() (*api.GossipKeys, error)
	EditKeyring(ctx context.Context, edit func(cluster.Keyring) (cluster.Keyring, error)) (*api.GossipKeys, error)
	// Holds records the keyring version that a node reports.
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
		api.JoinTokenMake: {audit: "make join token", write: func(r *request) (writeResult, error) {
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
		api.TrustedRemove: {audit: "remove member", write: func(r *request) (writeResult, error) {
			id, err := r.pathID("member")
			if err != nil {
				return writeResult{}, err
			}
			force, err := r.boolParam("force")
			if err != nil {
				return writeResult{}, err
			}
			if err := checkRemovable(h.Core.Snapshot(), id); err != nil && !force {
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
		api.KeyringRotate: {audit: "rotate gossip key", write: func(r *request) (writeResult, error) {
			return resultWithoutIndex(t.RotateKeyring(r.Context(), r.requestID()))
		}},
		api.SelfKeyring: {read: func(r *request, sn *state.Snapshot) (readResult, error) { return readOwnKeyring(t, r, sn) }},
	}
}

func resultWithoutIndex[T any](value *T, err error) (writeResult, error) {
	return writeResult{value: value}, err
}

// readOwnKeyring returns the keyring for the calling node, and records the version that the node
// holds.
func readOwnKeyring(k keyringManager, r *request, sn *state.Snapshot) (readResult, error) {
	if text := r.query.Get("held"); text != "" {
		held, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return readResult{}, cluster.Errorf(cluster.CodeInvalid, "read held %.40q: expected a keyring version", text)
		}
		k.Holds(r.caller.Node, held)
	}
	return readResult{[]state.Key{state.MetaKey(server.MetaKeyring), state.MetaKey(server.MetaRemoved), acl.EnforcementKey()}, func(api.Meta) (any, error) {
		return server.OwnKeyring(sn)
	}}, nil
}
