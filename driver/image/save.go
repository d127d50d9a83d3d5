// This file writes a pushed image as a `docker save` archive.

package image

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/cluster"
)

// PartSource opens a part of a pushed image, compressed as a [BlobStore] stores it.
type PartSource func(cluster.ImagePart) (io.ReadCloser, error)

// Save writes a pushed image as `docker save` does: a tar archive that has both a manifest.json and
// an OCI layout. If a source fails, the next one continues. Each part is verified by its digest.
// After an error the output is incomplete and must be discarded.
func Save(to io.Writer, img *cluster.PushedImage, sources []PartSource) error {
	if err := img.Check(); err != nil {
		return err
	}
	archive := tar.NewWriter(to)
	for i, part := range img.Parts {
		if slices.Contains(img.Parts[:i], part) {
			continue
		}
		if err := archive.WriteHeader(&tar.Header{Name: blobPath(digest.Digest(part.Digest)), Size: part.Size, Mode: 0o644}); err != nil {
			return err
		}
		if err := savePart(archive, part, sources); err != nil {
			return err
		}
	}
	if err := writeManifests(archive, img); err != nil {
		return err
	}
	return archive.Close()
}

// savePart writes the uncompressed content of a part.
func savePart(to io.Writer, part cluster.ImagePart, sources []PartSource) error {
	verifier := digest.Digest(part.Digest).Verifier()
	out := &countingWriter{to: io.MultiWriter(to, verifier)}
	var failures []error
	for _, open := range sources {
		err := resumePart(out, part, open)
		switch {
		case out.err != nil:
			return out.err
		case err != nil:
			failures = append(failures, err)
		case !verifier.Verified():
			return fmt.Errorf("read %s: the content does not match its digest: push the image again", part.Digest)
		default:
			return nil
		}
	}
	if len(failures) == 0 {
		return fmt.Errorf("read %s: no node has it", part.Digest)
	}
	return fmt.Errorf("read %s: %w", part.Digest, errors.Join(failures...))
}

// resumePart copies the bytes of the part that out has not received yet.
func resumePart(out *countingWriter, part cluster.ImagePart, open PartSource) error {
	compressed, err := open(part)
	if err != nil {
		return err
	}
	defer compressed.Close()
	content, err := decompress(compressed)
	if err != nil {
		return err
	}
	defer content.Close()
	if _, err = io.CopyN(io.Discard, content, out.written); err == nil {
		_, err = io.CopyN(out, content, part.Size-out.written)
	}
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// countingWriter counts what is written and keeps the write error, to tell it from a read error.
type countingWriter struct {
	to      io.Writer
	written int64
	err     error
}

func (w *countingWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.written, w.err = w.written+int64(n), err
	return n, err
}

// writeManifests writes the files that describe the image, for Docker and for OCI tools.
func writeManifests(archive *tar.Writer, img *cluster.PushedImage) error {
	describe := func(mediaType string, part cluster.ImagePart) oci.Descriptor {
		return oci.Descriptor{MediaType: mediaType, Digest: digest.Digest(part.Digest), Size: part.Size}
	}
	version := specs.Versioned{SchemaVersion: 2}
	manifest := oci.Manifest{Versioned: version, MediaType: oci.MediaTypeImageManifest,
		Config: describe(oci.MediaTypeImageConfig, img.Parts[0]), Layers: []oci.Descriptor{}}
	layers := []string{}
	for _, part := range img.Parts[1:] {
		manifest.Layers = append(manifest.Layers, describe(oci.MediaTypeImageLayer, part))
		layers = append(layers, blobPath(digest.Digest(part.Digest)))
	}
	text, err := json.Marshal(manifest)
	if err != nil {
		return err
	}
	entry := oci.Descriptor{MediaType: manifest.MediaType, Digest: digest.FromBytes(text), Size: int64(len(text)),
		Annotations: map[string]string{"io.containerd.image.name": img.Name, oci.AnnotationRefName: img.Name[len(img.Repository())+1:]}}
	for _, file := range []struct {
		name  string
		value any
	}{
		{blobPath(entry.Digest), json.RawMessage(text)},
		{oci.ImageLayoutFile, oci.ImageLayout{Version: oci.ImageLayoutVersion}},
		{oci.ImageIndexFile, oci.Index{Versioned: version, MediaType: oci.MediaTypeImageIndex, Manifests: []oci.Descriptor{entry}}},
		{"manifest.json", []map[string]any{{"Config": blobPath(manifest.Config.Digest), "RepoTags": []string{img.Name}, "Layers": layers}}},
	} {
		content, err := json.Marshal(file.value)
		if err != nil {
			return err
		}
		if err := archive.WriteHeader(&tar.Header{Name: file.name, Size: int64(len(content)), Mode: 0o644}); err != nil {
			return err
		}
		if _, err := archive.Write(content); err != nil {
			return err
		}
	}
	return nil
}
