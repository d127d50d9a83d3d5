//go:build linux

package image

import (
	"archive/tar"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cluster/cluster/driver"
)

// TestLoad loads a `docker save` archive, an OCI layout and an archive of that layout.
func TestLoad(t *testing.T) {
	dirPath := t.TempDir()
	i := imageOf(t, layerOf(t, fileEntry("a", "a")), layerOf(t, fileEntry("b", "b")))
	tag, _ := name.NewTag("team/app:1")
	saved, laid := filepath.Join(dirPath, "saved.tar"), filepath.Join(dirPath, "My layout")
	if err := tarball.WriteToFile(saved, tag, i); err != nil {
		t.Fatal(err)
	}
	at, err := layout.Write(laid, empty.Index)
	if err == nil {
		err = at.AppendImage(i)
	}
	if err != nil {
		t.Fatal(err)
	}
	compressed, err := os.Create(filepath.Join(dirPath, "packed.tar"))
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(compressed)
	if err := errors.Join(w.AddFS(os.DirFS(laid)), w.Close(), compressed.Close()); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{saved: "docker.io/team/app:1", laid: "docker.io/local/my-layout:latest", compressed.Name(): "docker.io/local/packed-tar:latest"} {
		s := openStore(t, t.TempDir(), Settings{})
		names, err := s.Load(t.Context(), file, nil)
		if err != nil || len(names) != 1 || names[0].String() != want {
			t.Errorf("%s: %v, %v; want %s", file, names, err, want)
			continue
		}
		got := mustPull(t, s, names[0])
		id, _ := i.ConfigName()
		content, err := os.ReadFile(filepath.Join(got.Layers[1], "b"))
		if got.ID != id.String() || string(content) != "b" {
			t.Errorf("%s: %+v, %v; want image %s", file, got, err, id)
		}
	}
	other := filepath.Join(dirPath, "notes.txt")
	if err := os.WriteFile(other, []byte(strings.Repeat("notes\n", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openStore(t, t.TempDir(), Settings{}).Load(t.Context(), other, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "not a `docker save` archive") {
		t.Errorf("invalid archive: error = %v, want ErrInvalid", err)
	}
}

// TestOpenSourceRejectsWrongArchitecture checks that an explicit architecture is enforced even for
// a single-image archive.
func TestOpenSourceRejectsWrongArchitecture(t *testing.T) {
	file, tag := filepath.Join(t.TempDir(), "saved.tar"), name.MustParseReference("app:1")
	if err := tarball.WriteToFile(file, tag, imageOf(t, layerOf(t, fileEntry("a", "a")))); err != nil {
		t.Fatal(err)
	}
	for arch, want := range map[string]string{"": "", runtime.GOARCH: "", "s390x": "s390x is required"} {
		s, err := OpenSource(file, "docker.io/library/app:1", arch)
		if err == nil {
			s.Close()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("for %q: %v, want %q", arch, err, want)
		}
	}
}
