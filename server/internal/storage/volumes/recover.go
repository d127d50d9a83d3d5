// This file restores a volume from a backup that any node reads. The leader relays the data, so the
// volume's node needs no access to the destination.

package volumes

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

const (
	// recoveryWait is how long a request waits for its restore, so that refusals need no polling.
	recoveryWait = 3 * time.Second
	// recoveryStallTimeout ends a restore that makes no progress.
	recoveryStallTimeout = 15 * time.Minute
	// recoveryTTL is how long the result of a restore is kept.
	recoveryTTL = 24 * time.Hour
)

// RecoverRequest is an authorized request to restore a volume.
type RecoverRequest struct {
	api.VolumeRecoverRequest
	Volume    *cluster.Volume
	Client    ArchiveClient
	Operator  bool                    // see api.ArchiveRequest
	MaySubmit func(*cluster.Job) bool // see Repin
}

// recovery is one restore. It exists only in the leader's memory. If it is interrupted, either nothing
// has changed or the replacement waits for a restore, and the same request continues from there.
type recovery struct {
	volume *cluster.Volume
	done   chan struct{} // closed when err is final
	err    error

	mu     sync.Mutex
	status api.VolumeOperation
}

// update changes the status, and returns a copy of it.
func (r *recovery) update(change func(*api.VolumeOperation)) *api.VolumeOperation {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.status)
	return new(r.status)
}

func (r *recovery) current() *api.VolumeOperation { return r.update(func(*api.VolumeOperation) {}) }

// Recovery returns the latest restore of the volume, or of its replacement, or nil.
func (m *Manager) Recovery(namespace string, id cluster.ID) *api.VolumeOperation {
	m.recoveriesMu.Lock()
	defer m.recoveriesMu.Unlock()
	return m.recoveryLocked(namespace, id)
}

func (m *Manager) recoveryLocked(namespace string, id cluster.ID) *api.VolumeOperation {
	for _, r := range slices.Backward(m.recoveries) {
		if op := r.current(); r.volume.Namespace == namespace && (r.volume.ID == id || op.VolumeID == id) {
			return op
		}
	}
	return nil
}

// Recover starts a restore, which continues if ctx is canceled. It returns the restore's error if that
// fails within a few seconds, and otherwise its status.
func (m *Manager) Recover(ctx context.Context, req RecoverRequest) (*api.VolumeOperation, error) {
	if err := checkRecover(m.core.Snapshot(), req); err != nil {
		return nil, fmt.Errorf("restore volume %q: %w", req.Volume.Name, err)
	}
	r, err := m.startRecovery(req)
	if err != nil {
		return nil, err
	}
	select {
	case <-r.done:
		if cluster.CodeOf(r.err) == cluster.CodeUnavailable { // forwarding agents would repeat the request
			return nil, cluster.Errorf(cluster.CodeRejected, "%v", r.err)
		}
		return r.current(), r.err
	case <-time.After(recoveryWait):
	case <-ctx.Done():
	}
	return r.current(), nil
}

// checkRecover refuses what would fail only after the backup has been read.
func checkRecover(sn *state.Snapshot, req RecoverRequest) (err error) {
	switch v := req.Volume; {
	case req.Lost && req.Replace, !req.Lost && !req.NodeID.IsZero():
		err = cluster.Errorf(cluster.CodeInvalid, "Lost cannot be combined with Replace, and NodeID needs Lost")
	case req.Lost && (req.From != nil || req.Path != ""):
		err = cluster.Errorf(cluster.CodeInvalid, "Lost cannot be combined with From or Path")
	case req.Lost && replacesInPlace(sn, v, req.NodeID):
	case req.Lost:
		_, _, err = planReplacement(sn, v, req.NodeID, newID())
	case v.Lost(sn.Node(v.Holder())):
		err = cluster.Errorf(cluster.CodeRejected, "%s: add -lost to abandon its data and restore it", v.LostReason(sn.Node(v.Holder())))
	case volumestatus.Operation(v) != volumestatus.Idle:
		err = cluster.Errorf(cluster.CodeRejected, "it is %s: try again when that is done", volumestatus.Operation(v))
	}
	return err
}

func (m *Manager) startRecovery(req RecoverRequest) (*recovery, error) {
	m.recoveriesMu.Lock()
	defer m.recoveriesMu.Unlock()
	v := req.Volume
	if m.recoveryLocked(v.Namespace, v.ID).Running() {
		return nil, cluster.Errorf(cluster.CodeRejected, "a restore of volume %q is in progress: wait until it is done", v.Name)
	}
	r := &recovery{volume: v, done: make(chan struct{}),
		status: api.VolumeOperation{Restore: true, Verifying: req.Lost, Backup: req.Backup, Started: time.Now(), VolumeID: v.ID}}
	m.recoveries = append(slices.DeleteFunc(m.recoveries, func(old *recovery) bool {
		op := old.current()
		return old.volume.ID == v.ID || !op.Running() && time.Since(op.Finished) > recoveryTTL
	}), r)
	go func() { // ends with the restore, at the latest when that stalls
		defer close(r.done)
		if err := m.runRecovery(req, r); err != nil {
			r.err = err
			if prefix := fmt.Sprintf("restore volume %q: ", v.Name); !strings.HasPrefix(err.Error(), prefix) { // a node adds it too
				r.err = fmt.Errorf("%s%w", prefix, err)
			}
		}
		r.update(func(op *api.VolumeOperation) {
			if op.Finished = time.Now(); r.err != nil {
				op.Error, op.ErrorReason = r.err.Error(), cluster.ReasonOf(r.err)
			}
		})
	}()
	return r, nil
}

// runRecovery verifies the backup before it abandons a lost volume, whose node may only be partitioned.
func (m *Manager) runRecovery(req RecoverRequest, r *recovery) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	stall := time.AfterFunc(recoveryStallTimeout, func() { cancel(fmt.Errorf("no progress for %s", recoveryStallTimeout)) })
	defer stall.Stop()
	progress := func(total int64) {
		stall.Reset(recoveryStallTimeout)
		r.update(func(op *api.VolumeOperation) { op.Bytes = total })
	}
	sources, err := findBackup(ctx, m.core.Snapshot(), req)
	if err == nil && req.Path != "" {
		err = restorePath(ctx, m.core.Snapshot(), req, sources, r, progress)
		return cmp.Or(context.Cause(ctx), err)
	}
	if err == nil && req.Lost {
		found := sources[0]
		if planned, _, err := planReplacement(m.core.Snapshot(), req.Volume, req.NodeID, newID()); err == nil {
			found = sourceFor(m.core.Snapshot(), sources, planned.Holder())
		}
		err = req.Client.Verify(ctx, found.node, found.request, progress)
		if err != nil && found.previous != "" && cluster.ReasonOf(err) != cluster.ErrorIdentityRequired {
			err = fmt.Errorf("%w: to restore the previous backup instead, add its name, %s", err, found.previous)
		}
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", cmp.Or(context.Cause(ctx), err))
	}
	target := req.Volume
	if req.Lost {
		if target, err = m.replaceForRecovery(ctx, req, r); err != nil {
			return err
		}
	}
	from, err := sourceFor(m.core.Snapshot(), sources, target.Holder()).open(ctx, req.Client, progress)
	if err == nil {
		defer from.Close()
		var warning string
		warning, err = req.Client.Fill(ctx, target, &progressReader{from: from, progress: progress, done: func() {
			if sources[0].dump { // loading it shows no progress
				stall.Stop()
			}
		}}, req.Replace)
		r.update(func(op *api.VolumeOperation) { op.Warning = warning })
	}
	if err != nil && sources[0].dump {
		return fmt.Errorf("load %s: %w", req.Backup, cmp.Or(context.Cause(ctx), err))
	}
	if err != nil && req.Lost {
		return fmt.Errorf("%w; no task can open the volume until you run the restore again", cmp.Or(context.Cause(ctx), err))
	}
	return err
}

func (m *Manager) replaceForRecovery(ctx context.Context, req RecoverRequest, r *recovery) (*cluster.Volume, error) {
	lost := m.core.Snapshot().Volume(req.Volume.ID)
	if lost == nil {
		return nil, cluster.Errorf(cluster.CodeRejected, "it was deleted or replaced meanwhile")
	}
	done, err := m.Replace(ctx, lost, req.NodeID)
	if err != nil {
		return nil, err
	}
	notes := append(done.Warnings, m.Repin(ctx, done.Volume, req.MaySubmit)...)
	r.update(func(op *api.VolumeOperation) {
		op.Verifying, op.Bytes, op.VolumeID, op.JobWarning = false, 0, done.Volume.ID, strings.Join(notes, "; ")
	})
	return done.Volume, nil
}

func findBackup(ctx context.Context, sn *state.Snapshot, req RecoverRequest) ([]backupSource, error) {
	search := Search{Client: req.Client, Operator: req.Operator}
	read := api.BackupReadRequest{Backup: req.Backup, Path: req.Path, Identity: req.Identity}
	if req.From == nil {
		return sourcesIn(search.list(ctx, sn, req.Volume, backups.Locations(sn, req.Volume)), read)
	}
	search.Namespace, search.Name = req.From.Namespace, req.From.Name
	return search.find(ctx, sn, read)
}

// restorePath copies one path of a backup over the volume's content. The volume's node applies the archive
// only once it is complete, and it is complete only if the backup is intact.
func restorePath(ctx context.Context, sn *state.Snapshot, req RecoverRequest, sources []backupSource, r *recovery, progress func(int64)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	body, err := openPath(ctx, sn, req.Client, api.NodeArchiveExtract, sources)
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	defer body.Close()
	result := backupstream.NewReader(body, progress)
	from, to := io.Pipe()
	var warning string
	var upload sync.WaitGroup
	upload.Go(func() {
		defer from.Close()
		var err error
		if warning, err = req.Client.CopyIn(ctx, req.Volume, from); err != nil {
			cancel(err)
		}
	})
	if _, err = io.Copy(to, result); err == io.ErrClosedPipe { // the node has failed, or has seen the end marker
		_, err = io.Copy(io.Discard, result)
	}
	if err != nil {
		cancel(err)
	}
	to.CloseWithError(err)
	upload.Wait()
	r.update(func(op *api.VolumeOperation) { op.Warning = strings.Trim(result.Warning+"; "+warning, "; ") })
	return context.Cause(ctx)
}

// progressReader reports the number of bytes read so far.
type progressReader struct {
	from     io.Reader
	total    int64
	progress func(int64)
	done     func() // is called at the end of the data
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.total += int64(n)
	r.progress(r.total)
	if err == io.EOF {
		r.done()
	} else if err != nil { // the node cannot send its reason in this stream
		err = fmt.Errorf("%w: if the backup is damaged, `cluster backup files` reports that", err)
	}
	return n, err
}
