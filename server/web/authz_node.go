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

// requestID names a write so that a repetition does no harm; "" where the caller gave none or one too long to keep. What is asked
// belongs to the name: proxies give one ID to all that follows from one call, and of two different requests none is a repetition.
func (r *request) requestID() string {
	id := r.Header.Get(api.HeaderRequestID)
	if id == "" || len(id) > maxRequestID {
		return ""
	}
	return id + "/" + r.digest()
}

// digest is a digest of what a request that goes to the leader asks for, the same wherever it is carried.
func (r *request) digest() string {
	digest := sha256.New()
	fmt.Fprintf(digest, "%s %q?%q\n", r.route.Method, r.URL.Path, r.URL.RawQuery)
	digest.Write(r.body)
	return hex.EncodeToString(digest.Sum(nil)[:8])
}

// authorizeCallerKind decides for all routes whether a caller of that kind may use this one: a node what is its own and nothing else, not
// even reading; people all else, as far as they may: see permit. Nobody says through a client who belongs to the cluster, even while
// there is no access control.
//
// Agents of older clients pass on what people ask without the mark of it, and are refused: to let them pass would let
// any stolen certificate pass. What such a node does itself goes on. So servers and clients can be upgraded in any
// order (an older server does not look at the mark), and servers first costs people the least: they ask there meanwhile.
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
	case !c.Node.IsZero():
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: node %s used its node identity on a route for users: "+
			"if a user sent the request through its agent, that agent is older than this server: upgrade it, or use a server's agent", c.Node)
	case route.Needs == api.Trust && !c.Via.IsZero():
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: cluster membership cannot be changed through node %s: run this on a server", c.Via)
	}
	return nil
}

// authorizeCaller lets the request pass or says why not. What a node is refused its operator should know: it is of another version, or in
// wrong hands.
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
	if suppressed, shouldLog := h.denialLog.allow(time.Now()); shouldLog {
		h.Logger.Warn("denied a request from a node", "node", c.originNode(), "method", r.Method, "path", r.URL.Path, "err", err, "dropped", suppressed)
	}
	return err
}
