package image

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// TestEngineLayersAreUsedOnlyForMostOfImage checks that a peer's engine does not export a large
// image for a small layer while the registry is reachable.
func TestEngineLayersAreUsedOnlyForMostOfImage(t *testing.T) {
	low, high := digest.FromString("low"), digest.FromString("high")
	layers := []digest.Digest{low, high}
	sizes := func(low, high int64) oci.Manifest {
		return oci.Manifest{Layers: []oci.Descriptor{{Size: low}, {Size: high}}}
	}
	for what, c := range map[string]struct {
		of      oci.Manifest
		missing []digest.Digest
		costly  []digest.Digest
		ready   bool
		want    string // the layers taken from the peer
	}{
		"the whole image":             {sizes(90, 10), layers, layers, false, "low high"},
		"a small part":                {sizes(90, 10), layers[1:], layers[1:], false, ""},
		"the large part":              {sizes(10, 90), layers[1:], layers[1:], false, "high"},
		"a small part without engine": {sizes(90, 10), layers[1:], nil, true, "high"},
		"a large image":               {sizes(2<<30, 10), layers, layers, false, ""},
		"the small part of an engine": {sizes(90, 10), layers, layers[1:], true, "low"},
		"a large image, half of it":   {sizes(2<<30, 10), layers, layers[:1], true, "high"},
	} {
		from := PeerImages{Costly: c.costly, Ready: c.ready, Open: func(context.Context, digest.Digest) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader("layer")), nil
		}}.preferRegistry(c.of, layers)
		var got []string
		for _, layer := range c.missing {
			if _, err := from.open(t.Context(), layer); err == nil {
				got = append(got, map[digest.Digest]string{low: "low", high: "high"}[layer])
			}
		}
		if strings.Join(got, " ") != c.want || c.want == "" && from.Open != nil {
			t.Errorf("%s: layers from peers = %q, want %q", what, got, c.want)
		}
	}
}

func TestSlowPeerLayerTimesOut(t *testing.T) {
	read := func(text string, until time.Time) error {
		_, err := io.Copy(io.Discard, &idleTimeoutReader{ReadCloser: io.NopCloser(iotest.OneByteReader(strings.NewReader(text))), deadline: until, onTimeout: func() {}})
		return err
	}
	late := time.Now().Add(-time.Second)
	if err := read(string(emptyFrame), late); err == nil {
		t.Error("keepalives alone prevented the timeout")
	}
	if err := read(string(emptyFrame), time.Now().Add(time.Hour)); err != nil {
		t.Error(err)
	}
	p := &idleTimeoutReader{ReadCloser: io.NopCloser(strings.NewReader(randomString(5000))), deadline: late}
	if _, err := io.Copy(io.Discard, p); err != nil {
		t.Errorf("read a layer that makes progress: %v", err)
	}
}

// keepaliveReader simulates an engine that is still exporting: it yields only keepalives.
type keepaliveReader struct{}

func (keepaliveReader) Read(b []byte) (int, error) {
	time.Sleep(defaultKeepaliveInterval)
	return copy(b, emptyFrame), nil
}

func (keepaliveReader) Close() error { return nil }

// TestSlowEngineTimesOutOnce checks that the timeout is not repeated for each layer.
func TestSlowEngineTimesOutOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layers := []digest.Digest{digest.FromString("low"), digest.FromString("high")}
		from := PeerImages{Costly: layers, Open: func(context.Context, digest.Digest) (io.ReadCloser, error) { return keepaliveReader{}, nil }}.
			preferRegistry(oci.Manifest{Layers: []oci.Descriptor{{Size: 1}, {Size: 1}}}, layers)
		first, err := from.open(t.Context(), layers[0])
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, first); err == nil {
			t.Error("reading from the slow engine succeeded, want a timeout")
		}
		if _, err := from.open(t.Context(), layers[1]); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the next layer: %v, want ErrNotExist", err)
		}
	})
}
