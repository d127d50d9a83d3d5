package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// MetaReplaced is there once the state was replaced by an older one; its index is when that was last.
const MetaReplaced = "replaced"

// metaRestorePart begins the keys of the parts of a saved state that is to replace this one.
const metaRestorePart = "replacing/"

// maxRestoreParts is what a damaged number of parts may cost.
const maxRestoreParts = 1 << 20

// ReplaceState replaces the state by a saved one of the same cluster, whose parts were stored before: see PutPart. Like any other command it does so on all
// servers at the same index. What was remembered of requests stays, and so do the facts of Keep.
type ReplaceState struct {
	At        int64
	RequestID string
	Name      string         // of the parts
	Parts     int            // how many there are
	Keep      []string       // keys of facts that stay as they are, and, with a slash at the end, folders of them
	Stops     []cluster.Stop // allocations of the saved state that have ended since
	Evals     []cluster.Evaluation
}

// PutPart is the command that stores a part of a saved state. Parts may be of any size; whoever stores them forgets them if nothing comes of it.
func PutPart(at int64, name string, number int, part []byte) *SetMeta {
	return &SetMeta{At: at, Key: partKey(name, number), Value: part}
}

func partKey(name string, number int) string {
	return fmt.Sprintf("%s%s/%06d", metaRestorePart, name, number)
}

// Parts are the keys of all parts that wait to replace the state.
func (sn *Snapshot) Parts() (keys []string) {
	for key := range sn.Metas(metaRestorePart) {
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
		entry, ok := w.meta.get(partKey(c.Name, i))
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
	w.changes = []Change{{}} // all else is no news beside it
	return Result{}, nil
}

// switchTo goes on as another state.
func (w *writer) switchTo(next *writer, keep []string) {
	next.index, next.at, next.batch = w.index, w.at, w.batch
	next.requests, next.requestAges = w.requests, w.requestAges
	if next.allocs.key == w.allocs.key && next.allocs.isMonotonic() { // no short ID comes back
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
	for key := range next.meta.all() {
		if stays(key) || strings.HasPrefix(key, metaRestorePart) {
			gone = append(gone, key)
		}
	}
	for _, key := range gone {
		next.meta.remove(key)
	}
	for key, entry := range w.meta.all() {
		if stays(key) {
			next.meta.set(key, entry)
		}
	}
	next.carryOverVolumes(w)
	next.carryOverLaunches(w)
	next.setMeta(MetaReplaced, []byte("1"))
	next.replaced = true
	*w = *next
}

func (c *ReplaceState) encode(e *encoder) {
	e.bytes(c.RequestID)
	e.bytes(c.Name)
	e.uint(uint64(c.Parts))
	encodeSlice(e, c.Keep, func(k *string) { e.string(*k) })
	encodeStops(e, c.Stops)
	encodeEvals(e, c.Evals)
}

func (c *ReplaceState) decode(d *decoder) {
	c.At = d.base
	c.RequestID = string(d.bytes())
	c.Name = string(d.bytes())
	if c.Parts = int(d.uint()); c.Parts < 0 || c.Parts > maxRestoreParts {
		d.fail("%d parts", c.Parts)
	}
	c.Keep = decodeSlice(d, func(k *string) { *k = d.string() })
	c.Stops = decodeStops(d)
	c.Evals = decodeEvals(d)
}
