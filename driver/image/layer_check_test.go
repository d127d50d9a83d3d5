package image

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
)

func TestDamagedLayerIsPulledAgain(t *testing.T) {
	r := newTestRegistry(t)
	ref := r.push(t, "a:1", imageOf(t, layerOf(t, fileEntry("base", "base")), layerOf(t, fileEntry("app", "content"))))
	for name, damage := range map[string]func(layer string) error{
		"emptied file":     func(layer string) error { return os.Truncate(filepath.Join(layer, "files/app"), 0) },
		"deleted file":     func(layer string) error { return os.Remove(filepath.Join(layer, "files/app")) },
		"emptied metadata": func(layer string) error { return os.Truncate(filepath.Join(layer, "layer"), 0) },
		"deleted layer":    os.RemoveAll,
		"older release": func(layer string) error {
			return errors.Join(os.WriteFile(filepath.Join(layer, "layer"), []byte("{}"), 0o600), os.Truncate(filepath.Join(layer, "files/app"), 3))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, t.TempDir(), Settings{})
			pulled := mustPull(t, s, ref)
			if s.Suspect(pulled.ID); s.IsDamaged(pulled.ID) {
				t.Fatal("a new image is damaged, want it intact")
			}
			if err := damage(filepath.Dir(pulled.Layers[1])); err != nil {
				t.Fatal(err)
			}
			if s.Suspect(pulled.ID); !s.IsDamaged(pulled.ID) {
				t.Error("the image is intact, want it damaged")
			}
			if text, err := os.ReadFile(filepath.Join(mustPull(t, s, ref).Layers[1], "app")); string(text) != "content" {
				t.Errorf("file = %q, %v; want %q", text, err, "content")
			}
		})
	}
}

func TestDamagedBlobIsDiscarded(t *testing.T) {
	s, content := &BlobStore{dir: t.TempDir()}, []byte(randomString(100))
	part := cluster.ImagePart{Digest: digest.FromBytes(content).String(), Size: int64(len(content))}
	if err := s.Take(t.Context(), "default", part, bytes.NewReader(content)); err != nil {
		t.Fatal(err)
	}
	s = &BlobStore{dir: s.dir}
	file, err := s.OpenVerified("default", part.Digest)
	if err == nil {
		err = errors.Join(file.Close(), os.Truncate(file.Name(), 50))
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.OpenVerified("default", part.Digest); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("opening a truncated blob = %v, want %v", err, fs.ErrNotExist)
	}
	if have := s.Has("default", part); have != 0 {
		t.Errorf("stored bytes = %d, want 0", have)
	}
}
