// This file implements forwarding requests to the leader or to a node, with retries.

package web

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// Forwarding modes, the values of headerForwarded.
const (
	forwardFinal = "1" // to the final recipient, which must not forward it
	forwardRelay = "2" // from a server that knows no leader; the recipient forwards it to the leader only
)

const (
	// leaderTimeout is how long a request waits for a leader. Elections take less.
	leaderTimeout = 5 * time.Second
	// maxRetryDuration limits the retries of a non-blocking request whose attempts are slow.
	maxRetryDuration = 6 * leaderTimeout
	// relayThreshold is how long a server must be without a leader before it relays requests
	// through other servers. Elections take less.
	relayThreshold = 1500 * time.Millisecond
	// relayInterval is the delay between rounds of relaying.
	relayInterval = 250 * time.Millisecond
)

// pollBackoff is the time between polls for a leader.
var pollBackoff = timeutil.Backoff{Min: 2 * time.Millisecond, Max: 50 * time.Millisecond}

// ForwardFunc forwards a request to an agent and writes its response. If it returns an error, it has
// written nothing. If the error is link.ErrUnsent, the request was not sent either.
type ForwardFunc func(http.ResponseWriter, *http.Request) error

// Local returns a [ForwardFunc] that calls a handler in this process.
func Local(handler http.Handler) ForwardFunc {
	return func(w http.ResponseWriter, r *http.Request) error {
		handler.ServeHTTP(w, r)
		return nil
	}
}

// awaitLeader waits for a leader, or in mode forwardFinal until this server is the leader. After
// relayAfter it may return a Leadership without a leader, which means that the request should be
// relayed. A relayed request does not wait, because its sender does.
func (h *apiHandler) awaitLeader(ctx context.Context, mode string, relayAfter time.Duration) (server.Leadership, error) {
	timeout := time.NewTimer(h.leaderTimeout)
	defer timeout.Stop()
	start := time.Now()
	for rest := pollBackoff.Min; ; rest = pollBackoff.Next(rest) {
		leader := h.Core.Leadership()
		if leader.Self || mode != forwardFinal && !leader.ID.IsZero() {
			return leader, nil
		}
		if leader.Refusal != "" {
			return leader, cluster.Errorf(cluster.CodeUnavailable, "%s", leader.Refusal)
		}
		switch {
		case mode == forwardRelay:
			return leader, leader.Leaderless()
		case mode == "" && h.Another != nil && leader.LastContact > relayThreshold && time.Since(start) >= relayAfter:
			return leader, nil
		}
		select {
		case <-time.After(rest):
		case <-timeout.C:
			return leader, leader.Leaderless()
		case <-ctx.Done():
			return leader, cluster.Errorf(cluster.CodeUnavailable, "No cluster leader: %w", context.Cause(ctx))
		}
	}
}

// serveViaLeader handles a request that needs the leader, locally or by forwarding. If leadership
// changes, it retries with the next leader within the leader timeout; request IDs make retried
// writes idempotent. A forwarded request is not retried here, because the sending server retries
// it.
func (h *apiHandler) serveViaLeader(w *responseWriter, r *request, e endpoint) error {
	mode := r.forwardMode()
	r.Request = withRequestID(r.Request)
	receive := r.bufferBody
	if r.route == api.SnapshotRestore || r.route == api.SnapshotKey { // only authorized callers may upload this much
		if err := h.authorizeStale(r); err != nil {
			return err
		}
		receive = r.spoolBackup
	}
	body, err := receive()
	if err != nil {
		return err
	}
	if r.upload != nil {
		defer r.upload.Close()
	}
	until, relayAfter := time.Now().Add(h.leaderTimeout), time.Duration(0)
	end := time.Now().Add(maxRetryDuration)
	for {
		start := time.Now()
		body()
		leader, err := h.awaitLeader(r.Context(), mode, relayAfter)
		if err != nil {
			return err
		}
		switch {
		case leader.Self:
			err = h.serveAsLeader(w, r, e)
		case leader.ID.IsZero():
			relayAfter, err = relayInterval, h.relayViaPeers(w, r, body)
		default:
			err = h.forwardToLeader(w, r, leader.ID)
		}
		if cluster.CodeOf(err) != cluster.CodeUnavailable || w.status != 0 || mode != "" || r.Context().Err() != nil {
			return err
		}
		if now := time.Now(); now.Sub(start) > h.leaderTimeout && (r.index > 0 || now.Before(end)) { // the time was not spent waiting for a leader
			until = now.Add(h.leaderTimeout)
		} else if now.After(until) {
			return err
		}
		h.httpMetrics.retries.Add(1)
		timeutil.Sleep(r.Context(), pollBackoff.Max)
	}
}

// relayViaPeers sends the request through another server, because this one may be partitioned from
// the leader only. It cancels the request once this server knows a leader again, since the relay
// could fail next. A server's own requests are not relayed, because another server cannot vouch for
// it.
func (h *apiHandler) relayViaPeers(w *responseWriter, r *request, body func()) error {
	if r.caller.Server {
		return h.Core.Leadership().Leaderless()
	}
	var tried []cluster.ID
	for id := h.Another(r.Context(), nil); !id.IsZero(); id = h.Another(r.Context(), tried) {
		tried = append(tried, id)
		forward, err := h.Reach(id)
		if err != nil {
			continue
		}
		body()
		out := r.forwardedRequest()
		out.Header.Set(headerForwarded, forwardRelay)
		if err = forwardTowardLeader(forward, w, r.route, out, h.knowsLeader); cluster.CodeOf(err) != cluster.CodeUnavailable || w.status != 0 || r.Context().Err() != nil {
			return err
		}
	}
	return h.Core.Leadership().Leaderless()
}

func (h *apiHandler) knowsLeader() bool {
	now := h.Core.Leadership()
	return now.Self || !now.ID.IsZero()
}

// forwardMode returns the mode in which another server forwarded the request, or "".
func (r *request) forwardMode() string {
	if r.caller.By.IsZero() {
		return ""
	}
	if r.Header.Get(headerForwarded) == forwardRelay {
		return forwardRelay
	}
	return forwardFinal
}

// targetNode returns the node that another server chose to handle the request, or zero.
func (r *request) targetNode() cluster.ID {
	if r.caller.By.IsZero() {
		return cluster.ID{}
	}
	id, _ := cluster.ParseID(r.Header.Get(headerNode))
	return id
}

// isNodeAction reports whether the request is a node action that is not idempotent by itself. The
// node deduplicates these by request ID.
func (r *request) isNodeAction() bool {
	return r.route == api.AllocRestart || r.route == api.AllocSignal
}

func (h *apiHandler) serveAsLeader(w *responseWriter, r *request, e endpoint) error {
	if e.node != nil {
		if err := h.Core.Barrier(r.Context()); err != nil {
			return err
		}
		if err := h.authorize(r, h.Core.Snapshot()); err != nil {
			return err
		}
		id, err := e.node(r)
		if err != nil {
			return err
		}
		return h.forwardToNode(w, r, id)
	}
	if r.route.Kind == api.Local {
		return h.serveLocally(w, r, e)
	}
	switch r.route {
	case api.JobsRegister, api.JobRegister, api.JobPlan:
		r.namespace = r.jobNamespace()
	case api.VariableWrite:
		r.namespace = r.variableNamespace()
	case api.VolumeCreate, api.ReplicatedVolumeCreate, api.VolumePut, api.VolumeRegister:
		r.namespace = r.volumeNamespace()
	}
	if err := h.checkNamespace(r); err != nil {
		return err
	}
	if e.write != nil {
		return h.serveWrite(w, r, e)
	}
	return h.serveRead(w, r, e)
}

// forwardToLeader forwards the request to the leader. It cancels the request if leadership changes
// or this server loses contact, because a partitioned leader never responds.
func (h *apiHandler) forwardToLeader(w *responseWriter, r *request, leader cluster.ID) error {
	forward, err := h.Reach(leader)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "reach the leader: %w", err)
	}
	return forwardTowardLeader(forward, w, r.route, r.forwardedRequest(), func() bool {
		now := h.Core.Leadership()
		return now.Self || !now.ID.IsZero() && now.ID != leader || now.ID.IsZero() && now.LastContact > relayThreshold
	})
}

// forwardTowardLeader forwards the request, and cancels it when leaderChanged returns true. A request
// for a node continues: a build, an exec session or a backup cannot be repeated, and needs no leader once
// it has started. Gossip and TCP keepalives end it if the other server fails.
func forwardTowardLeader(forward ForwardFunc, w http.ResponseWriter, route api.Route, request *http.Request, leaderChanged func() bool) error {
	if route.Kind == api.OnNode {
		return forward(w, request)
	}
	return forwardUntil(forward, w, request, leaderChanged)
}

// abortCheckInterval is how often forwardUntil calls shouldAbort.
const abortCheckInterval = 100 * time.Millisecond

// forwardUntil forwards the request, and cancels it when shouldAbort returns true.
func forwardUntil(forward ForwardFunc, w http.ResponseWriter, request *http.Request, shouldAbort func() bool) error {
	ctx, cancel := context.WithCancel(request.Context())
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		defer cancel()
		ticker := time.NewTicker(abortCheckInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				if shouldAbort() {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	defer func() {
		cancel()
		<-watched
	}()
	err := forward(w, request.WithContext(ctx))
	if err != nil && ctx.Err() != nil && request.Context().Err() == nil {
		return cluster.Errorf(cluster.CodeUnavailable, "forward request: the node is no longer the leader, is unreachable, or may no longer serve requests")
	}
	return err
}

// forwardedRequest returns a copy of the request with headers that identify its caller.
func (r *request) forwardedRequest() *http.Request {
	out := r.Clone(r.Context())
	r.caller.setForwardHeaders(out.Header)
	return out
}

// bufferBody reads the body, if any, into memory. The returned function rewinds it.
func (r *request) bufferBody() (rewind func(), err error) {
	if r.ContentLength == 0 || r.route.Streams() {
		return func() {}, nil
	}
	if r.ContentLength > maxReport {
		return func() {}, nil // the handler rejects it as too large
	}
	text, err := r.readBody("request", maxReport)
	if err != nil {
		return nil, err
	}
	r.Request, r.body = r.Clone(r.Context()), text
	return func() {
		r.Body = io.NopCloser(bytes.NewReader(text))
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(text)), nil }
	}, nil
}

// CheckRequest rejects requests with an overlong URL, and cross-origin requests to a loopback listener.
// Both servers and forwarding agents call it first.
func CheckRequest(r *http.Request) error {
	if len(r.URL.Path)+len(r.URL.RawQuery) > maxURL {
		return &statusError{http.StatusRequestURITooLong, cluster.Errorf(cluster.CodeTooLarge, "read request: its URL exceeds the limit of 16 KB")}
	}
	return checkLoopbackOrigin(r)
}

// Rewindable buffers the request's body, if any, so that the request can be retried. Each call of
// the returned function yields the request with a fresh body. Streaming bodies are not buffered.
func Rewindable(r *http.Request) (func() *http.Request, error) {
	if r.ContentLength == 0 || hasStreamingBody(r) {
		return func() *http.Request { return r }, nil // if it is resent after a partial read, the recipient rejects the truncated body
	}
	text, err := io.ReadAll(io.LimitReader(r.Body, maxReport+1))
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read request: %w", err)
	}
	if len(text) > maxReport {
		return nil, cluster.Errorf(cluster.CodeTooLarge, "read request: it exceeds the limit of %d MB", maxReport>>20)
	}
	return func() *http.Request {
		again := r.Clone(r.Context())
		again.ContentLength = int64(len(text))
		again.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(text)), nil }
		again.Body, _ = again.GetBody()
		return again
	}, nil
}

// hasStreamingBody reports whether the request's route accepts a body of unlimited length.
func hasStreamingBody(r *http.Request) bool {
	return slices.ContainsFunc(streamingRoutes, func(route api.Route) bool {
		_, fits := route.Match(r.URL.Path)
		return fits && route.Accepts(r.Method)
	})
}

var streamingRoutes = slices.DeleteFunc(api.Routes(), func(r api.Route) bool { return !r.Streams() })

// serveViaNode forwards the request to the agent of the node that it concerns. If this server does
// not know the object, it may be lagging, so the leader decides. If another server has already
// chosen the node, the local state is ignored, because it may not yet show what runs on this node.
func (h *apiHandler) serveViaNode(w *responseWriter, r *request, e endpoint) error {
	if id := r.targetNode(); !id.IsZero() {
		return h.forwardToNode(w, r, id)
	}
	if err := h.checkNamespace(r); err != nil {
		return err
	}
	denial := h.authorize(r, h.Core.Snapshot())
	id, err := e.node(r)
	if cluster.CodeOf(err) == cluster.CodeNotFound || errors.Is(denial, errUnknownToken) {
		return h.serveViaLeader(w, r, e) // the leader's state may be newer
	}
	if err := cmp.Or(denial, err); err != nil {
		return err
	}
	return h.forwardToNode(w, r, id)
}

// forwardToNode forwards the request to a node's agent. Node actions carry an ID that the agent
// remembers, so they are retried like writes if the response is lost. An older agent may not
// remember the ID and run the action twice.
func (h *apiHandler) forwardToNode(w *responseWriter, r *request, id cluster.ID) (err error) {
	forward, err := h.Reach(id)
	if err != nil {
		return &statusError{http.StatusNotFound, err}
	}
	r.Request = withRequestID(r.Request)
	rewind, err := r.bufferBody()
	if err != nil {
		return err
	}
	if err := h.fenceUpload(r); err != nil {
		return err
	}
	w.allowPauses(r.route)
	finishAudit := h.auditNodeRequest(w, r)
	defer func() { finishAudit(err) }()
	until := time.Now().Add(h.leaderTimeout)
	for sent := false; ; {
		rewind()
		out := r.forwardedRequest()
		out.Header.Set(headerNode, id.String())
		if r.nodePath != "" {
			out.URL.Path, out.URL.RawPath = r.nodePath, ""
		}
		var err error
		if r.Method == http.MethodGet { // a log stream ends when access is revoked
			err = forwardUntil(forward, w, out, h.revocationCheck(r))
		} else {
			err = forward(w, out)
		}
		unsent := errors.Is(err, link.ErrUnsent)
		switch {
		case err == nil || r.Context().Err() != nil:
			return err
		case unsent && !sent:
			return &statusError{http.StatusNotFound, noPathError(h.Core.Snapshot().Node(id), id, err)}
		case !r.isNodeAction():
			return err
		case time.Now().After(until): // without an error code, so that it is not retried
			return &statusError{http.StatusBadGateway, fmt.Errorf("request to node %s: it may or may not have been applied, so check before retrying: %v", id, err)}
		}
		sent = true
		h.httpMetrics.retries.Add(1)
		timeutil.Sleep(r.Context(), pollBackoff.Max)
	}
}

// noPathError names a node that cannot be reached once, and by name if the node is known. Nomad's
// clients recognize its first words.
func noPathError(node *cluster.Node, id cluster.ID, err error) error {
	name := id.String()
	if node != nil {
		name = node.Name
	}
	return cluster.Errorf(cluster.CodeUnavailable, "No path to node %s: %v; see `cluster node status %s`", name, rootCause(err), id.Short())
}

// rootCause returns the innermost error, without what each layer has added. Of several, it takes the first.
func rootCause(err error) error {
	if several, ok := err.(interface{ Unwrap() []error }); ok && len(several.Unwrap()) > 0 {
		return rootCause(several.Unwrap()[0])
	}
	if inner := errors.Unwrap(err); inner != nil {
		return rootCause(inner)
	}
	return err
}
