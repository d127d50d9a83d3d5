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
	case op.Action != api.ShareTest && op.Volume == nil:
	case op.Action == api.ShareWatch || op.Action == api.ShareCheck:
		m.mu.Lock()
		defer m.mu.Unlock()
		c := m.trackLocked(op.Volume)
		c.checkWanted = c.checkWanted || op.Action == api.ShareCheck
		c.signal()
		return identity, nil
	case op.Share == nil || op.Share.Validate() != nil || strings.Contains(op.Directory, "/") || strings.Trim(op.Directory, ".") == "" && op.Directory != "":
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

// inShare runs a helper on a mount of its own.
func (m *Manager) inShare(ctx context.Context, op api.ShareOperation, what action, timeout time.Duration) (cluster.ShareIdentity, error) {
	r := request{Action: what, Share: op.Share, Credentials: &op.Credentials, Directory: op.Directory,
		MountPoint: filepath.Join(m.mountDir, "temporary-"+rand.Text()), Temporary: true}
	if v := op.Volume; v != nil {
		r.VolumeID, r.Parameters = v.ID, v.Parameters
	}
	if v := op.Volume; op.Action == api.ShareDelete && v.Share != nil && v.Sharing.Directory == op.Directory {
		r.Identity = v.Sharing.Identity
	}
	out := m.newSlot().run(ctx, timeout, r)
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
