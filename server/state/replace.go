// This file replaces the state with a backup through the Raft log.

package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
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

func (c *ReplaceState) kind() Kind      { return KindReplaceState }
func (c *ReplaceState) at() int64       { return c.At }
func (c *ReplaceState) request() string { return c.RequestID }

func (c *ReplaceState) apply(w *writer) (Result, error) {
	parts := make([]io.Reader, c.Parts)
	for i := range parts {
		entry, ok := w.meta.Get(partKey(c.Name, i))
		if !ok {
			return Result{}, cluster.Errorf(cluster.CodeConflict, "replace state: part %d of %d no longer exists", i+1, c.Parts)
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
	w.switchTo(next, c.Keep)
	for i := range c.Stops {
		w.stopAlloc(&c.Stops[i])
	}
	w.putEvals(c.Evals)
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
		for _, k := range keep {
			if key == k || strings.HasSuffix(k, "/") && strings.HasPrefix(key, k) {
				return true
			}
		}
		return false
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

func (c *ReplaceState) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	e.Bytes(c.Name)
	e.Uint(uint64(c.Parts))
	codec.EncodeSlice(e, c.Keep, func(k *string) { e.String(*k) })
	encodeStops(e, c.Stops)
	encodeEvals(e, c.Evals)
}

func (c *ReplaceState) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.Name = string(d.Bytes())
	if c.Parts = int(d.Uint()); c.Parts < 0 || c.Parts > maxRestoreParts {
		d.Fail("%d parts", c.Parts)
	}
	c.Keep = codec.DecodeSlice(d, func(k *string) { *k = d.String() })
	c.Stops = decodeStops(d)
	c.Evals = decodeEvals(d)
}
