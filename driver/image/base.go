// This file provides the base images of builds, and stores their layers as parts of pushed images.

package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
)

// BaseImage is a stored image with what a build needs to extend it.
type BaseImage struct {
	Image
	RawConfig []byte

	store   *Store
	request Request
	pushed  *cluster.PushedImage // nil for a registry image
}

// Base fetches and holds the image that a name refers to in a namespace: the pushed one, or else the
// registry's. A stored image that was pulled with credentials may be another namespace's, so unless
// its ID is verifiedID, the registry must first confirm access. notice may be nil.
func (s *Store) Base(ctx context.Context, namespace string, r Request, verifiedID string, notice func(string)) (b *BaseImage, err error) {
	b = &BaseImage{store: s, request: r}
	if s.config.Neighbours != nil {
		if b.pushed, err = ResolvePushed(ctx, s.config.Neighbours, namespace, r.Ref, false); err != nil {
			return nil, fmt.Errorf("check whether image %q was pushed: %w", reference.FamiliarString(r.Ref), err)
		}
	}
	if b.pushed != nil {
		if err = s.fetchPushed(ctx, r, b.pushed, notice); err == nil {
			b.Image, _, err = s.hold(r.Use, b.pushed.ID)
		}
		if err == nil {
			b.RawConfig, err = readPart(ctx, s.config.Neighbours, b.pushed, b.pushed.Parts[0])
		}
		return b, err
	}
	s.mu.Lock()
	cached := s.images[s.idLocked(r.storedName())]
	s.mu.Unlock()
	r.Fresh = r.Fresh || cached.Shared == nil && (cached.Private == nil || cached.ID != verifiedID)
	if b.Image, err = s.Pull(ctx, r, notice); err != nil {
		if missing, ok := errors.AsType[missingImageError](err); ok { // the usual remedies name a task's options
			err = fmt.Errorf("pull image %q: registry %s does not have it for this platform, or denied access: correct the name, run `cluster registry login %[2]s`, or push the image: %w",
				reference.FamiliarString(r.Ref), reference.Domain(r.Ref), missing)
		}
		return nil, SuggestPushed(ctx, s.config.Neighbours, namespace, r.Ref, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch record := s.images[b.ID]; {
	case record.Shared != nil:
		b.RawConfig = record.Shared.Config
	case record.Private != nil:
		b.RawConfig = record.Private.Config
	default:
		return nil, fmt.Errorf("read image %q: its configuration and manifests exceed the limit of %d KB", reference.FamiliarString(r.Ref), maxSharedSize>>10)
	}
	return b, nil
}

// PlatformWarning returns a warning if the image is not for the requested platform, and otherwise "".
func (b BaseImage) PlatformWarning() string {
	if b.request.Platform == "" {
		return b.Image.PlatformWarning()
	}
	if wanted, err := platforms.Parse(b.request.Platform); err == nil && checkPlatform(b.platform, wanted) != nil {
		return fmt.Sprintf("it exists only for %s, so that image is used", platforms.Format(b.platform))
	}
	return ""
}

// StoreLayer stores layer i, whose uncompressed digest is want, in a namespace of a blob store.
func (b *BaseImage) StoreLayer(ctx context.Context, i int, want digest.Digest, to *BlobStore, namespace string) (cluster.ImagePart, error) {
	if b.pushed != nil {
		return b.copyPushedPart(ctx, want, to, namespace)
	}
	part, err := to.Write(ctx, namespace, want, func(w io.Writer) error {
		metadata, err := os.Open(filepath.Join(filepath.Dir(b.Layers[i]), tarSplitFile))
		if err != nil {
			return err
		}
		defer metadata.Close()
		return rebuildTar(metadata, b.Layers[i], w)
	})
	if err == nil || ctx.Err() != nil {
		return part, err
	}
	// An archive that lists a file twice cannot be rebuilt from its files.
	part, downloadErr := to.Write(ctx, namespace, want, func(w io.Writer) error { return b.downloadLayer(ctx, want, w) })
	if downloadErr != nil {
		return part, errors.Join(err, downloadErr)
	}
	return part, nil
}

func (b *BaseImage) copyPushedPart(ctx context.Context, want digest.Digest, to *BlobStore, namespace string) (cluster.ImagePart, error) {
	for _, part := range b.pushed.Parts {
		if part.Digest != want.String() {
			continue
		}
		if to.Has(namespace, part) == part.Size {
			return part, nil
		}
		from, err := b.store.config.Neighbours.Part(ctx, b.pushed, part)
		if err != nil {
			return part, err
		}
		defer from.Close()
		return part, to.Take(ctx, namespace, part, from)
	}
	return cluster.ImagePart{}, fmt.Errorf("the pushed image lacks the layer %s: push it again", want)
}

// downloadLayer writes a layer from the image's registry, uncompressed.
func (b *BaseImage) downloadLayer(ctx context.Context, want digest.Digest, to io.Writer) error {
	found, err := b.request.resolveAt(ctx, b.store.config.Registries)
	if err != nil {
		return err
	}
	defer found.Close()
	for i, layer := range found.Layers() {
		if layer != want || i >= len(found.manifest.Layers) {
			continue
		}
		compressed, err := b.store.blobs.open(ctx, found.endpoints, found.manifest.Layers[i], func(int64, int64) {})
		if err != nil {
			return err
		}
		defer compressed.Close()
		plain, err := Decompress(compressed)
		if err != nil {
			return err
		}
		defer plain.Close()
		_, err = io.Copy(to, plain)
		return err
	}
	return errors.New("the registry now has another image under this name: build with -pull")
}
