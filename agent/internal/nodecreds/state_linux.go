// This file tracks removed nodes and authorizes requests on the RPC port.

package nodecreds

import (
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/web"
)

// State is the access state of the cluster as this node knows it. A server reads it from its state
// store, and other nodes learn it through [SyncKeyring]. The zero value is ready to use.
type State struct {
	server       *server.Server               // nil on a node that is not a server
	removed      atomic.Pointer[[]cluster.ID] // sorted; nil until a server has responded
	authRequired atomic.Bool                  // the cluster requires authentication
}

// SetServer makes s read from the local server. It must be called before s is used concurrently.
func (s *State) SetServer(local *server.Server) { s.server = local }

// IsRemoved reports whether a node was removed from the cluster.
func (s *State) IsRemoved(id cluster.ID) bool {
	if s.server != nil {
		return s.server.Removed(id)
	}
	if removed := s.removed.Load(); removed != nil {
		_, found := slices.BinarySearchFunc(*removed, id, cluster.ID.Compare)
		return found
	}
	return false
}

// AuthRequired reports whether the cluster requires authentication.
func (s *State) AuthRequired() bool {
	if s.server != nil {
		return acl.IsEnforced(s.server.Snapshot())
	}
	return s.authRequired.Load()
}

// RejectRemoved rejects requests from removed nodes, even on existing connections, and requests
// without a node certificate.
func (s *State) RejectRemoved(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if id, _ := peers.Caller(request); id.IsZero() || s.IsRemoved(id) {
			web.WriteError(w, cluster.Errorf(cluster.CodeForbidden, "Permission denied: this node was removed from the cluster"))
			return
		}
		next.ServeHTTP(w, request)
	})
}

// ServersOnly rejects requests from nodes that are not servers. Servers forward requests of users
// whom they have authorized.
func ServersOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if _, role := peers.Caller(request); role != pki.RoleServer {
			web.WriteError(w, cluster.Errorf(cluster.CodeForbidden, "Permission denied: only servers may query a node's allocations"))
			return
		}
		next.ServeHTTP(w, request)
	})
}
