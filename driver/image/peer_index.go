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

// Sight is what a node sees of images that others have. The zero Sight is nothing.
type Sight struct {
	Image *Shared // of the name that was asked for; nil: nobody has it
	// Open reads a layer, packed as layers are; nil if nobody has any. The error wraps fs.ErrNotExist if nobody has this one.
	Open func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error)
	// Costly are layers that engines alone have, which write a whole image for any of them. Ready says that there are others.
	Costly []digest.Digest
	Ready  bool
}

func (s Sight) open(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
	if s.Open == nil {
		return nil, fmt.Errorf("layer %s: no other node has it: %w", layer, os.ErrNotExist)
	}
	return s.Open(ctx, layer)
}

const (
	// maxExportSize is how large an image may be, packed, that another node's engine writes where its registry answers as well.
	maxExportSize = 1 << 30
	// peerPrepareTimeout is how long another node may prepare a layer where the image's registry answers as well.
	peerPrepareTimeout = time.Minute
)

// preferRegistry is what of a sight is worth taking where the registry answers as well: costly layers if they are most of the image, and none that is long in coming.
func (s Sight) preferRegistry(m oci.Manifest, layers []digest.Digest) Sight {
	if s.Open == nil || len(m.Layers) != len(layers) {
		return s
	}
	var all, costly int64
	for i, layer := range layers {
		all += m.Layers[i].Size
		if slices.Contains(s.Costly, layer) {
			costly += m.Layers[i].Size
		}
	}
	var skipped []digest.Digest
	if costly <= all/2 || all > maxExportSize {
		skipped = s.Costly
	}
	if len(skipped) > 0 && !s.Ready {
		return Sight{Image: s.Image}
	}
	open, slow := s.Open, new(atomic.Bool) // an engine was too slow, and would be for other layers
	s.Open = func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
		written := slices.Contains(s.Costly, layer)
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
	return s
}

// idleTimeoutReader reads a layer that comes soon, or not at all: until it comes there is a sign of life now and then.
type idleTimeoutReader struct {
	io.ReadCloser
	deadline  time.Time
	onTimeout func() // is called when it did not come
	read      int
}

func (r *idleTimeoutReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	r.read += n
	if err == nil && r.read < 1<<10 && time.Now().After(r.deadline) { // signs of life are far less
		r.onTimeout()
		err = errors.New("timed out waiting for another node to prepare the layer")
	}
	return n, err
}
