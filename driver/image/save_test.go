package image

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cluster/cluster/cluster"
)

func TestSave(t *testing.T) {
	const imageName = "docker.io/team/app:1"
	twice := layerOf(t, fileEntry("a", "a"))
	original, saved := filepath.Join(t.TempDir(), "original.tar"), filepath.Join(t.TempDir(), "saved.tar")
	tag, _ := name.NewTag(imageName)
	if err := tarball.WriteToFile(original, tag, imageOf(t, twice, layerOf(t, fileEntry("b", string(compressibleBytes(1<<20)))), twice)); err != nil {
		t.Fatal(err)
	}
	pushed, err := OpenSource(original, imageName, "")
	if err != nil {
		t.Fatal(err)
	}
	defer pushed.Close()
	pushed.Image.Name = imageName
	source := func(damage func(content []byte) []byte) PartSource {
		return func(part cluster.ImagePart) (io.ReadCloser, error) {
			r, err := pushed.Open(slices.Index(pushed.Image.Parts, part))
			if err != nil {
				return nil, err
			}
			defer r.Close()
			content, err := io.ReadAll(r)
			return io.NopCloser(bytes.NewReader(compress(t, damage(content)))), err
		}
	}
	good := source(func(b []byte) []byte { return b })
	truncated := source(func(b []byte) []byte { return b[:len(b)/2] })
	corrupt := source(func(b []byte) []byte { b[0]++; return b })
	down := func(cluster.ImagePart) (io.ReadCloser, error) { return nil, errors.New("node is down") }

	var archive bytes.Buffer
	if err := Save(&archive, &pushed.Image, []PartSource{down, truncated, good}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(saved, archive.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	again, err := OpenSource(saved, imageName, "")
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if !slices.Equal(again.Image.Parts, pushed.Image.Parts) {
		t.Errorf("saved %v, pushed %v; want the same parts", again.Image.Parts, pushed.Image.Parts)
	}
	if layout, err := again.from.ociImages(); err != nil || len(layout) != 1 || len(layout[0].layers) != 3 || layout[0].names[0] != imageName {
		t.Errorf("OCI layout: %+v, %v; want one named image with 3 layers", layout, err)
	}
	if other, err := tarball.ImageFromPath(saved, &tag); err != nil {
		t.Errorf("another implementation cannot read it: %v", err)
	} else if id, _ := other.ConfigName(); id.String() != pushed.Image.ID {
		t.Errorf("another implementation reads image %s, want %s", id, pushed.Image.ID)
	}

	for want, sources := range map[string][]PartSource{
		"does not match its digest": {corrupt}, "unexpected EOF": {truncated}, "node is down": {down}, "no node has it": nil,
	} {
		if err := Save(io.Discard, &pushed.Image, sources); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
