// This file replaces the state with a backup through the Raft log.

package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// MetaReplaced is a meta key that exists once the state has been restored from a backup. Its index
// is that of the last restore.
const MetaReplaced = metakey.Replaced

// maxRestoreParts bounds the memory that a corrupt part count can cost.
const maxRestoreParts = 1 << 20

// ReplaceState replaces the state with a saved snapshot of the same cluster, whose parts were
// stored earlier; see PutPart. Like any command, it applies on all servers at the same index.
// Cached request results and the meta keys in Keep are preserved.
type ReplaceState struct {
	At        int64
	RequestID string
	Name      string         // name of the upload
	Parts     int            // number of parts
	Keep      []string       // meta keys that keep their current values; a trailing slash makes a prefix
	Stops     []cluster.Stop // allocations in the snapshot that have stopped since
	Evals     []cluster.Evaluation
}

// PutPart returns the command that stores one part of a saved snapshot. Parts can have any size.
// The caller must delete them if the restore does not happen.
func PutPart(at int64, name string, number int, part []byte) *SetMeta {
	return &SetMeta{At: at, Key: partKey(name, number), Value: part}
}

func partKey(name string, number int) string {
	return fmt.Sprintf("%s%s/%06d", metakey.RestorePartPrefix, name, number)
}

// Parts returns the keys of all uploaded snapshot parts.
func (sn *Snapshot) Parts() (keys []string) {
	for key := range sn.Metas(metakey.RestorePartPrefix) {
		keys = append(keys, key)
	}
	return keys
}

func (s *ReplaceState) kind() Kind      { return KindReplaceState }
func (s *ReplaceState) at() int64       { return s.At }
func (s *ReplaceState) request() string { return s.RequestID }

func (s *ReplaceState) apply(w *writer) (Result, error) {
	parts := make([]io.Reader, s.Parts)
	for i := range parts {
		entry, ok := w.meta.Get(partKey(s.Name, i))
		if !ok {
			return Result{}, cluster.Errorf(cluster.CodeConflict, "replace state: part %d of %d no longer exists", i+1, s.Parts)
		}
		parts[i] = bytes.NewReader(entry.value)
	}
	next, err := load(io.MultiReader(parts...))
	if errors.Is(err, ErrNewer) {
		w.restoreErr = fmt.Errorf("replace state: %w", err)
		return Result{}, w.restoreErr
	}
	if err != nil {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "replace state: %w", err)
	}
	if next.index > w.index {
		return Result{}, cluster.Errorf(cluster.CodeRejected, "replace state: its index is %d, but the current index is %d", next.index, w.index)
	}
	w.switchTo(next, s.Keep)
	for i := range s.Stops {
		w.stopAlloc(&s.Stops[i])
	}
	w.putEvals(s.Evals)
	w.changes = []Change{{}} // a marker that supersedes all other events
	return Result{}, nil
}

// switchTo replaces the writer's state with next.
func (w *writer) switchTo(next *writer, keep []string) {
	next.index, next.at, next.batch = w.index, w.at, w.batch
	next.requests, next.requestAges = w.requests, w.requestAges
	if next.allocs.key == w.allocs.key && next.allocs.isMonotonic() { // do not reuse short IDs
		next.allocs.next, next.allocs.epoch = w.allocs.next, w.allocs.epoch
	}
	stays := func(key string) bool {
		return slices.ContainsFunc(keep, func(k string) bool {
			return key == k || strings.HasSuffix(k, "/") && strings.HasPrefix(key, k)
		})
	}
	var gone []string
	for key := range next.meta.All() {
		if stays(key) || strings.HasPrefix(key, metakey.RestorePartPrefix) {
			gone = append(gone, key)
		}
	}
	for _, key := range gone {
		next.meta.Delete(key)
	}
	for key, entry := range w.meta.All() {
		if stays(key) {
			next.meta.Set(key, entry)
		}
	}
	next.hasTypedFields = next.hasTypedFields || w.hasTypedFields // for the volumes that are carried over
	next.carryOverVolumes(w)
	next.carryOverLaunches(w)
	next.setMeta(MetaReplaced, []byte("1"))
	next.replaced = true
	*w = *next
}

func (s *ReplaceState) encode(e *codec.Encoder) {
	e.Bytes(s.RequestID)
	e.Bytes(s.Name)
	e.Uint(uint64(s.Parts))
	codec.EncodeSlice(e, s.Keep, func(k *string) { e.String(*k) })
	encodeStops(e, s.Stops)
	encodeEvals(e, s.Evals)
}

func (s *ReplaceState) decode(d *codec.Decoder) {
	s.At = d.Base
	s.RequestID = string(d.Bytes())
	s.Name = string(d.Bytes())
	if s.Parts = int(d.Uint()); s.Parts < 0 || s.Parts > maxRestoreParts {
		d.Fail("%d parts", s.Parts)
	}
	s.Keep = codec.DecodeSlice(d, func(k *string) { *k = d.String() })
	s.Stops = decodeStops(d)
	s.Evals = decodeEvals(d)
}
