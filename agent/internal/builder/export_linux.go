// This file stores a build's result as the parts of a pushed image.

package builder

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

const maxParallelExports = 2

// exporter writes layers to the blob store while later steps run. Only the build's goroutine calls
// its methods.
type exporter struct {
	blobs     *image.BlobStore
	lease     *image.Lease // of the blobs that the image needs
	reclaim   func(ctx context.Context, need int64)
	cache     *namespaceCache
	namespace string
	group     *sync.WaitGroup
	slots     chan struct{}
	byLayer   map[string]*export
}

// export is a layer that is being stored. Its other fields are set before done is closed.
type export struct {
	done chan struct{}
	part cluster.ImagePart
	err  error
}

// start starts to store those layers for which that has not been done.
func (e *exporter) start(ctx context.Context, layers []layer) {
	for _, l := range layers {
		if e.byLayer[l.id] != nil {
			continue
		}
		one := &export{done: make(chan struct{})}
		e.byLayer[l.id] = one
		e.group.Go(func() {
			defer close(one.done)
			e.slots <- struct{}{}
			defer func() { <-e.slots }()
			one.part, one.err = e.store(ctx, l)
		})
	}
}

func (e *exporter) store(ctx context.Context, l layer) (part cluster.ImagePart, err error) {
	key := cacheKey("part", l.id)
	switch {
	case ctx.Err() != nil:
		return part, context.Cause(ctx)
	case e.cache.get(key, &part) && e.has(part):
		return part, nil
	}
	e.reclaim(ctx, diskUsage(ctx, l.dir))
	if l.base != nil {
		e.lease.Add(cluster.ImagePart{Digest: l.id})
		part, err = l.base.stored.StoreLayer(ctx, l.index, digest.Digest(l.id), e.blobs, e.namespace)
	} else {
		part, err = e.lease.Write(ctx, func(w io.Writer) error { return writeLayer(w, l.dir) })
	}
	if err != nil {
		return part, err
	}
	return part, e.cache.put(key, part)
}

// has leases a part, and reports whether it is stored.
func (e *exporter) has(part cluster.ImagePart) bool {
	e.lease.Add(part)
	return e.blobs.Has(e.namespace, part) == part.Size
}

// finish stores the remaining layers and the configuration.
func (e *exporter) finish(ctx context.Context, result snapshot, config dockerfile.Image, platform oci.Platform) (*cluster.PushedImage, error) {
	e.start(ctx, result.layers)
	config.Platform, config.History, config.RootFS = platform, result.history, oci.RootFS{Type: "layers", DiffIDs: []digest.Digest{}}
	if len(result.history) > 0 {
		config.Created = result.history[len(result.history)-1].Created
	}
	parts := []cluster.ImagePart{{}}
	for i, l := range result.layers {
		one := e.byLayer[l.id]
		if <-one.done; one.err != nil {
			return nil, fmt.Errorf("store layer %d of %d: %w", i+1, len(result.layers), one.err)
		}
		parts, config.RootFS.DiffIDs = append(parts, one.part), append(config.RootFS.DiffIDs, digest.Digest(one.part.Digest))
	}
	text, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	if len(text) > cluster.MaxImageConfig {
		return nil, fmt.Errorf("the image configuration exceeds the limit of %d MB: use fewer or shorter labels, variables and ports", cluster.MaxImageConfig>>20)
	}
	parts[0] = cluster.ImagePart{Digest: digest.FromBytes(text).String(), Size: int64(len(text))}
	if !e.has(parts[0]) {
		_, err = e.lease.Write(ctx, func(w io.Writer) error { _, err := w.Write(text); return err })
	}
	if err != nil {
		return nil, fmt.Errorf("store the image configuration: %w", err)
	}
	return &cluster.PushedImage{ID: parts[0].Digest, Architecture: platform.Architecture, Parts: parts}, nil
}
