// This file implements port forwarding: TCP connections to allocations over WebSockets.

package api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api/internal/wsrelay"
)

// The routes of port forwarding.
var (
	// PortForwardTargets takes the fields of a ForwardName as ?name, ?job and ?group.
	PortForwardTargets = Route{Method: "GET", Path: "/v1/port-forward/targets", Needs: AllocExec}
	// AllocPortForward is a WebSocket. ?port is a port number or label.
	AllocPortForward = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/port-forward", Needs: AllocExec, Kind: OnNode}
)

// ForwardName selects the allocations to forward to.
type ForwardName struct {
	// Name is a service, or else a job, or else an alias in a named network.
	Name  string
	Job   bool   // Name is a job
	Group string // may be "" if it is unambiguous
}

// ForwardTargets are the allocations that a ForwardName selects.
type ForwardTargets struct {
	// Resolved selects the same service or group, whatever other jobs are registered later.
	Resolved ForwardName
	// Allocations are in order of preference. A service has only its healthy ones, and a job has the
	// healthy ones first.
	Allocations []cluster.ID
}

// ForwardTargets resolves a name to the allocations in which the caller may run commands.
func (c *Client) ForwardTargets(ctx context.Context, name ForwardName, q Query) (*ForwardTargets, error) {
	q = q.with("name", name.Name).with("job", strconv.FormatBool(name.Job)).with("group", name.Group)
	out, _, err := read[*ForwardTargets](ctx, c, PortForwardTargets.Path, q)
	return out, explainMissingRoute(err, "port forwarding")
}

// ForwardedConn is a TCP connection to a port of an allocation.
type ForwardedConn struct{ ws *websocket.Conn }

// DialAllocation connects to a port of an allocation, given as a number or label. The error has
// CodeConflict if the allocation is not running. ctx limits only the connection attempt. The caller
// must call Relay.
func (c *Client) DialAllocation(ctx context.Context, alloc cluster.ID, port string, q Query) (*ForwardedConn, error) {
	ws, err := c.dialWebSocket(ctx, AllocPortForward.URL(alloc.String()), q.with("port", port))
	if err != nil {
		return nil, explainMissingRoute(err, "port forwarding")
	}
	return &ForwardedConn{ws}, nil
}

// Relay copies data between local and the allocation, with half-close, until both directions have
// ended or ctx is done. It closes both connections. A reset by either application is not an error.
func (f *ForwardedConn) Relay(ctx context.Context, local net.Conn) error {
	if err := wsrelay.Run(ctx, f.ws, local); !errors.Is(err, wsrelay.ErrReset) {
		return err
	}
	return nil
}

// ServePortForward is the node's side of AllocPortForward. It returns an error, and has written
// nothing, if the request is not a WebSocket or dial fails. The caller must have authorized the
// request and checked its origin.
func ServePortForward(w http.ResponseWriter, r *http.Request, dial func() (net.Conn, error)) error {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return cluster.Errorf(cluster.CodeInvalid, "this route requires a WebSocket connection: use `cluster port-forward`")
	}
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	if ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true}); err == nil { // otherwise Accept has responded
		_ = wsrelay.Run(r.Context(), ws, conn) // the caller sees the same failure
	}
	return nil
}
