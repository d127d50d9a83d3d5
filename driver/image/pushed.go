// This file fetches images that were pushed to the cluster.

package image

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
)

// Peers provides access to pushed images and to the layers on other nodes (peers).
// Implementations must be safe for concurrent use.
type Peers interface {
	// Pushed returns the image pushed to the namespace under the full name. A nil result means that
	// the name refers to a registry image.
	Pushed(ctx context.Context, namespace, name string) (*cluster.PushedImage, error)
	// Alike returns the short names of the images pushed to the namespace that resemble the full
	// name.
	Alike(ctx context.Context, namespace, name string) []string
	// Part reads a blob of the image, compressed like a layer.
	Part(ctx context.Context, image *cluster.PushedImage, part cluster.ImagePart) (io.ReadCloser, error)
	// Look asks peers for content that they pulled from registries: the image with the full name,
	// unless name is "", and layers by uncompressed digest.
	Look(ctx context.Context, name string, layers []digest.Digest) PeerImages
}

// Pushed fetches and holds the image most recently pushed to the namespace as ref. It returns false
// if there is none. If reserved is the ID of the image last used for that name, it is used without
// asking the servers.
func (s *Store) Pushed(ctx context.Context, namespace string, ref reference.Named, reserved string, u Use, notice func(string)) (Image, bool, error) {
	if s.config.Neighbours == nil {
		return Image{}, false, nil
	}
	key := namespace + "/" + ref.String()
	s.mu.Lock()
	last := s.refs.Pushed[key]
	_, pulled := s.refs.Names[ref.String()]
	s.mu.Unlock()
	if s.IsDamaged(last) {
		last, pulled = "", false
	}
	if last != "" && last == reserved {
		return s.hold(u, last)
	}
	pushed, err := ResolvePushed(ctx, s.config.Neighbours, namespace, ref, last != "" || pulled)
	if err != nil {
		if last != "" && ctx.Err() == nil { // the servers are unreachable, so use the cached image
			return s.hold(u, last)
		}
		if pulled && ctx.Err() == nil {
			return Image{}, false, nil
		}
		return Image{}, false, fmt.Errorf("check whether image %q was pushed: %w", reference.FamiliarString(ref), err)
	}
	if pushed == nil {
		return Image{}, false, s.rememberPushed(key, "")
	}
	if err := s.fetchPushed(ctx, Request{Ref: ref}, pushed, notice); err != nil {
		return Image{}, true, err
	}
	if err := s.rememberPushed(key, pushed.ID); err != nil {
		return Image{}, true, err
	}
	return s.hold(u, pushed.ID)
}

// fetchPushed stores a pushed image, unless it is stored already.
func (s *Store) fetchPushed(ctx context.Context, r Request, pushed *cluster.PushedImage, notice func(string)) error {
	if err := CheckArchitecture(pushed); err != nil && r.Platform == "" {
		return cause.Image(fmt.Errorf("pull image %q: %w", reference.FamiliarString(r.Ref), err))
	}
	if !s.IsDamaged(pushed.ID) && s.Hold(Use{}, pushed.ID) == nil { // this counts as a use, so it stays until the caller holds it
		return nil
	}
	err := s.pulls.Do(ctx, r.Ref, "pushed "+pushed.ID, notice, func(ctx context.Context, onProgress func(string)) error {
		err := s.pullPushed(ctx, pushed, onProgress)
		if ctx.Err() != nil && err != nil {
			err = context.Cause(ctx)
		}
		return err
	})
	if err != nil {
		return cause.Image(fmt.Errorf("pull image %q from the nodes that store it: %w", reference.FamiliarString(r.Ref), err))
	}
	return nil
}

// ResolvePushed returns the image pushed to the namespace as ref, or nil. Unless the caller has a
// fallback, it retries for a while if the servers are unavailable, because they may be electing a
// leader.
func ResolvePushed(ctx context.Context, from Peers, namespace string, ref reference.Named, hasFallback bool) (*cluster.PushedImage, error) {
	const tries = 10
	for try := 1; ; try++ {
		pushed, err := from.Pushed(ctx, namespace, ref.String())
		if err == nil || hasFallback || try == tries || ctx.Err() != nil || cluster.CodeOf(err) != cluster.CodeUnavailable {
			return pushed, err
		}
		if err := waitForRetry(ctx, time.Second, func() {}); err != nil {
			return nil, err
		}
	}
}

// SuggestPushed adds the names of similar pushed images to a pull error. from may be nil.
func SuggestPushed(ctx context.Context, from Peers, namespace string, ref reference.Named, err error) error {
	if err == nil || from == nil || errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	similar := from.Alike(context.WithoutCancel(ctx), namespace, ref.String()) // even if the pull used up the deadline
	if len(similar) == 0 {
		return err
	}
	return fmt.Errorf("%w; the images pushed to namespace %q include %s, but not %s", err, namespace, strings.Join(similar, ", "), reference.FamiliarString(ref))
}

func (s *Store) hold(u Use, id string) (Image, bool, error) {
	if err := s.Hold(u, id); err != nil {
		return Image{}, true, err
	}
	found, _ := s.lookup(id)
	return found, true, nil
}

func (s *Store) lookup(id string) (Image, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.images[id]
	return s.image(id), ok
}

// rememberPushed persists the ID that a pushed name last resolved to, for when no server is
// reachable. An empty id removes the entry.
func (s *Store) rememberPushed(key, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refs.Pushed[key] == id {
		return nil
	}
	s.refs.Pushed[key] = id
	if id == "" {
		delete(s.refs.Pushed, key)
	}
	return s.saveLocked()
}

func (s *Store) pullPushed(ctx context.Context, pushed *cluster.PushedImage, onProgress func(string)) error {
	config, err := readPart(ctx, s.config.Neighbours, pushed, pushed.Parts[0])
	if err != nil {
		return fmt.Errorf("image configuration: %w", err)
	}
	var sizes []int64
	for _, part := range pushed.Parts[1:] {
		sizes = append(sizes, part.Size)
	}
	return s.add(ctx, digest.Digest(pushed.ID), config, nil, sizes, func(ctx context.Context, i int, progress func(current, total int64)) (io.ReadCloser, error) {
		part := pushed.Parts[i+1]
		from, err := s.config.Neighbours.Part(ctx, pushed, part)
		if err != nil {
			return nil, err
		}
		plain, err := decompress(from) // only the uncompressed size is known
		if err != nil {
			return nil, errors.Join(err, from.Close())
		}
		return &progressReader{ReadCloser: &stackedReadCloser{plain, from}, progress: progress}, nil
	}, onProgress)
}

// progressReader reports how many bytes have been read.
type progressReader struct {
	io.ReadCloser
	progress func(current, total int64)
	read     int64
}

func (r *progressReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	r.read += int64(n)
	r.progress(r.read, 0)
	return n, err
}

// readPart reads a small blob and verifies its digest.
func readPart(ctx context.Context, from Peers, pushed *cluster.PushedImage, part cluster.ImagePart) ([]byte, error) {
	compressed, err := from.Part(ctx, pushed, part)
	if err != nil {
		return nil, err
	}
	defer compressed.Close()
	plain, err := decompress(compressed)
	if err != nil {
		return nil, err
	}
	defer plain.Close()
	content, err := io.ReadAll(io.LimitReader(plain, maxManifestSize+1))
	if err == nil && digest.FromBytes(content).String() != part.Digest {
		err = errors.New("digest mismatch: it was corrupted on a node or in transit")
	}
	return content, err
}

// CheckArchitecture returns an error if the image was built for another architecture.
func CheckArchitecture(pushed *cluster.PushedImage) error {
	if pushed.Architecture == runtime.GOARCH || checkPlatform(oci.Platform{Architecture: pushed.Architecture}, hostPlatform()) == nil {
		return nil
	}
	return driver.Invalidf("the pushed image is for %s, but this node is %s: build and push an image for this architecture under another tag, or exclude such nodes with a constraint on ${attr.cpu.arch}",
		pushed.Architecture, runtime.GOARCH)
}

// WriteArchive writes a pushed image as a `docker save` archive under name, for Docker Engine to
// load.
func WriteArchive(ctx context.Context, to io.Writer, from Peers, pushed *cluster.PushedImage, name string, onProgress func(string)) error {
	config, err := readPart(ctx, from, pushed, pushed.Parts[0])
	if err != nil {
		return fmt.Errorf("image configuration: %w", err)
	}
	var layers []digest.Digest
	var all Progress
	for _, part := range pushed.Parts[1:] {
		layers = append(layers, digest.Digest(part.Digest))
		all.Layer(part.Digest, 0, part.Size, false)
	}
	reclaimSpace(ctx, from, pushed.Size()) // the engine usually shares the agent's disk
	return writeDockerArchive(to, config, name, layers, func(i int) (int64, func(io.Writer) error, error) {
		part := pushed.Parts[i+1]
		return part.Size, func(to io.Writer) error {
			err := copyPart(ctx, to, from, pushed, part, func(have int64) {
				all.Layer(part.Digest, have, part.Size, false)
				onProgress(all.String())
			})
			all.Layer(part.Digest, -1, 0, true)
			return err
		}, nil
	})
}

// writeDockerArchive writes an image as `docker save` does. layer returns a layer's uncompressed
// size and a function that writes it, or a nil function if the engine already has the layer.
func writeDockerArchive(to io.Writer, config []byte, name string, layers []digest.Digest, layer func(i int) (size int64, write func(io.Writer) error, err error)) error {
	type saved struct {
		Config           string
		RepoTags, Layers []string
	}
	one := saved{Config: "config.json", RepoTags: []string{name}, Layers: []string{}}
	archive := tar.NewWriter(to)
	file := func(name string, size int64, write func(io.Writer) error) error {
		if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: size}); err != nil {
			return err
		}
		return write(archive)
	}
	text := func(name string, content []byte) error {
		return file(name, int64(len(content)), func(to io.Writer) error { _, err := to.Write(content); return err })
	}
	if err := text(one.Config, config); err != nil {
		return err
	}
	for i := range layers {
		one.Layers = append(one.Layers, fmt.Sprintf("%d/layer.tar", i))
		size, write, err := layer(i)
		if err == nil && write != nil {
			err = file(one.Layers[i], size, write)
		}
		if err != nil {
			return fmt.Errorf("layer %d of %d: %w", i+1, len(layers), err)
		}
	}
	manifest, err := json.Marshal([]saved{one})
	if err == nil {
		err = text("manifest.json", manifest)
	}
	return errors.Join(err, archive.Close())
}

// copyPart writes the uncompressed content of a blob, and returns an error if its digest does not
// match.
func copyPart(ctx context.Context, to io.Writer, from Peers, pushed *cluster.PushedImage, part cluster.ImagePart, onProgress func(int64)) error {
	compressed, err := from.Part(ctx, pushed, part)
	if err != nil {
		return err
	}
	defer compressed.Close()
	plain, err := decompress(compressed)
	if err != nil {
		return err
	}
	defer plain.Close()
	sum, have := sha256.New(), int64(0)
	content := &contextReader{ctx: ctx, inner: io.TeeReader(plain, sum), onProgress: func() error { have += 4 << 20; onProgress(have); return nil }}
	if _, err := io.Copy(to, content); err != nil {
		return err
	}
	if got := digestOf(sum); got != part.Digest {
		return fmt.Errorf("digest mismatch: got %s, expected %s: the blob was corrupted on a node or in transit", got, part.Digest)
	}
	return nil
}
