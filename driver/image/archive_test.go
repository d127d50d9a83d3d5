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
	oci "github.com/opencontainers/image-spec/specs-go/v1"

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
			t.Errorf("%s: %+v, %v", file, got, err)
		}
	}
	other := filepath.Join(dirPath, "notes.txt")
	if err := os.WriteFile(other, []byte(strings.Repeat("notes\n", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openStore(t, t.TempDir(), Settings{}).Load(t.Context(), other, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "not a `docker save` archive") {
		t.Errorf("a file that is none: %v", err)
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

func TestChoosePlatform(t *testing.T) {
	for _, c := range []struct{ there, machine, want string }{
		{"linux/amd64 linux/arm64", "linux/arm64", "linux/arm64"},
		{"linux/arm/v5 linux/arm/v7 linux/arm/v6", "linux/arm", "linux/arm/v7"},
		{"linux/amd64/v3 linux/amd64", "linux/amd64", "linux/amd64"},
		{"linux/arm64/v8 unknown/unknown", "linux/arm64", "linux/arm64/v8"},
		{"linux/amd64 windows/amd64", "linux/riscv64", "not available for linux/riscv64, only for linux/amd64, windows/amd64"},
	} {
		var all []oci.Descriptor
		for one := range strings.FieldsSeq(c.there) {
			part := append(strings.Split(one, "/"), "")
			all = append(all, oci.Descriptor{Platform: &oci.Platform{OS: part[0], Architecture: part[1], Variant: part[2]}})
		}
		goos, arch, _ := strings.Cut(c.machine, "/")
		one, err := choosePlatform(all, goos, arch)
		got := ""
		if err != nil {
			got = err.Error()
		} else {
			got = strings.TrimSuffix(one.Platform.OS+"/"+one.Platform.Architecture+"/"+one.Platform.Variant, "/")
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s of %s: %s, want %s", c.machine, c.there, got, c.want)
		}
	}
}
