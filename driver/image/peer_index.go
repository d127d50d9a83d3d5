// This file decides which layers to fetch from peers instead of the registry.

package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// PeerImages describes the images and layers available from peers. The zero value means none.
type PeerImages struct {
	Image *Shared // the image with the requested name; nil if no peer has it
	// Open reads a compressed layer. It is nil if no peer has any of the layers. The error wraps
	// fs.ErrNotExist if no peer has this one.
	Open func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error)
	// Costly lists the layers that only Docker Engine peers have, which must export a whole image
	// to serve one. Ready is true if other layers are available too.
	Costly []digest.Digest
	Ready  bool
}

func (p PeerImages) open(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
	if p.Open == nil {
		return nil, fmt.Errorf("layer %s: no other node has it: %w", layer, os.ErrNotExist)
	}
	return p.Open(ctx, layer)
}

const (
	// maxExportSize is the largest compressed image that a peer's engine is asked to export while
	// the registry is reachable.
	maxExportSize = 1 << 30
	// peerPrepareTimeout is how long a peer may take to prepare a layer while the registry is
	// reachable.
	peerPrepareTimeout = time.Minute
)

// preferRegistry restricts p for when the registry is reachable. Costly layers are used only if
// they make up most of the image, and slow layers time out.
func (p PeerImages) preferRegistry(m oci.Manifest, layers []digest.Digest) PeerImages {
	if p.Open == nil || len(m.Layers) != len(layers) {
		return p
	}
	var all, costly int64
	for i, layer := range layers {
		all += m.Layers[i].Size
		if slices.Contains(p.Costly, layer) {
			costly += m.Layers[i].Size
		}
	}
	var skipped []digest.Digest
	if costly <= all/2 || all > maxExportSize {
		skipped = p.Costly
	}
	if len(skipped) > 0 && !p.Ready {
		return PeerImages{Image: p.Image}
	}
	open, slow := p.Open, new(atomic.Bool) // an engine timed out, and would for other layers too
	p.Open = func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
		written := slices.Contains(p.Costly, layer)
		if slices.Contains(skipped, layer) || written && slow.Load() {
			return nil, fmt.Errorf("layer %s: it is cheaper to pull it from the registry: %w", layer, os.ErrNotExist)
		}
		from, err := open(ctx, layer)
		if err != nil {
			return nil, err
		}
		return &idleTimeoutReader{ReadCloser: from, deadline: time.Now().Add(peerPrepareTimeout), onTimeout: func() {
			if written {
				slow.Store(true)
			}
		}}, nil
	}
	return p
}

// idleTimeoutReader fails if only keepalives have arrived by the deadline.
type idleTimeoutReader struct {
	io.ReadCloser
	deadline  time.Time
	onTimeout func() // called when the deadline is missed
	read      int
}

func (r *idleTimeoutReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	r.read += n
	if err == nil && r.read < 1<<10 && time.Now().After(r.deadline) { // keepalives add up to far less
		r.onTimeout()
		err = errors.New("timed out waiting for another node to prepare the layer")
	}
	return n, err
}
