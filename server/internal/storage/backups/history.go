// This file maintains the history of a volume's backups, and notices when they are late.

package backups

import (
	"encoding/json"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Limits of a history. The oldest entries are dropped; their files stay.
const (
	maxLocations    = 4
	maxPredecessors = 32
)

// Epoch returns the cluster's epoch. A leader stores it before it serves requests.
func Epoch(sn *state.Snapshot) (epoch uint64) {
	_ = json.Unmarshal(sn.Meta(metakey.Epoch), &epoch) // the key is missing until the first recovery
	return epoch
}

// locationOf returns the directory or bucket that has the backup, or "" if b is nil.
func locationOf(b *cluster.VolumeBackup) string {
	if b == nil {
		return ""
	}
	dir, _ := path.Split(b.Place)
	return cleanLocation(dir)
}

// HistoryAfterBackup returns the volume's history with a backup that its node has written.
func HistoryAfterBackup(sn *state.Snapshot, v *cluster.Volume, b *cluster.VolumeBackup) *cluster.BackupHistory {
	h, location := v.History(), locationOf(b)
	h.Newest, h.NodeID, h.Epoch = b, v.Holder(), Epoch(sn)
	_, h.Source = PolicyOf(sn, v)
	if n := sn.Node(v.Holder()); n != nil && !n.FollowsBackupPolicies() {
		h.Source = cluster.PolicyOfNode
	}
	others := slices.DeleteFunc(slices.Clone(h.Locations), func(other string) bool { return other == location })
	h.Locations = append([]string{location}, others[:min(len(others), maxLocations-1)]...)
	return &h
}

// HistoryOfReplacement returns the history for the volume that replaces lost.
func HistoryOfReplacement(lost *cluster.Volume, now time.Time) *cluster.BackupHistory {
	h := lost.History()
	h.Predecessors = append(slices.Clone(h.Predecessors[max(0, len(h.Predecessors)-maxPredecessors+1):]),
		cluster.VolumePredecessor{ID: lost.ID, CreateTime: lost.CreateTime, ReplaceTime: now.UnixNano(), Epoch: h.Epoch})
	return &h
}

// Lapse is why a volume does not get the backups that its users expect.
type Lapse int

// The kinds of lapses.
const (
	NoLapse     Lapse = iota
	Overdue           // the scheduled backup is late by half a period
	Ended             // a backup block covered the volume on an earlier node, and nothing covers it now
	Unsupported       // its node is too old to follow its policy
)

// minGrace is the least time that a backup can be late without being overdue.
const minGrace = 2 * time.Minute

// FindLapse checks an available volume without relying on reports of its node. due is set for Overdue.
func FindLapse(sn *state.Snapshot, v *cluster.Volume, now time.Time) (_ Lapse, due time.Time) {
	holder, h := sn.Node(v.Holder()), v.History()
	if v.State != cluster.VolumeReady || v.Lost(holder) {
		return NoLapse, due
	}
	p, source := PolicyOf(sn, v)
	byBlock := h.Source == cluster.PolicyOfNode
	switch old := !holder.FollowsBackupPolicies(); {
	case old && source == cluster.PolicyOfCluster && byBlock && h.NodeID == holder.ID:
		return NoLapse, due // its block takes precedence, and it reports delays itself
	case old && !p.Off:
		return Unsupported, due
	case !old && source == "" && byBlock && h.NodeID != holder.ID:
		return Ended, due
	case p.Off, source == cluster.PolicyOfNode && h.Newest == nil: // the age of a block is unknown
		return NoLapse, due
	}
	due = time.Unix(0, max(v.CreateTime, p.ModifyTime))
	if h.Newest != nil && !timeutil.IsFromTheFuture(time.Unix(0, h.Newest.At), now) {
		if next := p.Next(time.Unix(0, h.Newest.At)); next.After(due) {
			due = next
		}
	}
	first := p.Next(due.Add(-time.Second))
	if first.IsZero() || now.Sub(due) <= max(p.Next(first).Sub(first)/2, minGrace) {
		return NoLapse, time.Time{}
	}
	return Overdue, due
}
