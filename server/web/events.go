// This file implements the event stream route.

package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/events"
)

const (
	// heartbeatInterval is how long an event stream may be idle before it sends {}.
	heartbeatInterval = 10 * time.Second
	// aclRecheckInterval is how often an idle subscriber's permissions are checked again.
	aclRecheckInterval = time.Second
	// defaultBacklog is how many past state changes a subscriber gets if it gives no starting
	// point.
	defaultBacklog = 100
	// catchUpTimeout is how long a server assumes that it is lagging when a subscriber resumes at
	// an index that it has not reached.
	catchUpTimeout = 10 * time.Second
	// eventFlushBytes is the buffer size above which events are flushed.
	eventFlushBytes = 256 << 10
)

func (h *apiHandler) eventEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{api.EventsStream: {raw: h.streamEvents}}
}

// eventSubscriber is one client of the event stream.
type eventSubscriber struct {
	h            *apiHandler
	r            *request
	w            *responseWriter
	filters      []events.Filter
	includeGC    bool // also send garbage collection events
	brief        bool // send only the index and time of changes
	reportIndex  bool // heartbeats carry the index sent so far; see [StreamEventsWithFailover]
	fromIndex    uint64
	authorizer   *acl.Authorizer
	aclIndex     uint64 // index of the ACL state that authorizer reflects
	aclCheckedAt time.Time
	buf          []byte // pending output
}

// streamEvents streams events until the subscriber disconnects or loses access. It reads this
// server's copy of the state. All servers have the same events at the same indexes, so a subscriber
// can resume on another server at the index after the last one it received.
func (h *apiHandler) streamEvents(r *request, rw http.ResponseWriter) error {
	if denial := h.Core.Leadership().Refusal; denial != "" {
		return cluster.Errorf(cluster.CodeUnavailable, "%s", denial)
	}
	e := &eventSubscriber{h: h, r: r, w: rw.(*responseWriter), fromIndex: r.index, authorizer: r.authorizer}
	var err error
	if e.filters, err = events.ParseFilters(r.query["topic"]); err != nil {
		return err
	}
	if e.includeGC, err = r.boolParam("forgotten"); err != nil {
		return err
	}
	if e.brief, err = r.boolParam("brief"); err != nil {
		return err
	}
	if e.reportIndex, err = r.boolParam("seen"); err != nil {
		return err
	}
	follow := true
	if r.query.Get("follow") != "" {
		if follow, err = r.boolParam("follow"); err != nil {
			return err
		}
	}
	last := 0
	if text := r.query.Get("last"); text != "" {
		if last, err = strconv.Atoi(text); err != nil || last < 1 || follow {
			return cluster.Errorf(cluster.CodeInvalid, "Invalid last %.100q: expected a positive number, together with follow=false", text)
		}
	}
	if err := e.requireAnyTopic(); err != nil {
		return err
	}
	listener, err := e.subscribe()
	if err != nil {
		return err
	}
	defer listener.Close()
	defer h.events.AddSubscriber()()
	start := time.Now()
	defer func() { e.w.waited = time.Since(start) }()
	e.w.Header().Set("Content-Type", "application/json")
	e.w.Header().Set("Cache-Control", "no-cache")
	e.w.Header().Set("X-Accel-Buffering", "no") // tells proxies to forward each event immediately
	e.w.Header().Set(api.HeaderIndex, formatIndex(h.Core.Snapshot().Index()))
	e.w.WriteHeader(http.StatusOK)
	e.w.Flush()
	if last > 0 {
		e.send(e.lastVisible(listener, last))
		return nil
	}
	if !follow {
		for batches := listener.Ready(); len(batches) > 0; batches = listener.Ready() {
			if !e.send(batches) {
				break
			}
		}
		return nil
	}
	e.follow(r.Context(), listener)
	return nil
}

// subscribe subscribes at the requested starting point.
func (s *eventSubscriber) subscribe() (*state.Subscription, error) {
	store := s.h.Core.Store()
	if text := s.r.query.Get("since"); text != "" {
		ago, err := time.ParseDuration(text)
		if err != nil || ago < 0 {
			return nil, cluster.Errorf(cluster.CodeInvalid, "Invalid since %.100q: expected a duration such as 1h", text)
		}
		return store.SubscribeSince(s.h.Core.Time().Add(-ago).UnixNano(), 1<<30), nil
	}
	if s.fromIndex > 0 {
		return store.Subscribe(s.fromIndex), nil
	}
	if s.r.query.Get("last") != "" {
		return store.SubscribeSince(0, 1<<30), nil
	}
	return store.SubscribeSince(0, defaultBacklog), nil
}

// lastVisible returns the newest n past batches that have events for the subscriber, oldest first.
// It does not look at older ones.
func (s *eventSubscriber) lastVisible(listener *state.Subscription, n int) (visible []*state.EventBatch) {
	var past []*state.EventBatch
	for batches := listener.Ready(); len(batches) > 0; batches = listener.Ready() {
		past = append(past, batches...)
	}
	sn := s.h.Core.Snapshot()
	for i := len(past) - 1; i >= 0 && len(visible) < n; i-- {
		if slices.ContainsFunc(s.h.events.Events(past[i], sn), s.isVisible) {
			visible = append(visible, past[i])
		}
	}
	slices.Reverse(visible)
	return visible
}

// follow streams new events and heartbeats.
func (s *eventSubscriber) follow(ctx context.Context, listener *state.Subscription) {
	start, lastSent := time.Now(), time.Now()
	for {
		wait, cancel := context.WithDeadline(ctx, time.Now().Truncate(aclRecheckInterval).Add(aclRecheckInterval)) // aligned, so that the process wakes once for all subscribers
		batches, err := listener.Next(wait)
		cancel()
		if ctx.Err() != nil || err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return
		}
		if denial := s.h.Core.Leadership().Refusal; denial != "" {
			return // the subscriber resumes on another server
		}
		if now := s.h.Core.Snapshot().Index(); s.fromIndex > now+1 && time.Since(start) > catchUpTimeout && s.h.knowsLeader() {
			batches = append([]*state.EventBatch{{Index: now, Missed: fmt.Sprintf("the state is at index %d, below the requested index %d: it was restored from an older copy", now, s.fromIndex)}}, batches...)
			s.fromIndex = 0
		}
		if !s.send(batches) {
			return
		}
		if len(batches) > 0 {
			lastSent = time.Now()
		} else if time.Since(lastSent) >= heartbeatInterval {
			lastSent = time.Now()
			heartbeat := "{}\n"
			if index := listener.Index(); s.reportIndex && index >= s.fromIndex {
				heartbeat = fmt.Sprintf("{\"Seen\":%d}\n", index)
			}
			if !s.flush(heartbeat) {
				return
			}
		}
	}
}

// send writes the events that the subscriber selected and may read. It reports whether the stream
// should continue.
func (s *eventSubscriber) send(batches []*state.EventBatch) bool {
	sn := s.h.Core.Snapshot()
	if err := s.refreshAuthorizer(sn); err != nil {
		s.flush("stream closed: " + err.Error() + "\n")
		return false
	}
	for _, batch := range batches {
		if batch.Index < s.fromIndex && batch.Missed == "" {
			continue // already received from another server
		}
		if err := s.appendBatch(batch, sn); err != nil {
			s.h.Logger.Error("cannot encode an event: this is a bug", "index", batch.Index, "err", err)
		}
		if len(s.buf) > eventFlushBytes && !s.flush("") {
			return false
		}
	}
	return len(s.buf) == 0 || s.flush("")
}

// appendBatch buffers one line for the batch, unless none of its events is visible.
func (s *eventSubscriber) appendBatch(batch *state.EventBatch, sn *state.Snapshot) error {
	begin, some := len(s.buf), false
	for _, one := range s.h.events.Events(batch, sn) {
		if !s.isVisible(one) {
			continue
		}
		var line []byte
		if !s.brief {
			var err error
			if line, err = one.Encode(); err != nil {
				s.buf = s.buf[:begin]
				return err
			}
		}
		if some {
			s.buf = append(s.buf, ',')
		} else {
			s.buf = append(s.buf, `{"Index":`...)
			s.buf = strconv.AppendUint(s.buf, batch.Index, 10)
			if batch.At > 0 {
				s.buf = append(s.buf, `,"Time":"`...)
				s.buf = time.Unix(0, batch.At).UTC().AppendFormat(s.buf, time.RFC3339Nano)
				s.buf = append(s.buf, '"')
			}
			s.buf = append(s.buf, `,"Events":[`...)
		}
		s.buf, some = append(s.buf, line...), true
		if s.brief {
			break
		}
	}
	if some {
		s.buf = append(s.buf, "]}\n"...)
	}
	return nil
}

func (s *eventSubscriber) isVisible(one *events.Event) bool {
	return (s.includeGC || !one.Collected) && (one.Global || s.r.inNamespace(one.Resource.Namespace) || one.Topic == api.TopicNamespace) &&
		one.Matches(s.filters) && s.authorizer.May(one.Capability, one.Resource)
}

// flush sends the buffer followed by more, and reports whether that succeeded.
func (s *eventSubscriber) flush(more string) bool {
	s.buf = append(s.buf, more...)
	_, err := s.w.Write(s.buf)
	if s.buf = s.buf[:0]; cap(s.buf) > 4*eventFlushBytes {
		s.buf = nil
	}
	if err != nil {
		return false
	}
	return s.w.control.Flush() == nil
}

// refreshAuthorizer authenticates the subscriber again if its permissions may have changed, so that
// a deleted token stops working.
func (s *eventSubscriber) refreshAuthorizer(sn *state.Snapshot) error {
	if !s.r.caller.Node.IsZero() {
		return nil
	}
	aclIndex := sn.KeyIndex(acl.Changed())
	if now := time.Now(); aclIndex == s.aclIndex && now.Sub(s.aclCheckedAt) < aclRecheckInterval {
		return nil
	} else {
		s.aclIndex, s.aclCheckedAt = aclIndex, now
	}
	p, err := s.h.authenticate(sn, s.r.caller)
	if err != nil {
		return err
	}
	s.authorizer = p.authorizer
	return nil
}

// topicCapabilities lists the capability that each topic requires. Other topics require
// api.ReadJob.
var topicCapabilities = map[string]api.Capability{
	api.TopicNode: api.ReadNode, api.TopicNodePool: api.ReadNodePool, api.TopicNamespace: api.ReadNamespace, api.TopicVolume: api.ReadVolume, api.TopicVariable: api.ListVariables, api.TopicCertificate: api.ReadNode,
	api.TopicACLToken: api.ManageAccess, api.TopicACLPolicy: api.ManageAccess, api.TopicACLRole: api.ManageAccess, api.TopicACLMethod: api.ManageAccess, api.TopicBindingRule: api.ManageAccess,
}

// requireAnyTopic denies a subscriber that may read none of the requested topics, because it would
// wait forever.
func (s *eventSubscriber) requireAnyTopic() error {
	requested := s.filters
	if len(requested) == 0 || slices.ContainsFunc(requested, func(i events.Filter) bool { return i.Topic == "*" }) {
		requested = nil
		for _, topic := range api.Topics {
			if topic != api.TopicNamespace { // any capability makes some namespace visible
				requested = append(requested, events.Filter{Topic: topic})
			}
		}
	}
	for _, i := range requested {
		if s.authorizer.Some(topicCapability(i.Topic), s.r.namespace) {
			return nil
		}
	}
	p, err := s.h.authenticate(s.h.Core.Snapshot(), s.r.caller)
	if err != nil {
		return err
	}
	return permissionDenied(p, topicCapability(requested[0].Topic), acl.Resource{Namespace: s.r.namespace})
}

func topicCapability(topic string) api.Capability {
	if needs, ok := topicCapabilities[topic]; ok {
		return needs
	}
	return api.ReadJob
}

// StreamEventsWithFailover streams events to a client with failover: if a server is lost, the next
// one resumes after the last event that the client received. forward sends a request to any server.
func StreamEventsWithFailover(w http.ResponseWriter, hr *http.Request, forward ForwardFunc) error {
	return events.StreamWithFailover(w, hr, forward)
}
