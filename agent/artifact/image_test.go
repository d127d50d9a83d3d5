package artifact

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// fetchImage fetches an image with these layers to local/files. last is the error after them.
func (h *harness) fetchImage(last error, layers ...[]byte) error {
	h.place.Namespace = "shop"
	h.config.ImageLayers = func(_ context.Context, namespace, name string, read func(io.Reader) error) error {
		if namespace != "shop" || name != "team/files:1" {
			h.t.Errorf("requested %s in %s, want team/files:1 in shop", name, namespace)
		}
		for _, layer := range layers {
			if err := read(bytes.NewReader(layer)); err != nil {
				return err
			}
		}
		return last
	}
	return New(h.config).Fetch(h.t.Context(), cluster.Artifact{GetterSource: "image://team/files:1", RelativeDest: "local/files"}, h.place, nil)
}

func TestImageKeepsModesTimesAndLinks(t *testing.T) {
	h, at := newHarness(t), time.Unix(1e9, 0)
	err := h.fetchImage(nil, tarOf(t,
		tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o751, ModTime: at},
		tar.Header{Name: "empty/", Typeflag: tar.TypeDir, Mode: 0o1770, ModTime: at},
		tar.Header{Name: "0/run", Uname: "x", Mode: 0o4750, ModTime: at},
		tar.Header{Name: "0/up", Typeflag: tar.TypeSymlink, Linkname: "../../elsewhere", ModTime: at}))
	if err != nil {
		t.Fatal(err)
	}
	h.expectFiles("local/files/0/run=x", "local/files/0/up->../../elsewhere")
	for name, want := range map[string]fs.FileMode{".": fs.ModeDir | 0o751, "empty": fs.ModeDir | fs.ModeSticky | 0o770, "0/run": 0o750} {
		info, err := os.Lstat(filepath.Join(h.place.Root, "web/local/files", name))
		if err != nil || info.Mode() != want || !info.ModTime().Equal(at) {
			t.Errorf("%s: %v, %v; want mode %v and time %v", name, info, err, want, at)
		}
	}
	if err := h.fetchImage(errors.New("no node has it")); err != nil {
		t.Errorf("it was fetched again: %v", err)
	}
}

func TestImageLayersApplyInOrder(t *testing.T) {
	h := newHarness(t)
	file := func(name, content string) tar.Header { return tar.Header{Name: name, Uname: content} }
	err := h.fetchImage(nil,
		tarOf(t, file("gone/a", "1"), file("opaque/old", "1"), file("changed", "1"), file("was-dir/a", "1"), file("kept", "1")),
		tarOf(t, file(".wh.gone", ""), file("opaque/new", "2"), file("opaque/.wh..wh..opq", ""), file("changed", "2"), file("was-dir", "2")))
	if err != nil {
		t.Fatal(err)
	}
	h.expectFiles("local/files/changed=2", "local/files/kept=1", "local/files/opaque/new=2", "local/files/was-dir=2")
}

func TestBadImageInstallsNothing(t *testing.T) {
	h := newHarness(t)
	link := tar.Header{Name: "up", Typeflag: tar.TypeSymlink, Linkname: "../.."}
	h.expectError(h.fetchImage(errors.New("digest mismatch"), tarOf(t, tar.Header{Name: "a"})), "digest mismatch")
	h.expectError(h.fetchImage(nil, tarOf(t, tar.Header{Name: "../a"})), "escapes")
	h.expectError(h.fetchImage(nil, tarOf(t, link, tar.Header{Name: "up/a"})), `"up"`)
	h.expectError(h.fetchImage(nil, tarOf(t, tar.Header{Name: "null", Typeflag: tar.TypeChar})), "device")
	h.expectFiles()
}
