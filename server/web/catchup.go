// This file implements read-your-writes consistency on followers.

package web

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
)

// follower is a backend whose state can lag behind the leader's.
type follower interface {
	// CatchUp waits briefly for the leader's writes, and reports whether some are still missing.
	CatchUp(context.Context) (lagging bool)
}

var _ follower = (*server.Server)(nil)

// usesLocalState reports whether a server handles a user's request from its own copy of the state
// although the caller did not ask for a stale read. That applies to choosing the node that answers
// a request, and to local routes within a namespace, such as search and job validation.
func (r *request) usesLocalState() bool {
	if r.stale || r.forwardMode() != "" || !r.caller.Node.IsZero() {
		return false
	}
	if r.route == api.EventsStream { // a stream that follows delivers the write when it arrives
		follow, err := strconv.ParseBool(r.query.Get("follow"))
		return err == nil && !follow
	}
	return r.route.Kind == api.OnNode || r.route.Kind == api.Local && !r.route.Global
}

// lagsBehind gives callers read-your-writes consistency on followers. It brings the local state up
// to date if the request depends on it, and reports true if that takes too long: the leader must
// then handle the request.
func (h *apiHandler) lagsBehind(r *request) bool {
	f, ok := h.Core.(follower)
	return ok && r.usesLocalState() && f.CatchUp(r.Context())
}

// cannotFollow reports whether the leader must serve even a stale read, because this server cannot
// write its log and its state no longer advances.
func (h *apiHandler) cannotFollow(r *request) bool {
	leader := h.Core.Leadership()
	return leader.Trouble != nil && !leader.Self && !leader.ID.IsZero() && r.forwardMode() == ""
}
