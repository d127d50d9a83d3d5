// This file stores blobs that the node itself produces.

package image

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
)

// Write compresses and stores the content that write produces. It must have the digest want, unless
// that is "".
func (s *BlobStore) Write(ctx context.Context, namespace string, want digest.Digest, write func(io.Writer) error) (cluster.ImagePart, error) {
	return s.write(ctx, namespace, want, nil, write)
}

// write implements Write. It adds the blob to the lease, which may be nil, before the blob exists.
func (s *BlobStore) write(ctx context.Context, namespace string, want digest.Digest, lease *Lease, write func(io.Writer) error) (cluster.ImagePart, error) {
	somePath, err := s.path(namespace, digest.FromString("").String()) // validates the namespace
	if err == nil {
		err = os.MkdirAll(filepath.Dir(somePath), 0o700)
	}
	if err != nil {
		return cluster.ImagePart{}, err
	}
	file, err := os.CreateTemp(filepath.Dir(somePath), "new.*") // after a crash, Clean removes it
	if err != nil {
		return cluster.ImagePart{}, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	encoder, err := zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(2), zstd.WithWindowSize(1<<20))
	if err != nil {
		return cluster.ImagePart{}, err
	}
	sum := sha256.New()
	content := &countingWriter{to: contextWriter{ctx, io.MultiWriter(sum, encoder)}}
	buffered := bufio.NewWriterSize(content, 256<<10)
	if err = write(buffered); err == nil {
		err = buffered.Flush()
	}
	if closeErr := encoder.Close(); err == nil {
		err = closeErr
	}
	part := cluster.ImagePart{Digest: digestOf(sum), Size: content.written}
	switch {
	case err != nil:
		return part, err
	case want != "" && part.Digest != want.String():
		return part, fmt.Errorf("digest mismatch: got %s, expected %s", part.Digest, want)
	}
	path, err := s.path(namespace, part.Digest)
	if err = errors.Join(err, file.Sync()); err != nil {
		return part, err
	}
	if lease != nil {
		lease.Add(part)
	}
	if err := os.Link(file.Name(), path); !errors.Is(err, os.ErrExist) { // another node may be reading an existing blob at an offset
		return part, err
	}
	s.Has(namespace, part) // protects it from Clean
	return part, nil
}

// contextWriter fails once its context is canceled.
type contextWriter struct {
	ctx context.Context
	to  io.Writer
}

func (w contextWriter) Write(b []byte) (int, error) {
	if w.ctx.Err() != nil {
		return 0, context.Cause(w.ctx)
	}
	return w.to.Write(b)
}
