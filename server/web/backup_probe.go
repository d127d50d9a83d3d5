// This file tests backup destinations on nodes.

package web

import (
	"context"
	"path"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
)

// The limits of a destination's test. They exceed the nodes' own limits.
const probeTimeout, resticProbeTimeout = 15 * time.Second, time.Minute

// probeDestination tests the requested destination on several nodes. For archives, the leader's result is
// first. With restic, the nodes take turns until one has succeeded, because two must not create the index at once.
func (h *storageHandler) probeDestination(r *request, d *api.DestinationConfig) []api.DestinationResult {
	sn, isRestic, timeout := h.Core.Snapshot(), d.Format == api.FormatRestic, probeTimeout
	nodes := backups.TestNodes(sn, h.ID, r.arg, d.Location)
	if isRestic {
		nodes, timeout = backups.WithResticNode(sn, nodes), resticProbeTimeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	results, takeTurns := make([]api.DestinationResult, len(nodes)), isRestic
	var requests sync.WaitGroup
	for i, id := range nodes {
		requests.Go(func() { results[i] = h.probeNode(ctx, r, id, d) })
		if takeTurns {
			requests.Wait()
			takeTurns = results[i].Error != ""
		}
	}
	requests.Wait()
	return results
}

func (h *storageHandler) probeNode(ctx context.Context, r *request, id cluster.ID, d *api.DestinationConfig) api.DestinationResult {
	sn := h.Core.Snapshot()
	result, n := api.DestinationResult{Node: id.Short()}, sn.Node(id)
	if n != nil {
		result.Node = n.Name
	}
	if n != nil && d.Format != "" && !n.KnowsBackupFields05() { // it would test archives
		result.Error = backups.LacksRestic(n)
	} else if err := h.archiveClient(r).Test(ctx, id, d); err != nil {
		result.Error = err.Error()
	} else if path.IsAbs(d.Location) && n != nil {
		result.Warning = backups.DiskWarning(sn, h.probeDisk(ctx, r, id, d.Location), d.Location)
	}
	return result
}

// probeDisk asks a node where a directory is. It returns "" for a node of 0.4.0, which cannot tell.
func (h *storageHandler) probeDisk(ctx context.Context, r *request, node cluster.ID, dir string) cluster.BackupDisk {
	req := api.ArchiveRequest{Destination: new(api.DestinationConfig)}
	req.Destination.Location = dir
	disk, _ := decodeResponse[cluster.BackupDisk](h.archiveClient(r).Open(ctx, node, api.NodeArchiveDisk, req))
	return disk
}
