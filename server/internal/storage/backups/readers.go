// This file finds the nodes that can read a volume's backups.

package backups

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// maxReaders limits the nodes that are asked for one location. A directory can differ between them.
const maxReaders = 8

// Reader is one way to read a location.
type Reader struct {
	Location    string
	Node        cluster.ID // zero for the leader
	Destination string     // the stored destination with a bucket's credentials; "" for the node's backup block
	Archives    bool       // it reads archives, whatever the destination's format
}

// Request returns the request that makes the reader's node access the backups of the volume and of its
// forgotten replacements.
func (r Reader) Request(sn *state.Snapshot, sealer Sealer, v *cluster.Volume, replacements ...api.ResticVolume) (req api.ArchiveRequest, err error) {
	req.Volume, req.Epoch, req.Cluster, req.Replacements = *v, Epoch(sn), ClusterID(sn), replacements
	if r.Destination != "" {
		repositories := resticspec.Repositories(v)
		for _, other := range replacements {
			repositories = append(repositories, resticspec.Repository(v.Namespace, v.Name, other.ID))
		}
		req.Destination, err = OpenDestination(sn, sealer, r.Destination, repositories...)
		if err == nil && r.Archives {
			req.Destination.Format, req.Destination.RepositoryPasswords = "", nil
		}
	} else if !IsRemote(r.Location) {
		req.Destination = &api.DestinationConfig{DestinationSettings: api.DestinationSettings{Location: r.Location}}
	}
	return req, err
}

func canRead(n *cluster.Node) bool { return n.Alive() && n.FollowsBackupPolicies() }

// configuredLocations returns the locations of all destinations and backup blocks.
func configuredLocations(sn *state.Snapshot) (all []string) {
	for _, d := range storedDestinations(sn) {
		all = append(all, d.Location)
	}
	for n := range sn.Nodes() {
		all = append(all, cleanLocation(n.BackupBlock().To))
	}
	return distinct(all)
}

// distinct drops empty and repeated locations.
func distinct(all []string) (kept []string) {
	for _, location := range all {
		if location != "" && !slices.Contains(kept, location) {
			kept = append(kept, location)
		}
	}
	return kept
}

// Locations returns where the volume can have backups, starting with its current destination. Each
// was configured by an operator: a place that a user has recorded does not make nodes read it.
func Locations(sn *state.Snapshot, v *cluster.Volume) []string {
	holder, configured := sn.Node(v.Holder()), configuredLocations(sn)
	p, _ := PolicyOf(sn, v)
	current, _ := findDestination(sn, p.Destination) // zero if the policy has none
	all := append([]string{cmp.Or(current.Location, cleanLocation(holder.BackupBlock().To))}, v.History().Locations...)
	if recorded := locationOf(v.Backup); slices.Contains(configured, recorded) {
		all = append(all, recorded)
	}
	incomplete := len(distinct(all)) == 0 || v.History().Epoch != Epoch(sn) // the state can be older than the backups
	if incomplete && (v.Lost(holder) || len(v.History().Predecessors) > 0) {
		all = append(all, configured[:min(len(configured), maxDestinations)]...)
	}
	return distinct(all)
}

// Readers returns the ways to read one of the volume's locations, best first. The leader reads a
// stored bucket itself, so that no further node gets its credentials.
func Readers(sn *state.Snapshot, v *cluster.Volume, location string) (readers []Reader) {
	var ofRestic []Reader
	for _, d := range storedDestinations(sn) {
		if d.Location != location {
			continue
		}
		if d.Format == api.FormatRestic && ofRestic == nil {
			ofRestic = resticReaders(sn, v, d)
		}
		if isS3(location) { // a restic destination can have replaced one with archives
			readers = append(readers, Reader{Location: location, Destination: d.name, Archives: true})
		}
	}
	var likely, others, failed []Reader
	for n := range sn.Nodes() {
		r, hasBlock := Reader{Location: location, Node: n.ID}, cleanLocation(n.BackupBlock().To) == location
		switch {
		case !canRead(n), IsRemote(location) && !hasBlock:
		case n.ID == v.Holder() && v.Lost(n):
			failed = append(failed, r)
		case n.ID == v.History().NodeID, n.ID == v.Holder():
			readers = append(readers, r)
		case hasBlock:
			likely = append(likely, r)
		default:
			others = append(others, r)
		}
	}
	readers = slices.Concat(readers, likely, others)
	return slices.Concat(ofRestic, readers[:min(len(readers), maxReaders)], failed)
}

// IsStored reports whether the cluster can look for the volume's newest backup without the user's help.
func IsStored(sn *state.Snapshot, v *cluster.Volume) bool {
	newest := cmp.Or(v.History().Newest, v.Backup)
	if newest != nil && newest.At > 0 && !isListed(newest, v) {
		return false
	}
	return slices.ContainsFunc(Locations(sn, v), func(location string) bool {
		return (newest == nil || newest.At == 0 || location == locationOf(newest)) && len(Readers(sn, v, location)) > 0
	})
}

// isListed is false for a backup whose file name a user has chosen.
func isListed(b *cluster.VolumeBackup, v *cluster.Volume) bool {
	named := func(p cluster.VolumePredecessor) bool {
		return strings.HasPrefix(path.Base(b.Place), v.Name+"-"+p.ID.Short()+"-")
	}
	return named(cluster.VolumePredecessor{ID: v.ID}) || slices.ContainsFunc(v.History().Predecessors, named)
}
