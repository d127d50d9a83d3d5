// This file stores and serves standby images for the built-in runtime.

package image

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
)

// TaskImage describes the image that holder holds, or else the one named ref. It does not set Access.
func (s *Store) TaskImage(holder string, ref reference.Named) TaskImage {
	s.mu.Lock()
	defer s.mu.Unlock()
	named := s.idLocked(ref.String())
	r := s.images[cmp.Or(s.refs.Holds[holder].Image, named)]
	metadata := cmp.Or(r.Shared, r.Private)
	return TaskImage{Ref: ref, ID: r.ID, Pulled: named != "" && (named == r.ID || metadata != nil), Metadata: metadata, Public: r.Shared != nil}
}

// Has reports whether an image is stored and intact.
func (s *Store) Has(id string) bool {
	_, ok := s.lookup(id)
	return ok && !s.IsDamaged(id)
}

// Import stores an image without a name, and returns its ID. ref is only for notices.
func (s *Store) Import(ctx context.Context, ref reference.Named, from *RemoteImage, notice func(string)) (string, error) {
	id, layers := digest.FromBytes(from.Config), from.Layers()
	if s.Has(id.String()) {
		return id.String(), s.Hold(Use{}, id.String())
	}
	sizes := make([]int64, len(layers))
	open := func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error) {
		if from.Registry() {
			return s.blobs.open(ctx, from.endpoints, from.manifest.Layers[i], progress)
		}
		layer, err := from.peerLayers.open(ctx, layers[i])
		if err != nil {
			return nil, err
		}
		return &progressReader{ReadCloser: layer, progress: progress}, nil
	}
	if from.Registry() {
		sizes = make([]int64, len(from.manifest.Layers)) // add compares the counts
	}
	return id.String(), s.pulls.Do(ctx, ref, "standby "+id.String(), notice, func(ctx context.Context, onProgress func(string)) error {
		return s.add(ctx, id, from.Config, nil, sizes, open, onProgress)
	})
}

// WriteImageLayer is like [Store.WriteLayer] for the i-th layer of any stored image. The caller
// authorizes the receiver.
func (s *Store) WriteImageLayer(ctx context.Context, id string, i int, to io.Writer) error {
	chain := s.chainOf(id)
	if i < 0 || i >= len(chain) {
		return fmt.Errorf("layer %d of image %s: %w", i+1, id, os.ErrNotExist)
	}
	return s.writeLayerIn(ctx, filepath.Join(s.dir, layersDir, chain[i]), to)
}

// unusedLocked is refCounts.unused without the images that are kept for a job.
func (s *Store) unusedLocked(since time.Time) []string {
	return slices.DeleteFunc(s.refs.unused(since), func(id string) bool { return s.config.Standby != nil && s.config.Standby.Keeps(id) })
}
