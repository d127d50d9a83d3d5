// This file reads an image archive for `cluster image push`.

package image

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"

	docker "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Source is an image archive that is opened for pushing to a cluster.
type Source struct {
	// Image describes the image's architecture and blobs. Its name is not set.
	Image  cluster.PushedImage
	from   *imageArchive
	config []byte
	layers []string
}

// OpenSource opens an image in a `docker save` archive or an OCI layout. If there are several
// images, name selects one by its full name. arch selects from a multi-platform image; "" means
// this host's architecture, or the only one available.
func OpenSource(file, name, arch string) (*Source, error) {
	from, err := openArchive(context.Background(), file, os.TempDir(), func() error { return nil })
	if err != nil {
		return nil, err
	}
	from.arch, from.anyPlatform = arch, arch == ""
	if arch == "" {
		from.arch = runtime.GOARCH
	}
	s := &Source{from: from}
	all, err := from.images()
	if err == nil {
		err = s.selectImage(all, name)
	}
	if err == nil {
		err = s.describe()
	}
	if err == nil && arch != "" && s.Image.Architecture != "" && s.Image.Architecture != arch {
		err = driver.Invalidf("the image is for %s, but %s is required: build it with `docker build --platform linux/%[2]s`", s.Image.Architecture, arch)
	}
	if err != nil {
		from.Close()
		return nil, err
	}
	return s, nil
}

func (s *Source) selectImage(all []archiveImage, name string) error {
	at := slices.IndexFunc(all, func(one archiveImage) bool {
		return slices.ContainsFunc(one.names, func(text string) bool {
			ref, err := Parse(text)
			return err == nil && ref.String() == name
		})
	})
	switch {
	case len(all) == 1:
		at = 0 // regardless of its name
	case len(all) == 0:
		return driver.Invalidf("the archive contains no image")
	case at < 0:
		var names []string
		for _, one := range all {
			names = append(names, one.names...)
		}
		return driver.Invalidf("none of the %d images in the archive is named %s; it contains: %s", len(all), name, strings.Join(names, ", "))
	}
	var err error
	s.layers = all[at].layers
	s.config, err = s.from.readMetadata(all[at].config)
	return err
}

// describe fills in s.Image.
func (s *Source) describe() error {
	var info docker.DockerOCIImage
	if err := json.Unmarshal(s.config, &info); err != nil {
		return driver.Invalidf("the image configuration is not valid JSON: %w", err)
	}
	if info.OS != "" && info.OS != "linux" {
		return driver.Invalidf("the image is for %s, but only Linux containers are supported", info.OS)
	}
	if len(info.RootFS.DiffIDs) != len(s.layers) {
		return driver.Invalidf("the image configuration lists %d layers, but the archive has %d", len(info.RootFS.DiffIDs), len(s.layers))
	}
	id := digest.FromBytes(s.config).String()
	s.Image = cluster.PushedImage{ID: id, Architecture: info.Architecture, Parts: []cluster.ImagePart{{Digest: id, Size: int64(len(s.config))}}}
	for i, of := range info.RootFS.DiffIDs {
		size, err := s.layerSize(i)
		if err != nil {
			return fmt.Errorf("layer %d of %d: %w", i+1, len(s.layers), err)
		}
		s.Image.Parts = append(s.Image.Parts, cluster.ImagePart{Digest: of.String(), Size: size})
	}
	return nil
}

// layerSize returns the uncompressed size of a layer. A compressed layer must be read to measure
// it.
func (s *Source) layerSize(layer int) (int64, error) {
	compressed, err := s.from.open(s.layers[layer])
	if err != nil {
		return 0, err
	}
	defer compressed.Close()
	start, err := bufio.NewReader(compressed).Peek(magicLength)
	if err != nil && err != io.EOF {
		return 0, err
	}
	if size, known := s.from.size(s.layers[layer]); known && compressionOf(start) == "" {
		return size, nil
	}
	plain, err := s.Open(layer + 1)
	if err != nil {
		return 0, err
	}
	defer plain.Close()
	return io.Copy(io.Discard, plain)
}

// Open returns the uncompressed content of a part.
func (s *Source) Open(part int) (io.ReadCloser, error) {
	if part == 0 {
		return io.NopCloser(strings.NewReader(string(s.config))), nil
	}
	compressed, err := s.from.open(s.layers[part-1])
	if err != nil {
		return nil, err
	}
	plain, err := decompress(compressed)
	if err != nil {
		compressed.Close()
		return nil, err
	}
	return &stackedReadCloser{plain, compressed}, nil
}

// stackedReadCloser also closes the underlying reader.
type stackedReadCloser struct {
	io.ReadCloser
	under io.Closer
}

func (c *stackedReadCloser) Close() error {
	c.ReadCloser.Close()
	return c.under.Close()
}

// Close closes the file.
func (s *Source) Close() error { return s.from.Close() }
