// This file decides which earlier versions of a job keep their values and images for a rollback.

package project

import (
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// KeptRevisions is the length of a project's history. A job keeps at most that many sets of values and
// of images, including the current ones.
const KeptRevisions = 10

// keptItemsLimit is the size up to which a variable keeps values that only a rollback needs. The rest is
// for the items that users store.
const keptItemsLimit = cluster.MaxVariableSize - 8<<10

// JobHistory has the stored versions of a job, by how much they need their values and images.
type JobHistory struct {
	Required []*cluster.Job // they run, or can start without a person's request
	Optional []*cluster.Job // the most valuable first
}

// NewJobHistory requires the newest version, the newest stable one, which auto_revert returns to, and
// those that run. versions are newest first.
func NewJobHistory(versions []*cluster.Job, runs func(version uint64) bool) (h JobHistory) {
	stable := slices.IndexFunc(versions, func(v *cluster.Job) bool { return v.Stable })
	for i, v := range versions {
		if i == 0 || i == stable || runs(v.Version) {
			h.Required = append(h.Required, v)
		} else {
			h.Optional = append(h.Optional, v)
		}
	}
	h.Optional = SettledHistory(h.Optional).Optional
	return h
}

// SettledHistory is the history of a job whose deployment has succeeded, so that it requires no earlier
// version. Tagged and stable versions come first, so that failed attempts do not displace them.
func SettledHistory(versions []*cluster.Job) JobHistory {
	var proven, others []*cluster.Job
	for _, v := range versions {
		if v.Stable || v.VersionTag != nil {
			proven = append(proven, v)
		} else {
			others = append(others, v)
		}
	}
	return JobHistory{Optional: append(proven, others...)}
}

// KeepItems returns the new content of the job's variable: the items of current, and those of stored
// that the kept versions use.
func (h JobHistory) KeepItems(stored, current map[string]string) map[string]string {
	items, sets := current, 1
	for i, v := range slices.Concat(h.Required, h.Optional) {
		missing := map[string]string{}
		for _, key := range UsedItems(v) {
			value, exists := stored[key]
			if _, kept := items[key]; exists && !kept {
				missing[key] = value
			}
		}
		if len(missing) == 0 {
			continue
		}
		if more := MergeOwnItems(items, missing, false); i < len(h.Required) || sets < KeptRevisions && itemsSize(more) <= keptItemsLimit {
			items, sets = more, sets+1
		}
	}
	return items
}

func itemsSize(items map[string]string) (size int) {
	for key, value := range items {
		size += len(key) + len(value)
	}
	return size
}

// KeepImages returns the versions whose images are kept.
func (h JobHistory) KeepImages() (kept []*cluster.Job) {
	images, sets := map[string]bool{}, 0
	for i, v := range slices.Concat(h.Required, h.Optional) {
		more := maps.Clone(images)
		for _, image := range JobImages(v) {
			more[image.Reference] = true
		}
		if i < len(h.Required) || len(more) > len(images) && sets < KeptRevisions {
			kept, sets, images = append(kept, v), sets+min(len(more)-len(images), 1), more
		}
	}
	return kept
}
