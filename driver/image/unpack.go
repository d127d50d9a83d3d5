package image

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	archive "github.com/moby/go-archive"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/driver"
)

// The first bytes of what is packed by gzip and by zstd.
var gzipMagic, zstdMagic = []byte{0x1f, 0x8b}, []byte{0x28, 0xb5, 0x2f, 0xfd}

func isCompressed(start []byte) bool {
	return bytes.HasPrefix(start, gzipMagic) || bytes.HasPrefix(start, zstdMagic)
}

// decompress reads what a layer is packed as: gzip, zstd, or nothing.
func decompress(r io.Reader) (io.ReadCloser, error) {
	b := bufio.NewReaderSize(r, 256<<10)
	start, err := b.Peek(4)
	switch {
	case err != nil && err != io.EOF:
		return nil, err
	case bytes.HasPrefix(start, gzipMagic):
		return gzip.NewReader(b)
	case bytes.Equal(start, zstdMagic):
		z, err := zstd.NewReader(b, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(256<<20))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	}
	return io.NopCloser(b), nil
}

// unpack makes folders and files of a layer, with what stands for files of lower layers that are gone as overlay wants it. implied are the folders that
// the layer has files in and says nothing of, outer ones first. What is there when it fails, or when the content turns out to be another than its digest
// says, is to be thrown away. The layer's trace goes into a folder beside.
func unpack(ctx context.Context, compressed io.Reader, metaDir, dir string, want digest.Digest, onProgress func() error) (implied []string, err error) {
	if err := want.Validate(); err != nil {
		return nil, driver.Invalidf("the image has a layer without a valid digest: %w", err)
	}
	plain, err := decompress(compressed)
	if err != nil {
		return nil, fmt.Errorf("unsupported layer compression: %w", err)
	}
	defer plain.Close()
	names, listed := io.Pipe()
	type outcome struct {
		implied []string
		sum     digest.Digest
		err     error
	}
	listing := make(chan outcome, 1)
	go func() {
		var o outcome
		sum := want.Algorithm().Hash()
		o.implied, o.err = scanLayer(io.TeeReader(names, sum), metaDir)
		names.CloseWithError(o.err)
		o.sum = digest.NewDigest(want.Algorithm(), sum)
		listing <- o
	}()
	content := &contextReader{ctx: ctx, onProgress: onProgress, inner: io.TeeReader(plain, listed)}
	err = archive.Unpack(content, dir, &archive.TarOptions{WhiteoutFormat: archive.OverlayWhiteoutFormat})
	if err == nil {
		_, err = io.Copy(io.Discard, content) // what follows the last file counts too
	}
	listed.CloseWithError(err) // nil is the end
	o := <-listing
	switch {
	case o.err != nil && err == nil:
		err = o.err
	case err == nil && o.sum != want:
		err = fmt.Errorf("the layer's content does not match the image configuration: its digest is %s", o.sum)
	}
	return o.implied, err
}

// contextReader is a reader that ends with a context, and tells now and then that something moves.
type contextReader struct {
	ctx        context.Context
	inner      io.Reader
	onProgress func() error
	unreported int
}

func (r *contextReader) Read(b []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	n, err := r.inner.Read(b)
	if r.unreported += n; r.unreported >= 4<<20 {
		r.unreported = 0
		if stop := r.onProgress(); stop != nil {
			return n, stop
		}
	}
	return n, err
}

// overlayXattrPrefix are those by which overlay finds files elsewhere. A layer has no business there.
const overlayXattrPrefix = "SCHILY.xattr.trusted.overlay."

// scanLayer reads a layer to its end for the folders that it only implies, and writes its trace into a folder.
func scanLayer(r io.Reader, metaDir string) (_ []string, err error) {
	t, end, err := newTarSplitter(r, metaDir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, end()) }()
	explicit, seen := map[string]bool{".": true}, map[string]bool{}
	var implied []string
	content := tar.NewReader(t)
	for {
		header, err := content.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
		for key := range header.PAXRecords {
			if strings.HasPrefix(key, overlayXattrPrefix) {
				return nil, driver.Invalidf("the layer sets an overlayfs redirect on %q", header.Name)
			}
		}
		name := path.Clean(strings.TrimLeft(header.Name, "/"))
		if header.Typeflag == tar.TypeDir {
			explicit[name] = true
		}
		if err := t.skipContent(header, name, content); err != nil {
			return nil, err
		}
		for parent := path.Dir(name); !seen[parent] && parent != "."; parent = path.Dir(parent) {
			seen[parent] = true
		}
	}
	for name := range seen {
		if !explicit[name] {
			implied = append(implied, name)
		}
	}
	_, err = io.Copy(io.Discard, t)
	return implied, err
}

// inheritImpliedDirs gives the folders that a layer only implies what they are in the layers below, the uppermost first: owner, permissions, time.
func inheritImpliedDirs(dir string, implied, below []string) error {
	if len(implied) == 0 {
		return nil
	}
	own, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer own.Close()
	left := implied
	for _, lower := range below {
		if len(left) == 0 {
			break
		}
		root, err := os.OpenRoot(lower)
		if err != nil {
			return err
		}
		var missing []string
		for _, name := range left {
			info, err := root.Lstat(name)
			if err != nil { // it may be further down, or reached by a link
				missing = append(missing, name)
				continue
			}
			if !info.IsDir() {
				continue
			}
			if here, err := own.Lstat(name); err != nil || !here.IsDir() {
				continue // it is a link here
			}
			if err := copyAttributes(own, name, info); err != nil {
				root.Close()
				return fmt.Errorf("copy the attributes of %q from the lower layer: %w", name, err)
			}
		}
		left = missing
		if err := root.Close(); err != nil {
			return err
		}
	}
	return nil
}

func copyAttributes(root *os.Root, name string, info os.FileInfo) error {
	if uid, gid, ok := ownerOf(info); ok {
		if err := root.Lchown(name, uid, gid); err != nil {
			return err
		}
	}
	if err := root.Chmod(name, info.Mode()); err != nil { // after the owner, which takes special bits away
		return err
	}
	return root.Chtimes(name, info.ModTime(), info.ModTime())
}
