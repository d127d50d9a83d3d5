// This file implements the audit log of users' writes.

package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// newAuditEntry returns the audit entry for a user's request, or nil if the request is not audited.
func (h *apiHandler) newAuditEntry(r *request) *cluster.AuditEntry {
	action := r.endpoint.audit
	if action == "" || !r.caller.Node.IsZero() {
		return nil
	}
	entry := &cluster.AuditEntry{Who: "unknown caller", Action: action, Object: r.arg}
	if p, err := h.authenticate(h.Core.Snapshot(), r.caller); err == nil {
		entry.Who = p.name
		if p.token != nil {
			entry.Accessor = p.token.AccessorID
		}
	}
	if !r.caller.Via.IsZero() {
		entry.Through = r.caller.Via.String()
	} else if r.caller.Visitor.Standing == Remote {
		entry.Through = r.caller.Visitor.Name
	}
	if !r.route.Global {
		entry.Namespace = r.namespace
	}
	if id := r.query.Get("node_id"); entry.Object == "" {
		entry.Object = id
	}
	if r.subject != (auditSubject{}) {
		entry.Namespace, entry.Object = r.subject.namespace, r.subject.object
	}
	return entry
}

// auditSubject is the namespace and object of an audit entry.
type auditSubject struct{ namespace, object string }

// withAudit runs a write with an audit entry. If the write fails after the entry was committed, it
// adds the error to the entry.
func (h *apiHandler) withAudit(r *request, change func(*request) (writeResult, error)) (writeResult, error) {
	r.audit = h.newAuditEntry(r)
	if r.audit == nil {
		return change(r)
	}
	r.Request = r.WithContext(acl.WithAuditEntry(r.Context(), r.audit))
	done, err := change(r)
	if err != nil && r.audit.Number > 0 && h.Core.Leadership().Trouble == nil { // the entry is in a writable Raft log
		r.audit.Result = firstLine(err.Error())
		if amended, amendErr := acl.AuditCommand(*r.audit); amendErr == nil {
			if _, amendErr := h.Core.Apply(acl.WithAuditEntry(r.Context(), nil), amended); amendErr != nil {
				h.Logger.Warn("cannot correct the audit log; it shows a rejected change as successful", "method", r.Method, "path", r.URL.Path, "err", amendErr)
			}
		}
	}
	return done, err
}

// maxAuditResult limits the error text in an audit entry, in bytes.
const maxAuditResult = 200

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line[:min(len(line), maxAuditResult)]
}

// auditObject sets the audit entry's object, for requests that name it in the body.
func (r *request) auditObject(namespace, object string) {
	if r.audit != nil {
		r.audit.Namespace, r.audit.Object = namespace, object
	}
}

// auditAction overrides the route's action in the audit entry.
func (r *request) auditAction(action string) {
	if r.audit != nil {
		r.audit.Action = action
	}
}

// auditNamedObject sets the audit entry's object to an ID and, if not empty, a name.
func (r *request) auditNamedObject(name, id string) {
	if name != "" {
		id = name + " (" + id + ")"
	}
	r.auditObject("", id)
}

// auditTimeout limits writing the audit entry of a node request.
const auditTimeout = 2 * time.Second

// auditNodeRequest audits a user's request to a node's agent. It writes the entry concurrently, so
// that the request also works without a leader. The returned function waits for that write, and
// adds the failure, if any, from its argument or from the node's response.
func (h *apiHandler) auditNodeRequest(w *responseWriter, r *request) (finish func(error)) {
	entry := h.newAuditEntry(r)
	if entry == nil || !r.targetNode().IsZero() { // the forwarding server has audited it
		return func(error) {}
	}
	if r.route == api.AllocPortForward && h.forwards.covers(entry, time.Now()) {
		return func(error) {}
	}
	send := func(missing string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), auditTimeout)
		defer cancel()
		err := h.sendAuditEntry(ctx, entry)
		if err != nil || entry.Result != "" { // it must not stand for later connections
			h.forwards.forget(entry)
		}
		if err != nil {
			h.Logger.Warn("cannot write to the audit log; it is missing "+missing, "method", r.Method, "path", r.URL.Path, "err", err)
		}
	}
	var first sync.WaitGroup
	first.Go(func() { send("a request to a node") })
	return func(err error) {
		first.Wait()
		switch {
		case w.status >= http.StatusBadRequest:
			entry.Result = cmp.Or(firstLine(string(w.errorBody)), http.StatusText(w.status))
		case err != nil && r.Context().Err() == nil: // a disconnect does not undo the action
			entry.Result = firstLine(err.Error())
		}
		if entry.Result != "" && entry.Number > 0 {
			send("the failure of a request to a node")
		}
	}
}

// sendAuditEntry has the leader commit a standalone audit entry, and fills in the entry's number
// and time.
func (h *apiHandler) sendAuditEntry(ctx context.Context, entry *cluster.AuditEntry) error {
	text, err := json.Marshal(entry)
	if err != nil {
		return err
	}
	own := asServer(context.WithValue(ctx, http.LocalAddrContextKey, nil), h.ID)
	nodeRequest, err := http.NewRequestWithContext(own, api.AuditWrite.Method, api.AuditWrite.Path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	got := newRecorder()
	h.ServeHTTP(got, nodeRequest)
	if got.status >= http.StatusBadRequest {
		return fmt.Errorf("%s", got.body.String())
	}
	return json.Unmarshal(got.body.Bytes(), entry)
}

// writeAuditEntry stores and returns an audit entry from another server. An entry that has a number
// replaces the stored one.
func (h *apiHandler) writeAuditEntry(r *request) (writeResult, error) {
	entry := new(cluster.AuditEntry)
	if err := r.decode("note", entry); err != nil {
		return writeResult{}, err
	}
	var command state.Command = &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID()}
	if entry.Number > 0 {
		amended, err := acl.AuditCommand(*entry)
		if err != nil {
			return writeResult{}, err
		}
		command = amended
	}
	result, err := h.Core.Apply(acl.WithAuditEntry(r.Context(), entry), command)
	return writeResult{entry, result.Index}, err
}

func (h *apiHandler) auditEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{api.AccessLog: {read: listAuditEntries}, api.AuditWrite: {write: h.writeAuditEntry}}
}

func listAuditEntries(r *request, sn *state.Snapshot) (readResult, error) {
	notes := lister[cluster.AuditEntry, *cluster.AuditEntry]{
		cursor: func(n *cluster.AuditEntry) cursor { return cursor{index: n.Number} },
		view:   func(n *cluster.AuditEntry) *cluster.AuditEntry { return n },
		sorted: true,
	}
	return readResult{[]state.Key{acl.Changed()}, func(api.Meta) (any, error) {
		since := slices.Collect(acl.AuditEntries(sn))
		if r.index > 0 { // a blocking query returns only new entries
			since = slices.DeleteFunc(since, func(n *cluster.AuditEntry) bool { return n.Index <= r.index })
		}
		return notes.list(r, slices.Values(since))
	}}, nil
}
