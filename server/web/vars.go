// This file implements the routes for variables and their locks.

package web

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

// variableStore holds the keys and the lock for the variable routes.
type variableStore struct {
	keys vars.Keys
	mu   sync.RWMutex // read-locked during a write, so that its namespace cannot be deleted
}

// lockRenewer tracks the TTLs of variable locks. A backend may implement it.
type lockRenewer interface {
	// RenewLock restarts the lock's TTL. It returns false if the lock is already being revoked.
	RenewLock(id string) bool
}

func (h *apiHandler) variableEndpoints() map[api.Route]endpoint {
	if h.variables.keys.Safe == nil {
		return nil
	}
	return map[api.Route]endpoint{
		api.VariablesList:  {read: listVariables, run: aboutNamespace},
		api.VariableRead:   {read: h.readVariable, run: aboutVariable},
		api.VariableWrite:  {write: h.writeVariable, audit: "write variable", run: aboutVariable},
		api.VariableDelete: {write: h.deleteVariable, audit: "delete variable", run: aboutVariable},
		api.RootKeysList:   {read: listRootKeys},
		api.RootKeyRotate:  {write: h.rotateRootKey, audit: "rotate key of variables"},
		api.RootKeyDelete:  {write: h.deleteRootKey, audit: "delete key of variables"},
	}
}

// variablePath returns the requested path without leading and trailing slashes.
func (r *request) variablePath() string { return strings.Trim(r.arg, "/") }

// variableNamespace returns the namespace in the query, or else the one in the body.
func (r *request) variableNamespace() string {
	var body struct{ Namespace string }
	if r.query.Get("namespace") == "" && json.Unmarshal(r.body, &body) == nil && body.Namespace != "" { // the handler reports decoding errors
		return body.Namespace
	}
	return r.namespace
}

func listVariables(r *request, sn *state.Snapshot) (readResult, error) {
	views := lister[cluster.Variable, *cluster.Variable]{
		cursor: func(v *cluster.Variable) cursor { return cursor{namespace: v.Namespace, id: v.Path} },
		view:   func(v *cluster.Variable) *cluster.Variable { return v },
	}
	prefix := strings.TrimPrefix(r.list.prefix, "/")
	return readResult{[]state.Key{vars.PrefixKey(r.namespace, prefix)}, func(api.Meta) (any, error) {
		found, err := collectMatching(vars.List(sn, nil, r.namespace, prefix), func(v *cluster.Variable) bool {
			return r.authorizer.Variable(acl.ListVariable, v.Namespace, v.Path)
		})
		if err != nil {
			return nil, err
		}
		return views.list(r, slices.Values(found))
	}}, nil
}

func (h *apiHandler) readVariable(r *request, sn *state.Snapshot) (readResult, error) {
	key := vars.PathKey(r.namespace, r.variablePath())
	return readResult{[]state.Key{key}, func(api.Meta) (any, error) {
		v, err := vars.Get(sn, h.variables.keys.Open, r.namespace, r.variablePath())
		if err == nil && v == nil {
			err = cluster.Errorf(cluster.CodeNotFound, "variable not found")
		}
		return v, err
	}}, nil
}

// variableChange is a requested change to a variable.
type variableChange struct {
	casIndex *uint64 // the required modify index; 0 means that it must not exist, nil means any
	lock     string  // the caller's lock ID, or ""
	// next returns the new record, or nil to delete it, and the new items, or nil to keep them.
	// before is nil if the variable does not exist.
	next func(before *vars.Record) (*vars.Record, map[string]string)
}

// variableResult is the result of a variableChange.
type variableResult struct {
	record   *vars.Record // as stored; nil if deleted
	index    uint64       // of the change; 0 if nothing changed
	replayed bool         // an earlier attempt applied it, and the record may have changed since
}

// changeVariable applies the change once per request ID. The error may be an *api.VariableConflict.
func (h *apiHandler) changeVariable(r *request, c variableChange) (change variableResult, err error) {
	path := r.variablePath()
	if err := cluster.CheckVariablePath(path); err != nil {
		return change, err
	}
	r.auditObject(r.namespace, path)
	h.variables.mu.RLock()
	defer h.variables.mu.RUnlock()
	if err := h.checkNamespace(r); err != nil { // it may have been deleted since the first check
		return change, err
	}
	var conflict error
	done, err := h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		before, err := vars.Find(sn, r.namespace, path)
		if err != nil {
			return writeResult{}, err
		}
		if result, again := h.cachedResult(r); again {
			change = variableResult{record: before, replayed: true}
			return writeResult{index: result.Index}, nil
		}
		if conflict = nil; before.Conflicts(c.casIndex, c.lock) {
			conflict = h.variableConflict(r, sn, before)
			return writeResult{}, nil
		}
		next, items := c.next(before)
		if next == nil && before == nil {
			return writeResult{}, nil
		}
		change.record = next
		swaps, err := h.variableSwaps(sn, before, next, items)
		if err != nil {
			return writeResult{}, err
		}
		wanted, err := h.routesOfVariable(r, sn, items)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applyWithRoutes(r, &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID(), Swaps: swaps}, wanted)
		return writeResult{index: result.Index}, err
	})
	change.index = done.index
	return change, cmp.Or(err, conflict)
}

// variableSwaps returns the swaps that replace before with next.
func (h *apiHandler) variableSwaps(sn *state.Snapshot, before, next *vars.Record, items map[string]string) (swaps []state.MetaSwap, err error) {
	if next == nil {
		return []state.MetaSwap{vars.Drop(sn, before.Namespace, before.Path)}, nil
	}
	if items != nil {
		if swaps, err = h.variables.keys.Seal(sn, next, items, time.Now().UnixNano()); err != nil {
			return nil, err
		}
	}
	swap, err := vars.Put(sn, next)
	return append(swaps, swap), err
}

// variableConflict returns a conflict error with the variable's current value. before is nil if it
// does not exist.
func (h *apiHandler) variableConflict(r *request, sn *state.Snapshot, before *vars.Record) error {
	conflict := &api.VariableConflict{Variable: cluster.Variable{Namespace: r.namespace, Path: r.variablePath()}}
	if before != nil {
		now, err := before.Variable(sn, h.decrypterFor(r))
		if err != nil {
			return err
		}
		conflict.Variable = *now
	}
	return &statusError{http.StatusConflict, cluster.Errorf(cluster.CodeConflict, "%w", conflict)}
}

// decrypterFor returns the function that decrypts items if the caller may read the requested
// variable, or else nil.
func (h *apiHandler) decrypterFor(r *request) vars.Open {
	if !r.authorizer.Variable(acl.ReadVariable, r.namespace, r.variablePath()) {
		return nil
	}
	return h.variables.keys.Open
}

// writeVariable stores a variable, or acquires, renews or releases its lock.
func (h *apiHandler) writeVariable(r *request) (writeResult, error) {
	v := new(cluster.Variable)
	if err := r.decode("variable", v); err != nil {
		return writeResult{}, err
	}
	v.Path = r.variablePath()
	check, err := r.casIndex()
	if err != nil {
		return writeResult{}, err
	}
	locking := lists.Filter([]string{"lock-acquire", "lock-renew", "lock-release"}, r.query.Has)
	if len(locking) > 1 || len(locking) == 1 && check != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write variable: lock-acquire, lock-renew, lock-release and cas are mutually exclusive")
	}
	if err := v.CheckItems(); err != nil {
		return writeResult{}, err
	}
	if r.run != nil {
		if err := h.runGuard(r, h.Core.Snapshot()).Record(v.Path, v.Items); err != nil {
			return writeResult{}, err
		}
	}
	if len(locking) == 0 {
		return h.putVariable(r, v, check)
	}
	if v.Lock == nil {
		v.Lock = new(cluster.VariableLock)
	}
	switch locking[0] {
	case "lock-acquire":
		return h.lockVariable(r, v)
	case "lock-renew":
		return h.renewVariable(r, v.Lock.ID)
	}
	return h.unlockVariable(r, v.Lock.ID)
}

// casIndex returns the check-and-set index, or nil if the request has none.
func (r *request) casIndex() (*uint64, error) {
	text := r.query.Get("cas")
	if text == "" {
		return nil, nil
	}
	index, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "invalid cas %.40q: expected the variable's ModifyIndex, or 0 if it must not exist", text)
	}
	return &index, nil
}

func (h *apiHandler) putVariable(r *request, v *cluster.Variable, check *uint64) (writeResult, error) {
	if len(v.Items) == 0 {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "variable missing required Items object")
	}
	lock := ""
	if v.Lock != nil {
		lock = v.Lock.ID
	}
	change, err := h.changeVariable(r, variableChange{casIndex: check, lock: lock, next: func(before *vars.Record) (*vars.Record, map[string]string) {
		return h.nextRecord(r, before, true), v.Items
	}})
	if err != nil {
		return writeResult{}, err
	}
	if change.record == nil { // a retry, and the variable has since been deleted
		change.record = h.nextRecord(r, nil, true)
	}
	response, err := change.record.Variable(nil, nil)
	if err != nil {
		return writeResult{}, err
	}
	response.Items, response.ModifyIndex, response.CreateIndex = v.Items, change.index, cmp.Or(response.CreateIndex, change.index)
	if lock != "" && response.Lock != nil {
		response.Lock.ID = lock
	}
	return writeResult{value: response, index: change.index}, nil
}

// nextRecord returns the successor of before, which is nil for a new variable. fresh means that the
// items change.
func (h *apiHandler) nextRecord(r *request, before *vars.Record, fresh bool) *vars.Record {
	now := h.Core.Time().UnixNano()
	next := &vars.Record{Namespace: r.namespace, Path: r.variablePath(), CreateTime: now, ModifyTime: now}
	if before != nil {
		*next = *before
		next.ModifyIndex = 0
		if fresh {
			next.ModifyTime = now
		}
	}
	return next
}

func (h *apiHandler) deleteVariable(r *request) (writeResult, error) {
	check, err := r.casIndex()
	if err != nil {
		return writeResult{}, err
	}
	change, err := h.changeVariable(r, variableChange{casIndex: check, next: func(*vars.Record) (*vars.Record, map[string]string) { return nil, nil }})
	return writeResult{noBody{}, change.index}, err
}

// lockVariable acquires the variable's lock, and creates the variable if needed.
func (h *apiHandler) lockVariable(r *request, v *cluster.Variable) (writeResult, error) {
	ttl, delay, err := v.Lock.Times()
	if err != nil {
		return writeResult{}, err
	}
	r.auditAction("lock variable")
	made := r.requestID()
	lock := vars.Lock{ID: newUUID(), TTL: ttl, Delay: delay, By: made}
	known, err := vars.Find(h.Core.Snapshot(), r.namespace, v.Path)
	if err != nil {
		return writeResult{}, err
	}
	held := ""
	if known != nil && known.Lock != nil && known.Lock.ID == v.Lock.ID && h.renewLock(v.Lock.ID) {
		held, lock.ID = v.Lock.ID, v.Lock.ID // the caller already holds it
	}
	change, err := h.changeVariable(r, variableChange{lock: held, next: func(before *vars.Record) (*vars.Record, map[string]string) {
		next, items := h.nextRecord(r, before, len(v.Items) > 0), v.Items
		switch {
		case before == nil && len(items) == 0:
			items = map[string]string{}
		case len(items) == 0:
			items = nil
		}
		next.Lock = &lock
		return next, items
	}})
	if err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	if change.replayed && (change.record == nil || change.record.Lock == nil || change.record.Lock.By != made) { // the caller has lost it since the first attempt
		return writeResult{}, h.variableConflict(r, sn, change.record)
	}
	return h.lockResult(r, sn, change, change.record.Lock.ID)
}

// lockResult returns the variable after a lock operation, with the given lock ID.
func (h *apiHandler) lockResult(r *request, sn *state.Snapshot, change variableResult, lock string) (writeResult, error) {
	response, err := change.record.Variable(sn, h.decrypterFor(r))
	if err != nil {
		return writeResult{}, err
	}
	response.ModifyIndex, response.CreateIndex = change.index, cmp.Or(response.CreateIndex, change.index)
	if response.Lock != nil {
		response.Lock.ID = lock
	}
	return writeResult{value: response, index: change.index}, nil
}

// renewVariable restarts the TTL of the caller's lock. Renewals are not written to the Raft log.
func (h *apiHandler) renewVariable(r *request, lock string) (writeResult, error) {
	held := func() (*state.Snapshot, *vars.Record, error) {
		sn := h.Core.Snapshot()
		v, err := vars.Find(sn, r.namespace, r.variablePath())
		if err == nil && (v == nil || lock == "" || v.Conflicts(nil, lock)) {
			err = h.variableConflict(r, sn, v)
		}
		return sn, v, err
	}
	sn, v, err := held()
	if err != nil {
		return writeResult{}, err
	}
	if !h.renewLock(lock) {
		return writeResult{}, h.variableConflict(r, sn, v)
	}
	if err := h.Core.Barrier(r.Context()); err != nil { // a new leader would not know of the renewal
		return writeResult{}, err
	}
	if sn, v, err = held(); err != nil { // it was already being revoked
		return writeResult{}, err
	}
	response, err := v.Variable(sn, nil)
	if err != nil {
		return writeResult{}, err
	}
	response.Lock.ID = lock
	return writeResult{value: response, index: v.ModifyIndex}, nil
}

// renewLock restarts the TTL of a held lock, and reports whether that succeeded.
func (h *apiHandler) renewLock(lock string) bool {
	renewer, ok := h.Core.(lockRenewer)
	return ok && renewer.RenewLock(lock)
}

func (h *apiHandler) unlockVariable(r *request, lock string) (writeResult, error) {
	r.auditAction("unlock variable")
	if lock == "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "unlock variable %q: specify the lock ID that was returned when the lock was acquired", r.variablePath())
	}
	change, err := h.changeVariable(r, variableChange{lock: lock, next: func(before *vars.Record) (*vars.Record, map[string]string) {
		next := h.nextRecord(r, before, false)
		next.Lock = nil
		return next, nil
	}})
	if err != nil {
		return writeResult{}, err
	}
	sn := h.Core.Snapshot()
	if change.record == nil { // a retry, and the variable has since been deleted
		return writeResult{}, h.variableConflict(r, sn, nil)
	}
	return h.lockResult(r, sn, change, "")
}

// planVariables returns the variables that the job's tasks read, and warnings about missing or
// denied ones.
func (h *apiHandler) planVariables(r *request, sn *state.Snapshot, job *cluster.Job) (uses []api.VariableUse, warnings cluster.Problems) {
	f := joblint.DryRunTemplates(r.Context(), &h.variables.keys, r.authorizer, sn, job)
	return f.Uses, f.Warnings()
}
