// This file implements reads and blocking queries.

package web

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// readResult is the result of a read handler: the keys to watch, and a function that builds the
// response value from the query metadata. The value is lazy, because a blocking query needs it only
// after a key changes.
type readResult struct {
	keys  []state.Key
	value func(api.Meta) (any, error)
}

// page is one page of a list.
type page struct {
	items any
	next  string // token of the next page, "" after the last
}

// staticResult returns a result with an already computed value.
func staticResult(value any, keys ...state.Key) readResult {
	return readResult{keys, func(api.Meta) (any, error) { return value, nil }}
}

// notFoundResult returns the result for a missing object. A blocking query can wait for it to
// appear.
func notFoundResult(what string, keys ...state.Key) readResult {
	return readResult{keys, func(api.Meta) (any, error) { return nil, cluster.Errorf(cluster.CodeNotFound, "%s not found", what) }}
}

// serveRead serves a read from the state. A blocking query first waits for a change.
func (h *apiHandler) serveRead(w *responseWriter, r *request, e endpoint) error {
	resumes := h.resumesAssignments(r)
	if !r.stale && !resumes {
		if err := h.Core.Barrier(r.Context()); err != nil {
			return err
		}
	}
	if r.stale {
		if err := h.authorizeStale(r); err != nil {
			return err
		}
	}
	snapshot := h.Core.Snapshot()
	if err := h.authorize(r, snapshot); err != nil {
		return err
	}
	found, err := e.read(r, snapshot)
	if err != nil {
		return err
	}
	if resumes || r.index > 0 && r.changeIndex(snapshot, found.keys) <= r.index {
		if snapshot, err = h.waitForChange(w, r, found.keys); err != nil {
			return err
		}
		if resumes {
			h.assignmentPacer.Wait(r.Context())
			snapshot = h.Core.Snapshot()
		}
		if err := h.authorize(r, snapshot); err != nil {
			return err
		}
		if found, err = e.read(r, snapshot); err != nil {
			return err
		}
	}
	leader := h.Core.Leadership()
	meta := api.Meta{Index: r.changeIndex(snapshot, found.keys), LastContact: leader.LastContact, KnownLeader: !leader.ID.IsZero()}
	value, err := found.value(meta)
	if err != nil {
		meta.Write(w.Header())
		return err
	}
	if p, ok := value.(page); ok {
		value, meta.NextToken = p.items, p.next
	}
	meta.Write(w.Header())
	switch body := value.(type) {
	case fileBody:
		w.writeFile(body)
	case packedBody:
		w.writePacked(body)
	default:
		return w.writeJSON(r, value)
	}
	return nil
}

// maxKeyIndex returns the index of the latest change to the keys. It is at least 1, because clients
// treat 0 as non-blocking.
func maxKeyIndex(snapshot *state.Snapshot, keys []state.Key) uint64 {
	index := uint64(1)
	for _, key := range keys {
		index = max(index, snapshot.KeyIndex(key))
	}
	return index
}

// changeIndex returns the index of the latest change that affects the response.
func (r *request) changeIndex(snapshot *state.Snapshot, keys []state.Key) uint64 {
	if r.changedAt != nil {
		return r.changedAt(snapshot)
	}
	return maxKeyIndex(snapshot, keys)
}

// waitForChange blocks until a key changes after the request's index, or its wait time passes. The
// wait time has jitter, so that callers that started together do not return together.
func (h *apiHandler) waitForChange(w *responseWriter, r *request, keys []state.Key) (*state.Snapshot, error) {
	wait := r.wait + rand.N(r.wait/16+1)
	ctx, cancel := context.WithTimeout(r.Context(), wait)
	defer cancel()
	leader := h.Core.Leadership()
	lost := func() bool { return !r.stale && (!leader.Self || leader.Term != nil && leader.Term.Err() != nil) }
	if leader.Term != nil && !r.stale { // later commits arrive here late, or never if the disk is full
		defer context.AfterFunc(leader.Term, cancel)()
	}
	if lost() {
		cancel()
	}
	h.httpMetrics.blockedReads.Add(1)
	defer h.httpMetrics.blockedReads.Add(-1)
	defer func(start time.Time) { w.waited += time.Since(start) }(time.Now())
	snapshot, err := h.Core.Store().Wait(ctx, r.index, keys...)
	for err == nil && r.changeIndex(snapshot, keys) <= r.index { // the change does not affect the response
		snapshot, err = h.Core.Store().Wait(ctx, maxKeyIndex(snapshot, keys), keys...)
	}
	if err != nil && lost() {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "wait for a change: this server is no longer the leader")
	}
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "wait for a change: %w", err)
	}
	return snapshot, nil
}
