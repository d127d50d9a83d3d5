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

// readResult is what a read found: what to wait for, and how to make the answer (given what its headers will say). The
// keys come first because a read that blocks makes no answer before they change.
type readResult struct {
	keys  []state.Key
	value func(api.Meta) (any, error)
}

// page is a piece of a list.
type page struct {
	items any
	next  string // token of the next page, "" after the last
}

// staticResult is a reading of a value that is there already.
func staticResult(value any, keys ...state.Key) readResult {
	return readResult{keys, func(api.Meta) (any, error) { return value, nil }}
}

// notFoundResult is a reading of what is not there. It can be waited for.
func notFoundResult(what string, keys ...state.Key) readResult {
	return readResult{keys, func(api.Meta) (any, error) { return nil, cluster.Errorf(cluster.CodeNotFound, "%s not found", what) }}
}

// serveRead answers a read from the state, after waiting for a change if that is what the caller wants.
func (h *apiHandler) serveRead(w *responseWriter, r *request, e endpoint) error {
	if !r.stale {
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
	if r.index > 0 && r.changeIndex(snapshot, found.keys) <= r.index {
		if snapshot, err = h.waitForChange(w, r, found.keys); err != nil {
			return err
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
	if f, ok := value.(fileBody); ok {
		w.writeFile(f)
		return nil
	}
	return w.writeJSON(r, value)
}

// maxKeyIndex is the index of the newest change of the keys, at least 1: clients take 0 for "never wait".
func maxKeyIndex(snapshot *state.Snapshot, keys []state.Key) uint64 {
	index := uint64(1)
	for _, key := range keys {
		index = max(index, snapshot.KeyIndex(key))
	}
	return index
}

// changeIndex is the index of the newest change of what the answer is about.
func (r *request) changeIndex(snapshot *state.Snapshot, keys []state.Key) uint64 {
	if r.changedAt != nil {
		return r.changedAt(snapshot)
	}
	return maxKeyIndex(snapshot, keys)
}

// waitForChange waits until one of the keys changes after the request's index or the request's time is over. Some chance is
// added to the time, so that callers who began together do not come back together.
func (h *apiHandler) waitForChange(w *responseWriter, r *request, keys []state.Key) (*state.Snapshot, error) {
	wait := r.wait + rand.N(r.wait/16+1)
	ctx, cancel := context.WithTimeout(r.Context(), wait)
	defer cancel()
	leader := h.Core.Leadership()
	lost := func() bool { return !r.stale && (!leader.Self || leader.Term != nil && leader.Term.Err() != nil) }
	if leader.Term != nil && !r.stale { // what is committed after it comes here late, or never if the disk is full
		defer context.AfterFunc(leader.Term, cancel)()
	}
	if lost() {
		cancel()
	}
	h.httpMetrics.blockedReads.Add(1)
	defer h.httpMetrics.blockedReads.Add(-1)
	defer func(start time.Time) { w.waited += time.Since(start) }(time.Now())
	snapshot, err := h.Core.Store().Wait(ctx, r.index, keys...)
	for err == nil && r.changeIndex(snapshot, keys) <= r.index { // what changed is not what the answer is about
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
