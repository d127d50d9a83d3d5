// This file packs files as a container image.

package filetree

import (
	"archive/tar"
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cluster/cluster/internal/files/treecopy"
)

// imageConfig takes the digest of the only layer. The image has no architecture, because it holds
// files for an artifact and is never run.
const imageConfig = `{"architecture":"unknown","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`

// WriteImage writes the sources as an image with one layer, in the format of `docker save`. The
// layer is staged in a temporary file.
func WriteImage(w io.Writer, name string, sources []Source) error {
	layer, err := os.CreateTemp("", "cluster-layer-*.tar")
	if err != nil {
		return fmt.Errorf("create temporary file for the image: %w: set TMPDIR to use another directory", err)
	}
	defer os.Remove(layer.Name())
	defer layer.Close()
	hash := sha256.New()
	buffered := bufio.NewWriter(io.MultiWriter(layer, hash))
	files := treecopy.NewArchiveWriter(buffered)
	files.Plain = true // the image is named after the hash of its files
	if err := Add(files, sources); err != nil {
		return err
	}
	if err := errors.Join(files.Close(), buffered.Flush()); err != nil {
		return err
	}
	manifest, err := json.Marshal([]map[string]any{{"Config": "config.json", "RepoTags": []string{name}, "Layers": []string{"layer.tar"}}})
	if err != nil {
		return err
	}
	text := func(s string) *io.SectionReader { return io.NewSectionReader(strings.NewReader(s), 0, int64(len(s))) }
	archive := tar.NewWriter(w)
	for _, file := range []struct {
		name    string
		content *io.SectionReader
	}{
		{"config.json", text(fmt.Sprintf(imageConfig, hash.Sum(nil)))},
		{"layer.tar", io.NewSectionReader(layer, 0, files.Written())},
		{"manifest.json", text(string(manifest))},
	} {
		if err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: file.name, Mode: 0o644, Size: file.content.Size()}); err != nil {
			return err
		}
		if _, err := io.Copy(archive, file.content); err != nil {
			return err
		}
	}
	return archive.Close()
}
