//go:build linux

package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

// limitedWriter fails after the given number of bytes.
type limitedWriter int

func (w *limitedWriter) Write(b []byte) (int, error) {
	if *w -= limitedWriter(len(b)); *w < 0 {
		return 0, errors.New("no more")
	}
	return len(b), nil
}

// TestUnconsumedLayersAreClosed covers an engine that stops reading when the next layer is ready.
func TestUnconsumedLayersAreClosed(t *testing.T) {
	dir, content := t.TempDir(), "what is in the layer"
	c, err := OpenPeerPuller(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	found := &RemoteImage{Shared: Shared{Config: fmt.Appendf(nil, `{"rootfs":{"diff_ids":[%q]}}`, digest.FromString(content))}}
	found.peerLayers.Open = func(context.Context, digest.Digest) (io.ReadCloser, error) {
		return io.NopCloser(strings.NewReader(content)), nil
	}
	room := limitedWriter(1024) // for the configuration
	err = c.Pull(t.Context(), found, "app:1", 0, func(write func(context.Context, io.Writer) error) error { return write(t.Context(), &room) }, func(string) {})
	if err == nil || room >= 0 {
		t.Errorf("error = %v with %d bytes left, want a write error", err, room)
	}
	files, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if of, _ := os.Readlink(file); strings.HasPrefix(of, dir) {
			t.Errorf("%s is still open", of)
		}
	}
}
