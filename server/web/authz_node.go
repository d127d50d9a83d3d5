// This file implements authorization by the kind of caller (node, server or user), and request IDs.

package web

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
)

// requestID returns the idempotency key of a write, or "" if the caller gave no ID or an overlong
// one. The key includes a digest of the request, because proxies may give one ID to several
// different requests.
func (r *request) requestID() string {
	id := r.Header.Get(api.HeaderRequestID)
	if id == "" || len(id) > maxRequestID {
		return ""
	}
	return id + "/" + r.digest()
}

// digest hashes the request's method, URL and body. It is the same on every server that handles the
// request.
func (r *request) digest() string {
	digest := sha256.New()
	fmt.Fprintf(digest, "%s %q?%q\n", r.route.Method, r.URL.Path, r.URL.RawQuery)
	digest.Write(r.body)
	return hex.EncodeToString(digest.Sum(nil)[:8])
}

// authorizeCallerKind checks whether this kind of caller may use the route. A node may use only its
// own routes, not even read others. Users may use all other routes, subject to authorize. Cluster
// membership cannot be changed through a client, even without access control.
//
// Older client agents forward users' requests without marking them, and these are denied: allowing
// them would also allow any stolen certificate. Such a node's own requests still work, and older
// servers ignore the mark. Servers and clients can therefore be upgraded in any order. Upgrading
// servers first is least disruptive, because users can call them directly in the meantime.
func authorizeCallerKind(c Caller, route api.Route, arg string) error {
	switch {
	case route.Needs == api.ActAsServer:
		if !c.Server {
			return cluster.Errorf(cluster.CodeForbidden, "Permission denied: only a server may do this")
		}
		return nil
	case route.Needs == api.ActAsNode:
		if id, err := cluster.ParseID(arg); err != nil || id.IsZero() || id != c.Node {
			return cluster.Errorf(cluster.CodeForbidden, "Permission denied: only node %.36s itself may do this", arg)
		}
		return nil
	case c.Server && (route == api.AllocStats || route == api.IngressCount): // the leader's autoscaler asks another server's node
		return nil
	case c.Server && (route == api.VolumeDataWrite || route == api.FSLogs): // so does a test restore
		return nil
	case !c.Node.IsZero():
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: node %s used its node identity on a route for users: "+
			"if a user sent the request through its agent, that agent is older than this server: upgrade it, or use a server's agent", c.Node)
	case route.Needs == api.Trust && !c.Via.IsZero():
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: cluster membership cannot be changed through node %s: run this on a server", c.Via)
	}
	return nil
}

// authorizeCaller checks that the nodes involved are still members and that the kind of caller may
// use the route. It logs denied node requests, because the node either runs another version or is
// compromised.
func (h *apiHandler) authorizeCaller(r *request) error {
	sn, c := h.Core.Snapshot(), r.caller
	for _, node := range []cluster.ID{c.Node, c.Via, c.By} {
		if err := server.CheckTrusted(sn, node); err != nil {
			return err
		}
	}
	if r.route == api.AllocSnapshot && !c.Node.IsZero() && migratesDataFrom(sn, c.Node, r.arg) {
		return nil
	}
	err := authorizeCallerKind(c, r.route, r.arg)
	if err == nil || c.originNode().IsZero() {
		return err
	}
	if suppressed, shouldLog := h.denialLog.Allow(time.Now()); shouldLog {
		h.Logger.Warn("denied a request from a node", "node", c.originNode(), "method", r.Method, "path", r.URL.Path, "err", err, "dropped", suppressed)
	}
	return err
}
