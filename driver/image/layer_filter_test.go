//go:build linux

package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver"
)

func layerArchive(t testing.TB, files ...tarEntry) []byte {
	t.Helper()
	from, err := layerOf(t, files...).Uncompressed()
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(from)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestForeignAndOverlayXattrsAreDropped(t *testing.T) {
	s, entry := openStore(t, t.TempDir(), Settings{}), dirEntry("d", 0o755, 0)
	entry.PAXRecords = map[string]string{}
	for _, name := range strings.Fields("com.apple.provenance trusted.overlay.impure trusted.overlay.redirect trusted.overlay.opaque user.overlay.opaque system.unknown user.kept") {
		entry.PAXRecords["SCHILY.xattr."+name] = "y"
	}
	img := mustPull(t, s, newTestRegistry(t).push(t, "app:1", imageOf(t, layerOf(t, entry))))
	names := make([]byte, 1000)
	n, err := unix.Listxattr(filepath.Join(img.Layers[0], "d"), names)
	if got := strings.Replace(string(names[:max(n, 0)]), "security.selinux\x00", "", 1); err != nil || got != "user.kept\x00" {
		t.Errorf("the attributes are %q, %v; want only user.kept", got, err)
	}
}

// FuzzLayerFilter checks that no device node or overlayfs attribute passes.
func FuzzLayerFilter(f *testing.F) {
	marked := fileEntry("BZh", "text")
	marked.PAXRecords = map[string]string{"SCHILY.xattr.user.overlay.redirect": "/"}
	f.Add(layerArchive(f, marked, tarEntry{tar.Header{Name: "null", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 3}, ""},
		tarEntry{tar.Header{Name: "link", Typeflag: tar.TypeLink, Linkname: "./null"}, ""}))
	f.Fuzz(func(t *testing.T, layer []byte) {
		var out bytes.Buffer
		filter := newLayerFilter(&out, true)
		for from := tar.NewReader(bytes.NewReader(layer)); ; {
			h, err := from.Next()
			if err != nil || h.Size > 1<<20 || filter.write(h, from) != nil {
				break
			}
		}
		for from := tar.NewReader(&out); ; {
			h, err := from.Next()
			if err != nil {
				return
			}
			if h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock || h.Typeflag == tar.TypeLink && filter.dropped["/"+strings.TrimPrefix(h.Linkname, "./")] && h.Name == "link" {
				t.Errorf("device %q passed", h.Name)
			}
			for key := range h.PAXRecords {
				if strings.HasPrefix(key, "SCHILY.xattr.user.overlay.") || strings.HasPrefix(key, "SCHILY.xattr.trusted.overlay.") {
					t.Errorf("attribute %q passed", key)
				}
			}
		}
	})
}

// compressWith compresses content with a program of the host.
func compressWith(t *testing.T, program string, content []byte) []byte {
	t.Helper()
	cmd := exec.Command(program, "-c")
	cmd.Stdin = bytes.NewReader(content)
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestCompressedArchivesAndLayers(t *testing.T) {
	var saved bytes.Buffer
	tag, _ := name.NewTag("app:1")
	if err := tarball.Write(tag, imageOf(t, layerOf(t, fileEntry("a", "a"))), &saved); err != nil {
		t.Fatal(err)
	}
	layer := layerArchive(t, fileEntry("BZh9", "a"))
	if format := compressionOf(layer); format != "" {
		t.Errorf("an uncompressed layer was detected as %s", format)
	}
	for _, program := range []string{"gzip", "xz", "bzip2"} {
		t.Run(program, func(t *testing.T) {
			s, file, compressed := openStore(t, t.TempDir(), Settings{}), filepath.Join(t.TempDir(), "app"), compressWith(t, program, saved.Bytes())
			if _, err := unpack(t.Context(), bytes.NewReader(compressWith(t, program, layer)), t.TempDir(), t.TempDir(), digest.FromBytes(layer), nil); err != nil {
				t.Errorf("unpack a layer: %v", err)
			}
			if err := os.WriteFile(file, compressed, fs.ModePerm); err != nil {
				t.Fatal(err)
			}
			if names, err := s.Load(t.Context(), file, nil); err != nil || len(names) != 1 || len(listEntries(t, s.dir, workDir)) > 0 {
				t.Errorf("load: %v, %v; left %q; want one image and no files", names, err, listEntries(t, s.dir, workDir))
			}
			source, err := OpenSource(file, "", "")
			if err != nil {
				t.Fatal(err)
			}
			source.Close()
			if err := os.Truncate(file, int64(len(compressed)/2)); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Load(t.Context(), file, nil); !errors.Is(err, driver.ErrInvalid) {
				t.Errorf("load a truncated archive: %v, want ErrInvalid", err)
			}
		})
	}
}
