// This file remembers the deleted volumes that had backups. Some destinations cannot be searched, so only
// these records lead to their backups.

package backups

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Limits of the records. The oldest is dropped, and its backups stay. The lower limits keep one busy name or
// namespace from displacing the others.
const (
	maxDeletedPerName      = 16
	maxDeletedPerNamespace = 256
	maxDeleted             = 2048
)

// DeletedVolume is the value of a key with metakey.DeletedVolumePrefix.
type DeletedVolume struct {
	// Volume has only what identifies its backups, and what a volume in its place needs.
	Volume     *cluster.Volume
	Class      string   `json:",omitempty"` // its StorageClass
	Projects   []string `json:",omitempty"`
	DeleteTime int64    // unix nanoseconds
}

func deletedKey(v *cluster.Volume) string {
	return metakey.DeletedVolumePrefix + v.Namespace + "/" + v.ID.String()
}

// readDeleted returns the records below a key prefix, newest first.
func readDeleted(sn *state.Snapshot, prefix string) (all []DeletedVolume) {
	for _, value := range sn.Metas(metakey.DeletedVolumePrefix + prefix) {
		var d DeletedVolume
		if json.Unmarshal(value, &d) == nil && d.Volume != nil {
			all = append(all, d)
		}
	}
	lists.SortStable(all, func(a, b DeletedVolume) int { return cmp.Compare(b.DeleteTime, a.DeleteTime) })
	return all
}

// DeletedVolumes returns a namespace's deleted volumes, newest first. It omits a volume that exists, because
// its deletion was interrupted or its old copy was adopted.
func DeletedVolumes(sn *state.Snapshot, namespace string) []DeletedVolume {
	return slices.DeleteFunc(readDeleted(sn, namespace+"/"), func(d DeletedVolume) bool {
		v := sn.Volume(d.Volume.ID)
		return v != nil && v.Namespace == namespace && v.Name == d.Volume.Name
	})
}

// DeletedKey returns the state key that changes with the records.
func DeletedKey() state.Key { return state.MetasKey(metakey.DeletedVolumePrefix) }

// RecordDeletion returns the swaps that remember a volume, or none if it cannot have stored backups. Its
// first backup may be complete although its node has not reported that yet. The leftovers of failed restores
// must not displace the record that they were made from.
func RecordDeletion(sn *state.Snapshot, v *cluster.Volume, projects []string, now time.Time) ([]state.MetaSwap, error) {
	h := v.History()
	if p, _ := PolicyOf(sn, v); v.IsBackupTest() || v.BackupHistory == nil && (v.IsRestoreTarget() || p.Off && v.Backup == nil) {
		return nil, nil
	}
	if h.Locations = Locations(sn, v); len(h.Locations) == 0 {
		return nil, nil
	}
	text, err := json.Marshal(DeletedVolume{Class: v.StorageClass(), Projects: projects, DeleteTime: now.UnixNano(),
		Volume: &cluster.Volume{Namespace: v.Namespace, Name: v.Name, ID: v.ID, NodeID: v.Holder(), CreateTime: v.CreateTime,
			RequestedCapabilities: v.RequestedCapabilities, BackupHistory: &h}})
	swaps := []state.MetaSwap{{Key: deletedKey(v), Old: sn.Meta(deletedKey(v)), New: text}}
	if old := displacedBy(v, readDeleted(sn, "")); old != nil {
		swaps = append(swaps, state.MetaSwap{Key: deletedKey(old), Old: sn.Meta(deletedKey(old))})
	}
	return swaps, err
}

// displacedBy returns the volume whose record must make room for that of v, or nil. all is newest first.
func displacedBy(v *cluster.Volume, all []DeletedVolume) *cluster.Volume {
	var others, inNamespace, namesakes []*cluster.Volume
	for _, d := range all {
		if deletedKey(d.Volume) == deletedKey(v) {
			return nil
		}
		if others = append(others, d.Volume); d.Volume.Namespace != v.Namespace {
			continue
		}
		if inNamespace = append(inNamespace, d.Volume); d.Volume.Name == v.Name {
			namesakes = append(namesakes, d.Volume)
		}
	}
	switch {
	case len(namesakes) >= maxDeletedPerName:
		return namesakes[len(namesakes)-1]
	case len(inNamespace) >= maxDeletedPerNamespace:
		return inNamespace[len(inNamespace)-1]
	case len(others) >= maxDeleted:
		return others[len(others)-1]
	}
	return nil
}

// KnownIDs returns the short IDs of the volumes with the name that the state knows, in any namespace. A
// search by name leaves their backups out.
func KnownIDs(sn *state.Snapshot, name string) map[string]bool {
	all := slices.Collect(sn.Volumes(cluster.AllNamespaces))
	for _, d := range readDeleted(sn, "") {
		all = append(all, d.Volume)
	}
	ids := map[string]bool{}
	for _, v := range all {
		if v.Name != name {
			continue
		}
		ids[v.ID.Short()] = true
		for _, p := range v.History().Predecessors {
			ids[p.ID.Short()] = true
		}
	}
	return ids
}

// SearchLocations returns the locations in which backups are searched by name.
func SearchLocations(sn *state.Snapshot) []string {
	all := configuredLocations(sn)
	return all[:min(len(all), maxDestinations)]
}
