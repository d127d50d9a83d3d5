// This file implements the routes of test restores.

package web

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

func (h *storageHandler) backupTestEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.BackupTestStart:   {write: h.withVolume(h.startBackupTest), audit: "test backup of volume"},
		api.BackupTestRead:    {read: h.readBackupTest},
		api.NodeArchiveSample: {node: h.nodeOfQuery},
		api.NodeVolumeSpace:   {node: h.nodeOfQuery},
		api.NodeBackupChecks:  {node: h.nodeOfQuery},
	}
}

// connectTester gives the server's tester its way to nodes. Without a server, the tester never runs.
func (h *storageHandler) connectTester() {
	h.tester = new(volumes.Tester)
	if server, ok := h.Core.(interface{ BackupTester() *volumes.Tester }); ok {
		h.tester = server.BackupTester()
	}
	sealer, _ := h.Core.(backups.Sealer)
	h.tester.Connect(archiveClient{sealer, &h.Config, Caller{Node: h.ID, Server: true}})
}

// Call implements volumes.TestClient.
func (c archiveClient) Call(ctx context.Context, node cluster.ID, method, target string, body []byte) (io.ReadCloser, error) {
	return c.open(ctx, c.user, node, method, target, bytes.NewReader(body))
}

// startBackupTest treats a command like exec, because it runs with the service's secrets and data. Without
// one, only what the job's submitter has specified runs.
func (h *storageHandler) startBackupTest(r *request, v *cluster.Volume) (writeResult, error) {
	req := volumes.TestRequest{Volume: v, Service: testrestore.FindService(h.Core.Snapshot().Jobs(v.Namespace, ""), v.Name)}
	if r.decode("request", &req.BackupTestRequest) != nil { // the decoder's error may quote the identity
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, `read request: expected {"Backup": "…", "Command": ["…"], "Identity": "…"}`)
	}
	r.auditObject(v.Namespace, v.Name)
	if len(req.Command) > 0 && req.Service != nil {
		r.auditObject(v.Namespace, fmt.Sprintf("%s with a command in job %s", v.Name, req.Service.Job.ID))
		if err := h.requireCapability(r, api.AllocExec, acl.Resource{Namespace: v.Namespace, Job: req.Service.Job.ID}); err != nil {
			return writeResult{}, err
		}
	}
	if err := cmp.Or(h.checkServersSupport(state.KindFields05), req.Check(h.Core.Snapshot())); err != nil {
		return writeResult{}, fmt.Errorf("test a backup of volume %q: %w", v.Name, err)
	}
	// The test outlives the request, so an empty entry records the audit note.
	result, err := h.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID()})
	if err != nil {
		return writeResult{}, err
	}
	if !result.Repeated || h.visibleTest(r, v.ID) == nil {
		err = h.tester.Request(req)
	}
	return writeResult{h.visibleTest(r, v.ID), result.Index}, err
}

func (h *storageHandler) readBackupTest(r *request, _ *state.Snapshot) (readResult, error) {
	v, err := h.requestedVolume(r)
	if err != nil {
		return readResult{}, err
	}
	return staticResult(h.visibleTest(r, v.ID), state.VolumeKey(v.ID)), nil
}

// visibleTest returns what the caller may read of the volume's latest test, or nil.
func (h *storageHandler) visibleTest(r *request, volume cluster.ID) *api.BackupTest {
	return h.tester.Status(volume, func(needs api.Capability, job *cluster.Job) bool {
		return r.authorizer.May(needs, acl.Resource{Namespace: job.Namespace, Job: job.ID})
	})
}
