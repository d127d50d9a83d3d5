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

// maxUnknownRepositories limits the repositories of unknown volumes that a search reads in one
// destination. It takes the newest.
const maxUnknownRepositories = 8

func listTimeoutOf(req api.ArchiveRequest) time.Duration {
	if req.Destination.IsRestic() {
		return resticspec.ListTimeout + listTimeout
	}
	return listTimeout
}

// listRepositories completes a search by name with the repositories of the volumes that the servers do not
// know. A node can open one only after the servers have learned its name, and have derived its password.
func (s Search) listRepositories(ctx context.Context, sn *state.Snapshot, named []*listing, known map[string]bool) (all []*listing) {
	own := backups.ClusterID(sn)
	for _, l := range named {
		if !l.request.Destination.IsRestic() || l.err != nil {
			continue
		}
		unknown, err := s.unknownVolumes(ctx, l, known)
		l.err = onNode(sn, l.reader.Node, err)
		for _, v := range newestRepositories(unknown) {
			found := &listing{reader: l.reader}
			found.request, err = l.reader.Request(sn, s.Client, &cluster.Volume{Namespace: s.Namespace, Name: s.Name, ID: v.ID})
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

// unknownVolumes returns the volumes in the index of the listing's destination whose short IDs are not known.
func (s Search) unknownVolumes(ctx context.Context, l *listing, known map[string]bool) (all []api.ResticVolume, err error) {
	body, err := s.Client.Open(ctx, l.reader.Node, api.NodeResticVolumes, l.request)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	err = json.NewDecoder(body).Decode(&all)
	return slices.DeleteFunc(all, func(v api.ResticVolume) bool { return known[v.ID.Short()] }), err
}

func newestRepositories(all []api.ResticVolume) []api.ResticVolume {
	return all[max(0, len(all)-maxUnknownRepositories):]
}

// addReplacements extends a listing's request to the replacements of v that the cluster has forgotten. That
// is possible only for the volumes whose last recorded backup precedes the restore of a snapshot.
func (s Search) addReplacements(ctx context.Context, sn *state.Snapshot, l *listing, v *cluster.Volume) error {
	h, earlier := v.History(), map[cluster.ID]bool{}
	for _, p := range append(slices.Clone(h.Predecessors), cluster.VolumePredecessor{ID: v.ID, Epoch: h.Epoch}) {
		if p.Epoch != l.request.Epoch && !p.ID.IsZero() {
			earlier[p.ID] = true
		}
	}
	if len(earlier) == 0 || !l.request.Destination.IsRestic() {
		return nil
	}
	unknown, err := s.unknownVolumes(ctx, l, backups.KnownIDs(sn, v.Name))
	if err != nil {
		return err
	}
	replacements := slices.DeleteFunc(unknown, func(other api.ResticVolume) bool {
		return !slices.ContainsFunc(other.Replaces, func(id cluster.ID) bool { return earlier[id] })
	})
	req, err := l.reader.Request(sn, s.Client, v, newestRepositories(replacements)...)
	if err == nil {
		l.request = req
	}
	return err
}

// sourceFor chooses how to read a backup for a volume on the given node. restic downloads a backup into a
// temporary directory, and that node must have space for it anyway.
func sourceFor(sn *state.Snapshot, sources []backupSource, node cluster.ID) backupSource {
	best := sources[0]
	if !best.request.Destination.IsRestic() {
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
	if err != nil || !s.request.Destination.IsRestic() {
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
