// This file aborts an upload to a volume when its sender loses a variable's lock.

package web

import (
	"io"
	"math"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/vars"
)

// lockedBody passes on no data that arrives after the lock is lost. Nodes commit only complete uploads,
// so a sender that was suspended before its last write cannot overwrite what the next holder has stored.
type lockedBody struct {
	io.ReadCloser
	checkLock func() error
}

// Read checks the lock after it has waited for the data.
func (b lockedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if lost := b.checkLock(); lost != nil {
		return 0, lost
	}
	return n, err
}

// fenceUpload makes an upload depend on the lock that its query names, if any; see [api.HeldLock].
func (h *apiHandler) fenceUpload(r *request) error {
	path := r.query.Get("lock")
	if !r.route.Streams() || path == "" || !r.targetNode().IsZero() { // the server that chose the node checks it
		return nil
	}
	index, err := strconv.ParseUint(r.query.Get("lock_index"), 10, 64)
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read query: lock needs lock_index, the modify index of the locked variable")
	}
	if err := h.requireCapability(r, api.VariableRead.Needs, acl.Resource{Namespace: r.namespace, Variable: path}); err != nil {
		return err
	}
	ctx, namespace := r.Context(), r.namespace
	checkLock := func() error {
		if _, err := h.awaitLeader(ctx, "", math.MaxInt64); err != nil { // an isolated server would not see the lock expire
			return err
		}
		sn := h.Core.Snapshot()
		record, err := vars.Find(sn, namespace, path)
		if err != nil || sn.Index() < index { // this server has not yet seen the lock
			return err
		}
		if record == nil || record.ModifyIndex != index || record.Lock == nil || record.Lock.Lost {
			return cluster.Errorf(cluster.CodeRejected, "upload files: the lock of variable %.128q has expired: run the command again", path)
		}
		return nil
	}
	r.Body = lockedBody{r.Body, checkLock}
	return checkLock()
}
