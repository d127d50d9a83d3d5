// This file shares the store's public images with other nodes.

package image

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/distribution/reference"
	"github.com/klauspost/compress/zstd"
	docker "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// Shared is the image metadata that nodes exchange. The image was pulled without credentials, so
// any node may have it.
type Shared struct {
	Config []byte
	// Manifests is the chain from the image's digest to its configuration. The digest is that of
	// the first entry.
	Manifests [][]byte
}

// Layers returns the digests of the uncompressed layers, lowest first.
func (s *Shared) Layers() []digest.Digest {
	var info docker.DockerOCIImage
	if json.Unmarshal(s.Config, &info) != nil {
		return nil
	}
	return info.RootFS.DiffIDs
}

// Matches reports whether the image is valid for a full name on this host. It must match the name's
// digest, or without one, this host's platform, because nodes can have different architectures.
func (s *Shared) Matches(name string) bool {
	ref, err := Parse(name)
	if err != nil {
		return false
	}
	if named, ok := ref.(reference.Digested); ok {
		_, ok := s.manifestFor(named.Digest())
		return ok
	}
	if len(s.Manifests) > 0 { // the index may have a better image for this host than for the peer
		if _, ok := s.manifestFor(digest.FromBytes(s.Manifests[0])); !ok {
			return false
		}
	}
	var info docker.DockerOCIImage
	return json.Unmarshal(s.Config, &info) == nil && checkPlatform(info.Platform, hostPlatform()) == nil
}

// manifestFor returns the image's manifest, if the digest resolves to this image on this platform.
func (s *Shared) manifestFor(want digest.Digest) (m oci.Manifest, ok bool) {
	for _, text := range s.Manifests {
		if want.Validate() != nil || want.Algorithm().FromBytes(text) != want {
			return m, false
		}
		var index oci.Index
		if json.Unmarshal(text, &index) == nil && len(index.Manifests) > 0 {
			one, err := choosePlatform(index.Manifests, hostPlatform())
			if err != nil {
				return m, false
			}
			want = one.Digest
			continue
		}
		ok = readManifest(text, &m) == nil && m.Config.Digest == digest.FromBytes(s.Config)
		return m, ok
	}
	return m, false
}

// maxSharedSize limits the metadata of a shared image, in bytes.
const maxSharedSize = 256 << 10

func (s *Shared) size() int {
	size := len(s.Config)
	for _, text := range s.Manifests {
		size += len(text)
	}
	return size
}

// keepMetadata stores the metadata that an image was pulled with, so that later pulls need only a
// HEAD request. A public image also becomes available to peers.
func (s *Store) keepMetadata(id digest.Digest, found Shared, public bool) error {
	if found.size() > maxSharedSize {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.images[id.String()]
	if !ok {
		return nil
	}
	if public {
		r.Shared = &found
	} else {
		r.Private = &found
	}
	s.images[id.String()] = r
	return s.writeJSON(filepath.Join(imagesDir, id.Encoded()), r)
}

// localCache returns the cache of the metadata that the store has under a name.
func (s *Store) localCache(ref reference.Named) metadataCache {
	return func(context.Context) *Shared {
		s.mu.Lock()
		defer s.mu.Unlock()
		r := s.images[s.idLocked(ref.String())]
		return cmp.Or(r.Shared, r.Private)
	}
}

// Shares returns the shared image with the full name, if any, and whether this node can serve each
// of the layers. name may be "".
func (s *Store) Shares(name string, layers []digest.Digest) (found *Shared, has []bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found = s.images[s.idLocked(name)].Shared
	dirs := s.sharedLayerDirsLocked(layers)
	for _, layer := range layers {
		has = append(has, dirs[layer] != "")
	}
	return found, has
}

// sharedLayerDirsLocked returns the directories of those layers that can be served to peers.
func (s *Store) sharedLayerDirsLocked(layers []digest.Digest) map[digest.Digest]string {
	dirs := map[digest.Digest]string{}
	if len(layers) == 0 {
		return dirs
	}
	for _, r := range s.images {
		if r.Shared == nil {
			continue
		}
		for i, layer := range r.Shared.Layers() {
			if i >= len(r.Chain) || dirs[layer] != "" || !slices.Contains(layers, layer) {
				continue
			}
			dirPath := filepath.Join(s.dir, layersDir, r.Chain[i])
			if _, err := os.Stat(filepath.Join(dirPath, tarSplitFile)); err == nil {
				dirs[layer] = dirPath
			}
		}
	}
	return dirs
}

// tarSplitFile is the name of the tar-split metadata in a layer's directory.
const tarSplitFile = "trace"

// WriteLayer writes a zstd-compressed layer for a peer. If the layer is not available, it writes
// nothing and the error wraps fs.ErrNotExist.
func (s *Store) WriteLayer(ctx context.Context, layer digest.Digest, to io.Writer) error {
	s.mu.Lock()
	dirPath := s.sharedLayerDirsLocked([]digest.Digest{layer})[layer]
	s.mu.Unlock()
	if dirPath == "" {
		return fmt.Errorf("layer %s: %w", layer, os.ErrNotExist)
	}
	return s.writeLayerIn(ctx, dirPath, to)
}

// writeLayerIn writes the layer that is unpacked in a directory.
func (s *Store) writeLayerIn(ctx context.Context, dirPath string, to io.Writer) error {
	metadata, err := os.Open(filepath.Join(dirPath, tarSplitFile))
	if err != nil {
		return err
	}
	defer metadata.Close()
	return s.layerServer.send(ctx, to, func() error { return nil }, func(to io.Writer) error { return rebuildTar(metadata, filepath.Join(dirPath, "files"), to) })
}

// newTarSplitter creates the tar-split file in a layer's directory. The returned function completes
// and closes it.
func newTarSplitter(from io.Reader, dirPath string) (*tarSplitter, func() error, error) {
	file, err := os.OpenFile(filepath.Join(dirPath, tarSplitFile), os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
	if err != nil {
		return nil, nil, err
	}
	encoder, err := zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	if err != nil {
		return nil, nil, errors.Join(err, file.Close())
	}
	t := &tarSplitter{from: from, to: bufio.NewWriterSize(encoder, 64<<10)}
	return t, func() error { return errors.Join(t.finish(), encoder.Close(), file.Close()) }, nil
}

// findOnPeers returns the image that a peer has under a name, or nil if there is none.
func findOnPeers(ctx context.Context, from Peers, ref reference.Named) *Shared {
	found := from.Look(ctx, ref.String(), nil).Image
	if found != nil && !found.Matches(ref.String()) {
		return nil
	}
	return found
}

// pullFromPeers fetches the image that a peer has under a name. It returns false if there is none.
func (s *Store) pullFromPeers(ctx context.Context, ref reference.Named, onProgress func(string)) (bool, error) {
	found := findOnPeers(ctx, s.config.Neighbours, ref)
	if found == nil {
		return false, nil
	}
	layers := found.Layers()
	peerLayers := s.config.Neighbours.Look(ctx, "", layers)
	id := digest.FromBytes(found.Config)
	err := s.add(ctx, id, found.Config, []string{ref.String()}, make([]int64, len(layers)), func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error) {
		from, err := peerLayers.open(ctx, layers[i])
		if err != nil {
			return nil, err
		}
		return &progressReader{ReadCloser: from, progress: progress}, nil
	}, onProgress)
	if err == nil {
		err = s.keepMetadata(id, *found, true)
	}
	return true, err
}
