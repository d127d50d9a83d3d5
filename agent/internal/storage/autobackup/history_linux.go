// This file decides which files of a destination belong to a volume's history.
//
// The replacement of a lost volume has a new ID, and so its backups have other names. The servers
// know its predecessors. A marker file in the destination, or a tag in restic's index, links them too,
// for a cluster that is restored from a snapshot from before the replacement.

package autobackup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// markerName returns the name of the file which says that one volume replaces another, by short IDs.
func markerName(name, successor, predecessor string) string {
	return "." + name + "-" + successor + ".replaces-" + predecessor
}

// markReplacement writes the volume's missing marker files.
func markReplacement(ctx context.Context, at *archive.Archive, v cluster.Volume, predecessors []cluster.VolumePredecessor) error {
	if len(predecessors) == 0 {
		return nil
	}
	names, err := at.Names(ctx)
	for _, p := range predecessors {
		if name := markerName(v.Name, v.ID.Short(), p.ID.Short()); err == nil && !slices.Contains(names, name) {
			err = at.WriteFile(ctx, name, fmt.Appendf(nil, "Volume %s replaces volume %s.\n", v.ID, p.ID))
		}
	}
	return err
}

// madeOf reports whether a backup with the volume's name was made of the predecessor during its life.
func madeOf(b archive.Backup, p cluster.VolumePredecessor) bool {
	return b.ID == p.ID.Short() && !predates(b, cluster.Volume{CreateTime: p.CreateTime}) && b.At.UnixNano() <= p.ReplaceTime
}

// inherits reports whether the volume's retention covers a backup of one of its predecessors.
func (p volumePlan) inherits(b archive.Backup, v cluster.Volume) bool {
	return b.Volume == v.Name && slices.ContainsFunc(p.predecessors, func(from cluster.VolumePredecessor) bool {
		return from.Epoch == p.epoch && madeOf(b, from)
	})
}

// listHistory returns the backups that can be restored into the volume, oldest first.
func listHistory(ctx context.Context, at *archive.Archive, v cluster.Volume, epoch uint64) ([]archive.Backup, error) {
	named, err := at.List(ctx, func(b archive.Backup) bool { return b.Volume == v.Name })
	var names []string
	if err == nil && epoch != 0 { // otherwise the cluster was never restored, and needs no markers
		names, err = at.Names(ctx)
	}
	return selectHistory(named, names, v, epoch), err
}

// selectHistory returns those of the backups with the volume's name that were made of the volume, of
// a predecessor, or of a replacement that the cluster has forgotten. It can only have forgotten one
// if its epoch has changed since; any other replacement belongs to a copy of the cluster.
func selectHistory(named []archive.Backup, files []string, v cluster.Volume, epoch uint64) []archive.Backup {
	first, last := map[string]time.Time{}, map[string]time.Time{} // by short ID
	for _, b := range named {
		first[b.ID], last[b.ID] = cmp.Or(first[b.ID], b.At), b.At
	}
	h := v.History()
	known := append(slices.Clone(h.Predecessors), cluster.VolumePredecessor{ID: v.ID, ReplaceTime: 1<<63 - 1, Epoch: h.Epoch})
	return slices.DeleteFunc(slices.Clone(named), func(b archive.Backup) bool {
		return !slices.ContainsFunc(known, func(p cluster.VolumePredecessor) bool {
			id := p.ID.Short()
			return madeOf(b, p) || p.Epoch != epoch && b.At.UnixNano() <= p.ReplaceTime && first[b.ID].After(last[id]) &&
				slices.Contains(files, markerName(v.Name, b.ID, id))
		})
	})
}

// checkOrigin refuses a backup from another namespace and, except for operators, from another cluster. Its
// file name proves nothing, because users can choose the name and ID of a new volume. A backup that does
// not record its namespace must be from the lifetime of the volume or of a predecessor. One that was found
// by name needs an operator unless it records both.
func checkOrigin(req api.ArchiveRequest, b archive.Backup, info volume.Info) error {
	v := req.Volume
	inherited := slices.ContainsFunc(v.History().Predecessors, func(p cluster.VolumePredecessor) bool { return madeOf(b, p) })
	foreign := !info.Cluster.IsZero() && !req.Cluster.IsZero() && info.Cluster != req.Cluster
	switch {
	case info.Namespace != v.Namespace && (info.Namespace != "" || !req.ByName && !inherited && predates(b, v)):
		return cluster.Errorf(cluster.CodeRejected, "read backup %s: it was made of another volume with the name %q: "+
			"specify that volume's namespace, or restore it from its file with `cluster volume restore`", b.Name, v.Name)
	case !req.Operator && (foreign || req.ByName && info.Cluster.IsZero()):
		return cluster.Errorf(cluster.CodeForbidden, "read backup %s: it does not record that this cluster made it: "+
			"an operator can restore it, also from its file with `cluster volume restore`", b.Name)
	}
	return nil
}
