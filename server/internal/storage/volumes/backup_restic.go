// This file has the steps of searches and restores that differ for restic.

package volumes

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/state"
)

// maxUnknownRepositories limits the repositories that a search by name reads in one destination. It takes
// the newest.
const maxUnknownRepositories = 8

func isRestic(req api.ArchiveRequest) bool {
	return req.Destination != nil && req.Destination.Format == api.FormatRestic
}

func listTimeoutOf(req api.ArchiveRequest) time.Duration {
	if isRestic(req) {
		return resticspec.ListTimeout + listTimeout
	}
	return listTimeout
}

// listRepositories completes a search by name with the repositories of the volumes that the servers do not
// know. A node can open one only after the servers have learned its name, and have derived its password.
func (s Search) listRepositories(ctx context.Context, sn *state.Snapshot, named []*listing, known map[string]bool) (all []*listing) {
	own := backups.ClusterID(sn)
	for _, l := range named {
		if !isRestic(l.request) || l.err != nil {
			continue
		}
		var ids []cluster.ID
		body, err := s.Client.Open(ctx, l.reader.Node, api.NodeResticVolumes, l.request)
		if err == nil {
			err = json.NewDecoder(body).Decode(&ids)
			body.Close()
		}
		l.err = onNode(sn, l.reader.Node, err)
		ids = slices.DeleteFunc(ids, func(id cluster.ID) bool { return known[id.Short()] })
		for _, id := range ids[max(0, len(ids)-maxUnknownRepositories):] {
			found := &listing{reader: l.reader}
			found.request, err = l.reader.Request(sn, s.Client, &cluster.Volume{Namespace: s.Namespace, Name: s.Name, ID: id})
			found.request.Operator = s.Operator
			if err == nil {
				found.found, err = s.Client.List(ctx, l.reader.Node, found.request)
			}
			found.found = slices.DeleteFunc(found.found, func(b api.StoredBackup) bool { return !s.Operator && b.Cluster != own })
			found.err, all = onNode(sn, l.reader.Node, err), append(all, found)
		}
	}
	return all
}

// sourceFor chooses how to read a backup for a volume on the given node. restic downloads a backup into a
// temporary directory, and that node must have space for it anyway.
func sourceFor(sn *state.Snapshot, sources []backupSource, node cluster.ID) backupSource {
	best := sources[0]
	if !isRestic(best.request) {
		return best
	}
	if backups.IsRemote(best.request.Destination.Location) && backups.CanUseRestic(sn.Node(node)) {
		best.node = node
	} else if i := slices.IndexFunc(sources, func(s backupSource) bool { return s.node == node }); i >= 0 {
		best = sources[i]
	}
	return best
}

// open returns the whole backup as a volume stream. For restic, it waits until the node has downloaded it.
func (s backupSource) open(ctx context.Context, client ArchiveClient, progress func(int64)) (io.ReadCloser, error) {
	body, err := client.Read(ctx, s.node, s.request)
	if err != nil || !isRestic(s.request) {
		return body, err
	}
	content := bufio.NewReader(backupstream.NewReader(body, progress))
	if _, err := content.Peek(1); err != nil {
		body.Close()
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{content, body}, nil
}
