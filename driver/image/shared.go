package image

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/klauspost/compress/zstd"
	docker "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
)

// Shared is an image as one node tells another of it. It came from a registry that asked for no credentials, so anybody may have it.
type Shared struct {
	Config []byte
	// Manifests lead from the digest that names an image to its configuration, the first being what the digest is of.
	Manifests [][]byte
}

// Layers are the digests of what is in the layers, the lowest first.
func (s *Shared) Layers() []digest.Digest {
	var info docker.DockerOCIImage
	if json.Unmarshal(s.Config, &info) != nil {
		return nil
	}
	return info.RootFS.DiffIDs
}

// Suits reports whether the image is what a complete name means on this machine: by its digest, or else as one for such machines. Nodes may be of several kinds.
func (s *Shared) Suits(name string) bool {
	ref, err := Parse(name)
	if err != nil {
		return false
	}
	if named, ok := ref.(reference.Digested); ok {
		return s.matchesDigest(named.Digest())
	}
	var info docker.DockerOCIImage
	return json.Unmarshal(s.Config, &info) == nil && (info.Architecture == "" || info.Architecture == runtime.GOARCH) && (info.OS == "" || info.OS == "linux")
}

// matchesDigest reports whether the image is what the digest names, on this machine.
func (s *Shared) matchesDigest(want digest.Digest) bool {
	for _, text := range s.Manifests {
		if want.Validate() != nil || want.Algorithm().FromBytes(text) != want {
			return false
		}
		var index oci.Index
		if json.Unmarshal(text, &index) == nil && len(index.Manifests) > 0 {
			one, err := choosePlatform(index.Manifests, runtime.GOOS, runtime.GOARCH)
			if err != nil {
				return false
			}
			want = one.Digest
			continue
		}
		var m oci.Manifest
		return readManifest(text, &m) == nil && m.Config.Digest == digest.FromBytes(s.Config)
	}
	return false
}

// maxSharedSize is how much text an image may have that is told to other nodes.
const maxSharedSize = 256 << 10

func (s *Shared) size() int {
	size := len(s.Config)
	for _, text := range s.Manifests {
		size += len(text)
	}
	return size
}

// share lets other nodes have an image.
func (s *Store) share(id digest.Digest, found Shared) error {
	if found.size() > maxSharedSize {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.images[id.String()]
	if !ok || r.Shared != nil {
		return nil
	}
	r.Shared = &found
	s.images[id.String()] = r
	return s.writeJSON(filepath.Join(imagesDir, id.Encoded()), r)
}

// Shares is the image of a complete name, if other nodes may have it, and whether they can have these layers from here. The name may be "".
func (s *Store) Shares(name string, layers []digest.Digest) (found *Shared, has []bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id, ok := s.refs.Names[name]; ok {
		found = s.images[id].Shared
	}
	dirs := s.sharedLayerDirsLocked(layers)
	for _, layer := range layers {
		has = append(has, dirs[layer] != "")
	}
	return found, has
}

// sharedLayerDirsLocked are the folders of those of the layers that other nodes may have.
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

// tarSplitFile is where a layer's folder has its trace.
const tarSplitFile = "trace"

// WriteLayer writes a layer for another node, packed by zstd. An error before it has written anything wraps fs.ErrNotExist if the layer is not here.
func (s *Store) WriteLayer(ctx context.Context, layer digest.Digest, to io.Writer) error {
	s.mu.Lock()
	dirPath := s.sharedLayerDirsLocked([]digest.Digest{layer})[layer]
	s.mu.Unlock()
	if dirPath == "" {
		return fmt.Errorf("layer %s: %w", layer, os.ErrNotExist)
	}
	metadata, err := os.Open(filepath.Join(dirPath, tarSplitFile))
	if err != nil {
		return err
	}
	defer metadata.Close()
	return s.layerServer.send(ctx, to, func() error { return nil }, func(to io.Writer) error { return rebuildTar(metadata, filepath.Join(dirPath, "files"), to) })
}

// newTarSplitter begins the trace of a layer in its folder.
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

// isUnreachable reports whether a registry could not be asked at all: what one has refused, neighbours do not give instead.
func isUnreachable(err error) bool {
	regErr, answered := errors.AsType[*transport.Error](err)
	return !errors.Is(err, driver.ErrInvalid) && (!answered || regErr.StatusCode >= 500)
}

// Answered reports whether a registry has said something, be it that it is sick.
func Answered(err error) bool {
	_, answered := errors.AsType[*transport.Error](err)
	return answered
}

// findOnPeers is the image that another node has under a name, nil if there is none.
func findOnPeers(ctx context.Context, from Neighbours, ref reference.Named) *Shared {
	found := from.Look(ctx, ref.String(), nil).Image
	if found != nil && !found.Suits(ref.String()) {
		return nil
	}
	return found
}

// pullFromPeers takes an image that another node has under the name. It is false if there is none.
func (s *Store) pullFromPeers(ctx context.Context, ref reference.Named, onProgress func(string)) (bool, error) {
	found := findOnPeers(ctx, s.config.Neighbours, ref)
	if found == nil {
		return false, nil
	}
	layers := found.Layers()
	peerLayers := s.config.Neighbours.Look(ctx, "", layers)
	id := digest.FromBytes(found.Config)
	err := s.add(ctx, id, found.Config, []string{ref.String()}, len(layers), func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error) {
		from, err := peerLayers.open(ctx, layers[i])
		if err != nil {
			return nil, err
		}
		return &progressReader{ReadCloser: from, progress: progress}, nil
	}, onProgress)
	if err == nil {
		err = s.share(id, *found)
	}
	return true, err
}
