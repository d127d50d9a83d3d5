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
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// How servers send on a request, in headerForwarded.
const (
	forwardFinal = "1" // to whom it was meant for: it goes no further
	forwardRelay = "2" // by a server that knows no leader: it goes to the leader, and no further
)

const (
	// leaderTimeout is how long a request waits for a leader: elections take less.
	leaderTimeout = 5 * time.Second
	// maxRetryDuration is for how long a request that does not wait for a change is sent again at all, if each time takes long.
	maxRetryDuration = 6 * leaderTimeout
	// minPollInterval and maxPollInterval are between two looks whether there is one; each is twice the one before.
	minPollInterval = 2 * time.Millisecond
	maxPollInterval = 50 * time.Millisecond
	// relayThreshold is for how long a server has to be without a leader to ask others whether they know one: elections take less.
	relayThreshold = 1500 * time.Millisecond
	// relayInterval is between two times that the others are asked.
	relayInterval = 250 * time.Millisecond
)

// Carry takes a request to an agent and brings back the answer. With an error nothing was written yet; with
// errors.Is(err, link.ErrUnsent) nothing was sent either.
type Carry func(http.ResponseWriter, *http.Request) error

// Local carries requests to a handler in this process.
func Local(handler http.Handler) Carry {
	return func(w http.ResponseWriter, r *http.Request) error {
		handler.ServeHTTP(w, r)
		return nil
	}
}

// awaitLeader waits until there is one, or, for what was forwarded, until it is this server. It returns a Leadership without one if
// others should be asked, after so long a wait. Who asks aside waits himself.
func (h *apiHandler) awaitLeader(ctx context.Context, mode string, relayAfter time.Duration) (server.Leadership, error) {
	timeout := time.NewTimer(h.leaderTimeout)
	defer timeout.Stop()
	start := time.Now()
	for rest := minPollInterval; ; rest = min(2*rest, maxPollInterval) {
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

// serveViaLeader answers what only the leader can answer: here if this server leads, else there. What fails because leadership
// changed is tried again, with the next leader, for as long as a request waits for one; writes bear an ID that makes the
// repetition harmless. What was forwarded already goes no further and is not repeated here: the server that sent it does.
func (h *apiHandler) serveViaLeader(w *responseWriter, r *request, e endpoint) error {
	mode := r.forwardMode()
	r.Request = withRequestID(r.Request)
	receive := r.bufferBody
	if r.route == api.SnapshotRestore || r.route == api.SnapshotKey { // nobody else may send so much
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
		if now := time.Now(); now.Sub(start) > h.leaderTimeout && (r.index > 0 || now.Before(end)) { // it waited for something else than a leader
			until = now.Add(h.leaderTimeout)
		} else if now.After(until) {
			return err
		}
		h.httpMetrics.retries.Add(1)
		r.sleep(maxPollInterval)
	}
}

// relayViaPeers has a server answer that knows a leader, or leads: this one may be cut off from the leader alone. It waits no longer than
// until this one knows the leader again: who was asked may be the next to be lost. What this server asks for itself goes no such way,
// as another cannot speak for it.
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
		if err = forwardUntil(forward, w, out, h.knowsLeader); cluster.CodeOf(err) != cluster.CodeUnavailable || w.status != 0 || r.Context().Err() != nil {
			return err
		}
	}
	return h.Core.Leadership().Leaderless()
}

// knowsLeader reports whether this server leads, or knows who does.
func (h *apiHandler) knowsLeader() bool {
	now := h.Core.Leadership()
	return now.Self || !now.ID.IsZero()
}

// forwardMode is how another server sent the request, "" if none did.
func (r *request) forwardMode() string {
	if r.caller.By.IsZero() {
		return ""
	}
	if r.Header.Get(headerForwarded) == forwardRelay {
		return forwardRelay
	}
	return forwardFinal
}

// targetNode is the node whose agent is to answer, as another server has found out; zero if none has.
func (r *request) targetNode() cluster.ID {
	if r.caller.By.IsZero() {
		return cluster.ID{}
	}
	id, _ := cluster.ParseID(r.Header.Get(headerNode))
	return id
}

// isNodeAction reports whether the request has a node do what, done twice, is another thing. The node remembers its ID.
func (r *request) isNodeAction() bool {
	return r.route == api.AllocRestart || r.route == api.AllocSignal
}

// serveAsLeader answers as the leader.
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
	case api.VolumeCreate, api.VolumePut, api.VolumeRegister:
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

// forwardToLeader has the leader answer. It waits no longer when another server leads, or when this one has lost the leader: one that was
// cut off says nothing.
func (h *apiHandler) forwardToLeader(w *responseWriter, r *request, leader cluster.ID) error {
	forward, err := h.Reach(leader)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "reach the leader: %w", err)
	}
	return forwardUntil(forward, w, r.forwardedRequest(), func() bool {
		now := h.Core.Leadership()
		return now.Self || !now.ID.IsZero() && now.ID != leader || now.ID.IsZero() && now.LastContact > relayThreshold
	})
}

// abortCheckInterval is between two looks whether another server should be asked by now.
const abortCheckInterval = 100 * time.Millisecond

// forwardUntil carries the request to a server, and waits no longer than until another should be asked.
func forwardUntil(forward Carry, w http.ResponseWriter, request *http.Request, shouldAbort func() bool) error {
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

// forwardedRequest is the request as this server passes it on for its caller.
func (r *request) forwardedRequest() *http.Request {
	out := r.Clone(r.Context())
	r.caller.setForwardHeaders(out.Header)
	return out
}

// bufferBody reads the request's body, if it has one; the function it returns lets it be read from the beginning.
func (r *request) bufferBody() (rewind func(), err error) {
	if r.ContentLength == 0 || r.route.Streams() {
		return func() {}, nil
	}
	if r.ContentLength > maxReport {
		return func() {}, nil // which whoever decodes it refuses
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

// Guard refuses what an API looks at no further, be it a server's or that of an agent which passes requests on.
func Guard(r *http.Request) error {
	if len(r.URL.Path)+len(r.URL.RawQuery) > maxURL {
		return &statusError{http.StatusRequestURITooLong, cluster.Errorf(cluster.CodeTooLarge, "read request: its URL exceeds the limit of 16 KB")}
	}
	return checkLoopbackOrigin(r)
}

// Rewindable reads the request's body, if it has one, so that the request can be sent several times: each call of the function
// gives it anew.
func Rewindable(r *http.Request) (func() *http.Request, error) {
	if r.ContentLength == 0 || hasStreamingBody(r) {
		return func() *http.Request { return r }, nil // which, once it was read from, is refused elsewhere for what is missing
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

// hasStreamingBody reports whether the request's body may have any length.
func hasStreamingBody(r *http.Request) bool {
	return slices.ContainsFunc(streamingRoutes, func(route api.Route) bool {
		_, fits := route.Match(r.URL.Path)
		return fits && route.Accepts(r.Method)
	})
}

var streamingRoutes = slices.DeleteFunc(api.Routes(), func(r api.Route) bool { return !r.Streams() })

// serveViaNode passes the request to the agent of the node that it is about. A server that does not know of it may have begun a
// moment ago or be behind: it leaves the answer to the leader. Where another server sent it to this node, as the one that it is about,
// what the server here knows does not matter: that may be less than what runs here.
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
		return h.serveViaLeader(w, r, e) // which may know more
	}
	if err := cmp.Or(denial, err); err != nil {
		return err
	}
	return h.forwardToNode(w, r, id)
}

// forwardToNode has the agent of the node answer. What changes something there bears an ID that the agent remembers, so it is
// repeated like a write where the answer was lost. An agent of an older version may not remember it, and do twice what
// is repeated.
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
		if r.Method == http.MethodGet { // what follows a log ends with the right to
			err = forwardUntil(forward, w, out, h.revocationCheck(r))
		} else {
			err = forward(w, out)
		}
		unsent := errors.Is(err, link.ErrUnsent)
		switch {
		case err == nil || r.Context().Err() != nil:
			return err
		case unsent && !sent:
			return &statusError{http.StatusNotFound, cluster.Errorf(cluster.CodeUnavailable, "No path to node %s: %w", id, err)}
		case !r.isNodeAction():
			return err
		case time.Now().After(until): // the error has no code that has anybody repeat it
			return &statusError{http.StatusBadGateway, fmt.Errorf("request to node %s: it may or may not have been applied, so check before retrying: %v", id, err)}
		}
		sent = true
		h.httpMetrics.retries.Add(1)
		r.sleep(maxPollInterval)
	}
}

// sleep waits for d, or until nobody waits for the answer any more.
func (r *request) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-r.Context().Done():
	}
}
