// This file serves the leader's requests about shares.

package shares

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// removalTimeout limits one attempt to remove a directory. It is below the leader's timeout.
const removalTimeout = 100 * time.Second

// maxOperations limits the leader's operations that run at once, or are stuck.
const maxOperations = 32

// Register adds the route api.NodeShare to mux. The caller is responsible for authorization.
func (m *Manager) Register(mux *http.ServeMux) {
	mux.HandleFunc(api.NodeShare.Method+" "+api.NodeShare.Path, func(w http.ResponseWriter, r *http.Request) {
		var op api.ShareOperation
		if json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&op) != nil { // the error may quote a password
			web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request: it is malformed or too large"))
			return
		}
		identity, err := m.Operate(r.Context(), op)
		if err != nil {
			web.WriteError(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(identity) // the leader tries again
	})
}

// Operate performs one of the leader's operations.
func (m *Manager) Operate(ctx context.Context, op api.ShareOperation) (identity cluster.ShareIdentity, _ error) {
	switch {
	case op.Action != api.ShareTest && op.Action != api.ShareMark && op.Volume == nil:
	case op.Action == api.ShareProbe:
		return identity, m.probe(ctx, op)
	case op.Action == api.ShareWatch || op.Action == api.ShareCheck:
		m.mu.Lock()
		defer m.mu.Unlock()
		c := m.trackLocked(op.Volume)
		c.checkWanted = c.checkWanted || op.Action == api.ShareCheck
		c.signal()
		return identity, nil
	case op.Share == nil || op.Share.Validate() != nil || strings.Contains(op.Directory+op.Marker, "/") || strings.Trim(op.Directory, ".") == "" && op.Directory != "":
	case op.Action == api.ShareMark:
		return m.inShare(ctx, op, actionMark, responseTimeout)
	case op.Action == api.ShareTest:
		return m.inShare(ctx, op, actionTest, responseTimeout)
	case op.Action == api.ShareCreate:
		identity, err := m.inShare(ctx, op, actionCreate, responseTimeout)
		if err == nil {
			m.track(op.Volume) // a backup or restore can follow at once
		}
		return identity, err
	case op.Action == api.ShareDelete && op.Directory != "":
		return identity, m.removeDirectory(ctx, op)
	}
	return identity, cluster.Errorf(cluster.CodeInvalid, "this node does not support that operation on a share: upgrade it")
}

// probe checks a volume as a task would, and leaves a failure registered.
func (m *Manager) probe(ctx context.Context, op api.ShareOperation) error {
	c := m.track(op.Volume)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l, err := c.addLease(ctx, cancel)
	if err != nil {
		return err
	}
	defer c.removeLease(l)
	m.mu.Lock()
	c.credentials = &op.Credentials // the servers give them only to a node that uses the volume
	m.mu.Unlock()
	return c.check(ctx)
}

// inShare runs a helper on a mount of its own.
func (m *Manager) inShare(ctx context.Context, op api.ShareOperation, what action, timeout time.Duration) (cluster.ShareIdentity, error) {
	r := request{Action: what, Share: op.Share, Credentials: &op.Credentials, Directory: op.Directory, Marker: op.Marker,
		MountPoint: filepath.Join(m.mountDir, "temporary-"+rand.Text()), Temporary: true}
	if v := op.Volume; v != nil {
		r.VolumeID, r.Parameters = v.ID, v.Parameters
	}
	out := helperSlot{m.perform, m.operations}.run(ctx, timeout, r)
	if out.Failure == "" {
		return out.Identity, nil
	}
	if out.Code == cluster.CodeUnavailable { // a helper that was killed can have left its mount point
		m.newSlot().run(context.WithoutCancel(ctx), time.Second, request{Action: actionUnmount, MountPoint: r.MountPoint, Force: true})
	}
	return out.Identity, fmt.Errorf("use %s: %w", op.Share, out.err())
}

// checkMoveEnded returns an error while the node may still need both copies of a volume.
func (m *Manager) checkMoveEnded(v *cluster.Volume) error {
	m.mu.Lock()
	c := m.controllers[v.ID]
	copying := c != nil && c.mover != nil
	m.mu.Unlock()
	if copying {
		return cluster.Errorf(cluster.CodeUnavailable, "the node is still stopping its copy")
	}
	if v.Share == nil { // until the local data is in place, that in the share may be needed
		return m.local.Readable(v.ID)
	}
	return nil
}

// removeDirectory removes a volume's directory, or the copy that a move has left.
func (m *Manager) removeDirectory(ctx context.Context, op api.ShareOperation) error {
	// The leader learns of a move's end first, and would report an error as a problem.
	const poll = 50 * time.Millisecond
	for deadline := time.Now().Add(responseTimeout); ; timeutil.Sleep(ctx, poll) {
		err := m.checkMoveEnded(op.Volume)
		if err == nil {
			break
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
	}
	probe, what := op, actionCheck
	if !op.MustExist { // without a directory, this only mounts the share
		probe.Directory, what = "", actionCreate
	}
	if _, err := m.inShare(ctx, probe, what, responseTimeout); err != nil {
		return cluster.Errorf(cluster.CodeRejected, "%v", err)
	}
	_, err := m.inShare(ctx, op, actionRemove, removalTimeout)
	return err
}
