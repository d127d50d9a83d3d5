// This file finds backups by the name of their volume, which may be deleted, and reads files in them.

package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// clockSkew is the tolerated difference between the clocks of a node and the leader.
const clockSkew = time.Minute

// Search selects the backups of the volumes that have or had a name in one namespace.
type Search struct {
	Namespace, Name string
	Operator        bool // see api.ArchiveRequest
	Client          ArchiveClient
}

// listExisting asks the readers of the existing volumes.
func (s Search) listExisting(ctx context.Context, sn *state.Snapshot) (all []*listing) {
	for v := range sn.Volumes(s.Namespace) {
		if v.Name == s.Name {
			all = append(all, s.list(ctx, sn, v, backups.Locations(sn, v))...)
		}
	}
	return all
}

// listDeleted asks the readers of the recorded volumes, and searches all destinations for the others.
func (s Search) listDeleted(ctx context.Context, sn *state.Snapshot) []*listing {
	records := slices.DeleteFunc(backups.DeletedVolumes(sn, s.Namespace), func(d backups.DeletedVolume) bool { return d.Volume.Name != s.Name })
	recorded := make([][]*listing, len(records))
	var requests sync.WaitGroup
	for i, d := range records {
		requests.Go(func() {
			recorded[i] = s.list(ctx, sn, d.Volume, backups.Locations(sn, d.Volume))
			end := time.Unix(0, d.DeleteTime).Add(clockSkew) // later ones are of another volume with the ID
			classify(recorded[i], func(b api.StoredBackup) (api.BackupOrigin, bool) { return api.OriginDeleted, b.At.Before(end) })
		})
	}
	named := s.list(ctx, sn, &cluster.Volume{Namespace: s.Namespace, Name: s.Name}, backups.SearchLocations(sn))
	known, own := backups.KnownIDs(sn, s.Name), backups.ClusterID(sn)
	named = append(named, s.listRepositories(ctx, sn, named, known)...)
	classify(named, func(b api.StoredBackup) (api.BackupOrigin, bool) {
		if b.Cluster.IsZero() || b.Cluster != own {
			return api.OriginUnconfirmed, !known[b.Volume]
		}
		return api.OriginDeleted, !known[b.Volume]
	})
	requests.Wait()
	return append(slices.Concat(recorded...), named...)
}

// classify sets the origin of each listed backup, or drops it.
func classify(listings []*listing, originOf func(api.StoredBackup) (_ api.BackupOrigin, keep bool)) {
	for _, l := range listings {
		var kept []api.StoredBackup
		for _, b := range l.found {
			if origin, keep := originOf(b); keep {
				b.Origin = origin
				kept = append(kept, b)
			}
		}
		l.found = kept
	}
}

// Deleted lists the backups of the deleted volumes.
func (s Search) Deleted(ctx context.Context, sn *state.Snapshot) *api.StoredBackups {
	stored, listings := &api.StoredBackups{}, s.listDeleted(ctx, sn)
	mergeListings(stored, listings)
	if stored.Destination = ""; len(stored.Backups) > 0 {
		stored.Destination = stored.Backups[0].Location
	}
	for _, l := range listings { // another node may have listed a different directory with the same path
		if errors.Is(l.err, errOldReader) && !slices.Contains(stored.Warnings, l.err.Error()) {
			stored.Warnings = append(stored.Warnings, l.err.Error())
		}
	}
	return stored
}

// backupSource is a node that has a backup, and the request that reads it there.
type backupSource struct {
	node     cluster.ID
	request  api.ArchiveRequest
	previous string // the name of the next older backup in that location, or ""
	dump     bool
}

// sourcesIn returns the listed ways to read a backup, best first. It fails if there is none.
func sourcesIn(listings []*listing, req api.BackupReadRequest) (sources []backupSource, _ error) {
	var failures []string
	for _, l := range listings {
		i := slices.IndexFunc(l.found, func(b api.StoredBackup) bool { return b.Name == req.Backup })
		if i < 0 {
			if l.err != nil && len(failures) == 0 {
				failures = []string{l.err.Error()}
			}
			continue
		}
		source := backupSource{node: l.reader.Node, request: l.request, dump: l.found[i].Dump}
		source.request.Backup, source.request.Path, source.request.Identity = req.Backup, req.Path, req.Identity
		if i+1 < len(l.found) {
			source.previous = l.found[i+1].Name
		}
		sources = append(sources, source)
	}
	if len(sources) == 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "it has no stored backup %.200q: %s", req.Backup,
			strings.Join(append(failures, "`cluster backup list` lists them"), "; "))
	}
	return sources, nil
}

// find is sourcesIn for the existing volumes, or else the deleted ones.
func (s Search) find(ctx context.Context, sn *state.Snapshot, req api.BackupReadRequest) ([]backupSource, error) {
	existing := s.listExisting(ctx, sn)
	if sources, err := sourcesIn(existing, req); err == nil {
		return sources, nil
	}
	return sourcesIn(append(existing, s.listDeleted(ctx, sn)...), req)
}

// Open returns the response of api.NodeArchiveFiles or api.NodeArchiveExtract. The caller closes it.
func (s Search) Open(ctx context.Context, sn *state.Snapshot, route api.Route, req api.BackupReadRequest) (io.ReadCloser, error) {
	sources, err := s.find(ctx, sn, req)
	if err != nil {
		return nil, fmt.Errorf("read a backup of volume %.128q: %w", s.Name, err)
	}
	return openPath(ctx, sn, s.Client, route, sources)
}

// openPath tries the sources in order, because a node may be too old for the route.
func openPath(ctx context.Context, sn *state.Snapshot, client ArchiveClient, route api.Route, sources []backupSource) (body io.ReadCloser, err error) {
	for _, source := range sources {
		if body, err = client.Open(ctx, source.node, route, source.request); err == nil {
			return body, nil
		}
		err = onNode(sn, source.node, err)
	}
	return nil, err
}

// onNode names the node in its error, unless it is the leader.
func onNode(sn *state.Snapshot, node cluster.ID, err error) error {
	if cluster.ReasonOf(err) == cluster.ErrorUnknownRoute {
		err = errOldReader
	}
	if err == nil || node.IsZero() {
		return err
	}
	return fmt.Errorf("node %s: %w", replicas.NodeName(sn, node), err)
}

var errOldReader = cluster.Errorf(cluster.CodeRejected,
	"its version cannot search for backups or read single files: upgrade it with `cluster upgrade`")
