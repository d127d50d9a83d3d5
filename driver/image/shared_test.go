//go:build linux

package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// fakePeers implements [Peers] with a single peer.
type fakePeers struct {
	*Store  // the peer's store; nil if there is no peer
	corrupt func([]byte) []byte
	alike   []string     // names of pushed images
	served  atomic.Int64 // number of layers
}

func (p *fakePeers) Pushed(context.Context, string, string) (*cluster.PushedImage, error) {
	return nil, nil
}

func (p *fakePeers) Alike(context.Context, string, string) []string { return p.alike }

func (p *fakePeers) Part(context.Context, *cluster.PushedImage, cluster.ImagePart) (io.ReadCloser, error) {
	return nil, errors.New("nobody pushed anything")
}

func (p *fakePeers) Look(ctx context.Context, name string, layers []digest.Digest) (s PeerImages) {
	found, has := p.Shares(name, layers)
	s.Image = found
	s.Open = func(_ context.Context, layer digest.Digest) (io.ReadCloser, error) {
		for i := range layers {
			if layers[i] == layer && has[i] {
				var compressed bytes.Buffer
				if err := p.WriteLayer(ctx, layer, &compressed); err != nil {
					return nil, err
				}
				p.served.Add(1)
				if p.corrupt != nil {
					return io.NopCloser(bytes.NewReader(p.corrupt(compressed.Bytes()))), nil
				}
				return io.NopCloser(&compressed), nil
			}
		}
		return nil, os.ErrNotExist
	}
	return s
}

// TestPullUsesPeerLayers checks that public layers come from a peer, as does the whole image if the
// registry is unreachable.
func TestPullUsesPeerLayers(t *testing.T) {
	registry := newTestRegistry(t)
	var asked atomic.Int64
	registry.setOverride(func(w http.ResponseWriter, r *http.Request, h http.Handler) {
		if strings.Contains(r.URL.Path, "/blobs/") {
			asked.Add(1)
		}
		h.ServeHTTP(w, r)
	})
	large := randomString(200_000)
	ref := registry.push(t, "team/app:1", imageOf(t, layerOf(t, dirEntry("etc/", 0o750, 7), fileEntry("etc/a", "a"), fileEntry("large", large), linkEntry("etc/b", "a"), fileEntry("empty", "")),
		layerOf(t, fileEntry("etc/.wh.a", ""), fileEntry("c", "c"))))
	first := openStore(t, t.TempDir(), Settings{})
	mustPull(t, first, ref)
	check := func(what string, s *Store, ref reference.Named) {
		t.Helper()
		got := mustPull(t, s, ref)
		content, err := os.ReadFile(filepath.Join(got.Layers[0], "large"))
		if err != nil || string(content) != large {
			t.Errorf("%s: %d bytes, %v; want the original content", what, len(content), err)
		}
	}
	asked.Store(0)
	others := &fakePeers{Store: first}
	check("with the registry", openStore(t, t.TempDir(), Settings{Neighbours: others}), ref)
	if parts, layers := asked.Load(), others.served.Load(); parts != 0 || layers != 2 {
		t.Errorf("%d blobs from the registry and %d layers from the peer, want 0 and 2", parts, layers)
	}
	others = &fakePeers{Store: first, corrupt: func(compressed []byte) []byte { return compressed[:len(compressed)/2] }}
	check("from a peer that disconnects", openStore(t, t.TempDir(), Settings{Neighbours: others}), ref)

	named, _ := reference.WithDigest(reference.TrimNamed(ref), digest.FromBytes(first.images[mustPull(t, first, ref).ID].Shared.Manifests[0]))
	mustPull(t, first, named)
	other, _ := reference.WithDigest(reference.TrimNamed(ref), digest.FromString("another"))
	first.refs.Names[other.String()] = mustPull(t, first, ref).ID // a peer that serves the wrong image
	registry.Close()
	last := openStore(t, t.TempDir(), Settings{Neighbours: &fakePeers{Store: first}})
	check("without a registry", last, ref)
	check("without a registry, by digest", last, named)
	if _, err := last.Pull(t.Context(), Request{Ref: other}, nil); err == nil {
		t.Error("an image with another digest was accepted")
	}
	if _, err := openStore(t, t.TempDir(), Settings{Neighbours: &fakePeers{Store: first}}).Pull(t.Context(), Request{Ref: ref, Registry: true}, nil); err == nil {
		t.Error("a peer was used although the registry was required")
	}
}

// TestPeerImageMustMatchPlatform rejects an image with the same name for another platform.
func TestPeerImageMustMatchPlatform(t *testing.T) {
	for text, want := range map[string]bool{
		`{"os":"linux","architecture":"` + runtime.GOARCH + `"}`: true, `{}`: true, `{"os":"linux","architecture":"another"}`: false,
		`{"os":"windows","architecture":"` + runtime.GOARCH + `"}`: false, `no JSON`: false,
	} {
		config := []byte(text)
		manifest := fmt.Appendf(nil, `{"schemaVersion":2,"config":{"digest":%q},"layers":[]}`, digest.FromBytes(config))
		s := Shared{Config: config, Manifests: [][]byte{manifest}}
		if got := s.Matches("registry.example/app:1"); got != want {
			t.Errorf("%s: %v, want %v", text, got, want)
		}
		if !s.Matches("registry.example/app@"+digest.FromBytes(manifest).String()) || s.Matches("registry.example/app:1@"+digest.FromString("another").String()) {
			t.Errorf("%s: the image must match only its own digest", text)
		}
	}
}

// TestPeerTransferErrorIsRetryable uses a peer error that would otherwise be permanent.
func TestPeerTransferErrorIsRetryable(t *testing.T) {
	err := PullError(mustParse(t, "app:1"), WrapPeerError(errors.New("no route to host"), driver.Invalidf("write layer: permission denied: not found")))
	if errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "no route to host; another node has the image: write layer") {
		t.Error(err)
	}
}

func TestPrivateImagesAreNotShared(t *testing.T) {
	registry := newTestRegistry(t)
	ref := registry.push(t, "team/secret:1", imageOf(t, layerOf(t, fileEntry("a", "a"))))
	s := openStore(t, t.TempDir(), Settings{})
	if _, err := s.Pull(t.Context(), Request{Ref: ref, Auth: &Credentials{Username: "u", Password: "p"}}, nil); err != nil {
		t.Fatal(err)
	}
	if found, _ := s.Shares(ref.String(), nil); found != nil {
		t.Errorf("a private image is shared: %+v", found)
	}
}

// FuzzRebuildTar checks that no tar-split data can read outside the layer's directory.
func FuzzRebuildTar(f *testing.F) {
	outside := f.TempDir()
	layer := filepath.Join(outside, "layer")
	secret := []byte("what is beside the layer")
	if err := errors.Join(os.Mkdir(layer, 0o755), os.WriteFile(filepath.Join(outside, "secret"), secret, 0o600), os.Symlink("../secret", filepath.Join(layer, "way")),
		os.WriteFile(filepath.Join(layer, "file"), []byte("content"), 0o600)); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte("\x01x\x04file\x07\x00\x00\x00"))
	f.Add([]byte("\x00\x03way\x18"))
	f.Add([]byte("\x00\x09../secret\x18"))
	f.Fuzz(func(t *testing.T, records []byte) {
		var got bytes.Buffer
		rebuildTar(bytes.NewReader(compress(t, records)), layer, &got)
		if bytes.Contains(got.Bytes(), secret) && !bytes.Contains(records, secret) {
			t.Errorf("records %q read a file outside the layer", records)
		}
	})
}

// offlinePeers is a fakePeers whose servers do not respond.
type offlinePeers struct{ fakePeers }

func (*offlinePeers) Pushed(context.Context, string, string) (*cluster.PushedImage, error) {
	return nil, errors.New("no server answers")
}

// TestCachedImageIsUsedWithoutServers checks that tasks can restart while no server can resolve
// their image name.
func TestCachedImageIsUsedWithoutServers(t *testing.T) {
	registry := newTestRegistry(t)
	ref := registry.push(t, "team/app:1", imageOf(t, layerOf(t, fileEntry("a", "a"))))
	s := openStore(t, t.TempDir(), Settings{Neighbours: &offlinePeers{}})
	if _, _, err := s.Pushed(t.Context(), "default", ref, "", Use{}, nil); err == nil {
		t.Error("want an error for an uncached image without servers")
	}
	s.config.Neighbours = nil
	here := mustPull(t, s, ref)
	s.config.Neighbours = &offlinePeers{}
	if _, ok, err := s.Pushed(t.Context(), "default", ref, "", Use{}, nil); ok || err != nil {
		t.Errorf("a registry's image: %v, %v; want false", ok, err)
	}
	if err := s.rememberPushed("default/"+ref.String(), here.ID); err != nil {
		t.Fatal(err)
	}
	if got, ok, err := s.Pushed(t.Context(), "default", ref, "", Use{}, nil); !ok || err != nil || got.ID != here.ID {
		t.Errorf("a pushed image: %v, %v; want the cached one", ok, err)
	}
}

// TestPullErrorSuggestsPushedImages checks that a failed pull lists pushed images with similar
// names.
func TestPullErrorSuggestsPushedImages(t *testing.T) {
	ref, regErr := mustParse(t, "app:2"), driver.Invalidf("no such image")
	gone, end := context.WithCancel(t.Context())
	end()
	late, end := context.WithTimeout(t.Context(), 0)
	defer end()
	for _, c := range []struct {
		ctx  context.Context
		from Peers
		err  error
		want string
	}{
		{t.Context(), &fakePeers{alike: []string{"app:1", "web:2"}}, regErr, `no such image; the images pushed to namespace "shop" include app:1, web:2, but not app:2`},
		{late, &fakePeers{alike: []string{"app:1"}}, regErr, `no such image; the images pushed to namespace "shop" include app:1, but not app:2`},
		{gone, &fakePeers{alike: []string{"app:1"}}, regErr, "no such image"},
		{t.Context(), &fakePeers{}, regErr, "no such image"},
		{t.Context(), nil, regErr, "no such image"},
	} {
		if err := SuggestPushed(c.ctx, c.from, "shop", ref, c.err); !errors.Is(err, driver.ErrInvalid) || err.Error() != c.want {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
	if err := SuggestPushed(t.Context(), &fakePeers{alike: []string{"app:1"}}, "shop", ref, nil); err != nil {
		t.Error(err)
	}
}
