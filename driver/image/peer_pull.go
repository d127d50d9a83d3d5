// This file pulls images into Docker Engine with layers from other nodes (peers).

package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/driver"
)

// PeerPuller pulls registry images into Docker Engine, using layers from peers. It is safe for
// concurrent use.
type PeerPuller struct {
	dir   string
	peers Peers
}

// OpenPeerPuller returns a [PeerPuller] that keeps downloads in dir, which it first clears. The
// result is returned even with an error, and works once dir is writable.
func OpenPeerPuller(dir string, from Peers) (*PeerPuller, error) {
	err := os.RemoveAll(dir)
	if err != nil {
		err = fmt.Errorf("clear the directory for layers from other nodes: %w", err)
	}
	return &PeerPuller{dir: dir, peers: from}, err
}

// Resolve resolves an image name at its registry, without credentials. unreachable reports that the
// registry is unreachable, failing or throttling. The caller must close the result.
func (p *PeerPuller) Resolve(ctx context.Context, r Registries, ref reference.Named) (found *RemoteImage, unreachable bool, err error) {
	return p.ResolveCached(ctx, r, ref, nil)
}

// ResolveCached is like [PeerPuller.Resolve], but downloads no manifest that local has. local may
// be nil.
func (p *PeerPuller) ResolveCached(ctx context.Context, r Registries, ref reference.Named, local *Exports) (found *RemoteImage, unreachable bool, err error) {
	found, err = r.resolve(ctx, ref, nil, func(context.Context) (cached *Shared) {
		if local != nil {
			cached, _ = local.Shares(ref.String(), nil)
		}
		return cached
	}, peerCache(p.peers, ref))
	if err == nil && !found.isPublic() {
		found.Close()
		return nil, false, errors.New("a mirror requires credentials, so its images are not shared with other nodes")
	}
	return found, err != nil && isUnavailable(err), err
}

// ResolveFromPeers returns the image that a peer pulled under this name, or nil if there is none.
func (p *PeerPuller) ResolveFromPeers(ctx context.Context, ref reference.Named) *RemoteImage {
	found := findOnPeers(ctx, p.peers, ref)
	if found == nil {
		return nil
	}
	return &RemoteImage{Shared: *found}
}

// Registry reports whether the image's layers can be downloaded from its registry.
func (r *RemoteImage) Registry() bool { return len(r.endpoints) > 0 }

// Is reports whether an engine's image ID refers to this image. The ID is the digest of the
// configuration, a manifest or an index.
func (r *RemoteImage) Is(id string) bool {
	return id != "" && slices.ContainsFunc(slices.Concat(r.Manifests, [][]byte{r.Config}), func(text []byte) bool { return digest.FromBytes(text).String() == id })
}

// CommonBaseLayers returns how many of the image's lowest layers match the start of others.
func (r *RemoteImage) CommonBaseLayers(others []string) (n int) {
	for i, layer := range r.Layers() {
		if i >= len(others) || others[i] != layer.String() {
			break
		}
		n++
	}
	return n
}

// FindLayers reports whether any of the image's layers are worth fetching from peers. It skips the
// lowest baseLayers layers, which the engine has.
func (p *PeerPuller) FindLayers(ctx context.Context, found *RemoteImage, baseLayers int) bool {
	missing := found.Layers()[baseLayers:]
	if len(missing) > 0 {
		found.peerLayers = p.peers.Look(ctx, "", missing)
		if found.Registry() {
			found.peerLayers = found.peerLayers.preferRegistry(found.manifest, found.Layers())
		}
	}
	return found.peerLayers.Open != nil
}

// Pull passes load a `docker save` archive of the image under name, without its lowest baseLayers
// layers. Layers come from peers if [PeerPuller.FindLayers] found them there, and otherwise from
// the registry.
func (p *PeerPuller) Pull(ctx context.Context, found *RemoteImage, name string, baseLayers int, load func(write func(context.Context, io.Writer) error) error, onProgress func(string)) error {
	layers := found.Layers()
	if found.Registry() && len(found.manifest.Layers) != len(layers) {
		return driver.Invalidf("the image has %d layers, but its configuration lists %d", len(found.manifest.Layers), len(layers))
	}
	if _, err := chainIDs(layers); err != nil {
		return err
	}
	if err := os.MkdirAll(p.dir, 0o700); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(p.dir, "image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	from := &blobDownloader{dir: dir, stallTimeout: registryTimeout}
	var all Progress
	for _, layer := range layers[baseLayers:] {
		all.Layer(layer.String(), 0, 0, false)
	}
	fetch := func(ctx context.Context, i int) (*tempBlob, error) {
		progress := func(current, total int64) {
			all.Layer(layers[i].String(), current, total, false)
			onProgress(all.String())
		}
		compressed, err := found.peerLayers.open(ctx, layers[i])
		if err == nil {
			var file *tempBlob
			if file, err = spoolLayer(ctx, dir, layers[i], &progressReader{ReadCloser: compressed, progress: progress}); err == nil {
				return file, nil
			}
		}
		if !found.Registry() || ctx.Err() != nil {
			return nil, err
		}
		compressed, otherErr := from.open(ctx, found.endpoints, found.manifest.Layers[i], progress)
		if otherErr != nil {
			return nil, errors.Join(otherErr, err)
		}
		return spoolLayer(ctx, dir, layers[i], compressed)
	}
	return load(func(ctx context.Context, to io.Writer) error {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(maxParallelLayers + 1) // plus one for the writer
		ready := make([]chan *tempBlob, len(layers))
		for i := range ready {
			ready[i] = make(chan *tempBlob)
		}
		group.Go(func() error {
			var next *tempBlob // the layer to write next
			defer func() {
				if next != nil {
					next.Close()
				}
			}()
			return writeDockerArchive(to, found.Config, name, layers, func(i int) (int64, func(io.Writer) error, error) {
				if i < baseLayers {
					return 0, nil, nil
				}
				select {
				case next = <-ready[i]:
					info, err := next.Stat()
					if err != nil {
						return 0, nil, err
					}
					return info.Size(), func(to io.Writer) error {
						_, err := io.Copy(to, &contextReader{ctx: ctx, inner: next, onProgress: func() error { onProgress(all.String()); return nil }})
						all.Layer(layers[i].String(), -1, 0, true)
						err = errors.Join(err, next.Close())
						next = nil
						return err
					}, nil
				case <-ctx.Done():
					return 0, nil, context.Cause(ctx)
				}
			})
		})
		for i := baseLayers; i < len(layers) && ctx.Err() == nil; i++ {
			group.Go(func() error {
				file, err := fetch(ctx, i)
				if err != nil {
					return fmt.Errorf("layer %d of %d: %w", i+1, len(layers), err)
				}
				select {
				case ready[i] <- file: // unbuffered, so the disk holds only the layers being fetched or written
					return nil
				case <-ctx.Done():
					return errors.Join(context.Cause(ctx), file.Close())
				}
			})
		}
		return group.Wait()
	})
}

// spoolLayer decompresses a layer to a temporary file, because a tar header needs the size in
// advance. It reads compressed to the end and closes it.
func spoolLayer(ctx context.Context, dir string, layer digest.Digest, compressed io.ReadCloser) (_ *tempBlob, err error) {
	defer compressed.Close()
	content, err := decompress(compressed)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	file, err := os.CreateTemp(dir, "layer-")
	if err != nil {
		return nil, err
	}
	blob := &tempBlob{File: file, release: func() {}}
	sum := layer.Algorithm().Hash()
	_, err = io.Copy(io.MultiWriter(file, sum), &contextReader{ctx: ctx, inner: content, onProgress: func() error { return CheckDiskSpace(dir, 0) }})
	if got := digest.NewDigest(layer.Algorithm(), sum); err == nil && got != layer {
		err = fmt.Errorf("digest mismatch: got %s, expected %s: the layer was corrupted by the sender or in transit", got, layer)
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(cmp.Or(diskFullError(err, dir), err), blob.Close())
	}
	return blob, nil
}
