//go:build linux

package image

import (
	"fmt"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// twoPlatforms returns an index for the host and for s390x, and the image IDs by architecture.
func twoPlatforms(t *testing.T) (index v1.ImageIndex, ids map[string]v1.Hash) {
	index, ids = empty.Index, map[string]v1.Hash{}
	for _, arch := range []string{runtime.GOARCH, "s390x"} {
		config := &v1.ConfigFile{OS: "linux", Architecture: arch}
		img, err := mutate.ConfigFile(empty.Image, config)
		if err == nil {
			ids[arch], err = img.ConfigName()
		}
		if err != nil {
			t.Fatal(err)
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: config.Platform()}})
	}
	return index, ids
}

func TestArchiveOfTheContainerdStoreHasAllPlatforms(t *testing.T) {
	index, ids := twoPlatforms(t)
	dir := t.TempDir()
	if _, err := layout.Write(dir, mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: index})); err != nil {
		t.Fatal(err)
	}
	for _, listed := range ids {
		writeFile(t, filepath.Join(dir, "manifest.json"), fmt.Appendf(nil, `[{"Config": "blobs/sha256/%s"}]`, listed.Hex))
		for arch, want := range ids {
			source, err := OpenSource(dir, "", arch)
			if err != nil {
				t.Fatal(err)
			}
			if source.Close(); source.Image.ID != want.String() {
				t.Errorf("got the image for %s, want %s", source.Image.Architecture, arch)
			}
		}
	}
}

func TestBaseImagesOfTwoPlatformsAreKeptApart(t *testing.T) {
	s, text := openStore(t, t.TempDir(), Settings{}), newTestRegistry(t).host()+"/app:1"
	index, ids := twoPlatforms(t)
	tag, _ := name.NewTag(text)
	if err := remote.WriteIndex(tag, index); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		for platform, want := range map[string]v1.Hash{"": ids[runtime.GOARCH], "linux/s390x": ids["s390x"]} {
			base, err := s.Base(t.Context(), "default", Request{Ref: mustParse(t, text), Platform: platform}, "", nil)
			if err != nil || base.ID != want.String() || base.PlatformWarning() != "" {
				t.Fatalf("platform %q: got %+v, %v; want image %s", platform, base, err, want)
			}
		}
	}
}
