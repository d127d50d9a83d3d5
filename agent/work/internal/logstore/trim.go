// This file keeps the archive within its retention and its size limit.

package logstore

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/internal/lists"
)

// A service without files is remembered, so that a search can say that its logs have expired.
const (
	rememberFor   = 90 * 24 * time.Hour // beyond the retention
	maxRemembered = 1000
)

// Trim deletes the logs that have expired, and then as many as the size limit and the disk require.
// It uses only the times that the archive has recorded, and no file's modification time.
func (a *Archive) Trim(now time.Time) error {
	return a.change(func() error { return a.trimLocked(now) })
}

func (a *Archive) trimLocked(now time.Time) error {
	var errs []error
	cutoff := now.Add(-a.config.Retention)
	for name, s := range a.services {
		if s.loadErr != nil {
			s = loadService(s.dir)
			a.services[name], errs = s, append(errs, s.loadErr)
		}
		switch {
		case a.config.isOff():
			errs = append(errs, a.removeServiceLocked(s))
		case s.fileBytes > 0 && s.oldest.Before(cutoff):
			errs = append(errs, s.removeFiles(droppedForAge, func(f fileName) bool { return f.archived.Before(cutoff) }))
		}
	}
	errs = append(errs, a.shrinkLocked())
	for _, s := range servicesToForget(slices.Collect(maps.Values(a.services)), a.config.MaxBytes, cutoff.Add(-rememberFor)) {
		errs = append(errs, a.removeServiceLocked(s))
	}
	return cmp.Or(errs...)
}

// shrinkLocked applies the size limit, and frees what the disk needs.
func (a *Archive) shrinkLocked() error {
	var sizes []int64
	var total int64
	for _, s := range a.services {
		sizes, total = append(sizes, s.fileBytes), total+s.fileBytes
	}
	if total == 0 {
		return nil
	}
	allowed, reason := max(a.config.MaxBytes-int64(len(sizes))*serviceBytes, 0), droppedForSize
	if excess := a.config.DiskExcess(); excess > 0 && total-excess < allowed {
		allowed, reason = max(total-excess, 0), droppedForDisk
	}
	if total <= allowed {
		return nil
	}
	share := fairShare(sizes, allowed)
	// When many small services share the space, the one whose logs are oldest goes first.
	over := lists.Sorted(maps.Values(a.services), func(a, b *service) int {
		return cmp.Or(cmp.Compare(b.fileBytes, a.fileBytes), a.oldest.Compare(b.oldest), cmp.Compare(a.dir, b.dir))
	})
	var errs []error
	for _, s := range over {
		if total <= allowed || s.fileBytes <= share {
			break
		}
		left := s.fileBytes
		errs = append(errs, s.removeFiles(reason, func(file fileName) bool {
			if total <= allowed || left <= share {
				return false
			}
			left, total = left-file.diskBytes(), total-file.diskBytes()
			return true
		}))
	}
	return cmp.Or(errs...)
}

// fairShare returns the largest size to which the larger services can be cut, so that the sum of all
// is at most allowed. The smaller services lose nothing.
func fairShare(sizes []int64, allowed int64) int64 {
	for i, size := range slices.Sorted(slices.Values(sizes)) {
		if share := allowed / int64(len(sizes)-i); size > share {
			return share
		}
		allowed -= size
	}
	return slices.Max(sizes)
}

// servicesToForget returns the services without files whose last lines are before cutoff, and the
// oldest of those that take more than a tenth of the size limit.
func servicesToForget(all []*service, maxBytes int64, cutoff time.Time) []*service {
	empty := slices.DeleteFunc(all, func(s *service) bool { return s.fileBytes > 0 || s.loadErr != nil })
	lists.Sort(empty, func(a, b *service) int { return cmp.Compare(b.dropped.until, a.dropped.until) })
	kept := min(len(empty), maxRemembered, int(maxBytes/10/serviceBytes))
	for kept > 0 && (empty[kept-1].dropped.reason == "" || time.Unix(0, empty[kept-1].dropped.until).Before(cutoff)) {
		kept--
	}
	return empty[kept:]
}
