// This file unpacks layers for overlayfs.

package image

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	archive "github.com/moby/go-archive"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/driver"
)

// unpack extracts a layer into dir, with whiteouts in overlayfs format, and writes its tar-split
// data to metaDir. It returns the implied directories, which contain files but have no entry of
// their own. After an error, including a digest mismatch, the caller must discard dir.
func unpack(ctx context.Context, compressed io.Reader, metaDir, dir string, want digest.Digest, onProgress func() error) (implied []string, err error) {
	if err := want.Validate(); err != nil {
		return nil, driver.Invalidf("the image has a layer without a valid digest: %w", err)
	}
	plain, err := decompress(compressed)
	if err != nil {
		return nil, fmt.Errorf("unsupported layer compression: %w", err)
	}
	defer plain.Close()
	const bufferSize = 256 << 10
	inUserNS := userns.RunningInUserNS()
	from, to := io.Pipe()
	extracted := make(chan error, 1)
	go func() {
		filtered := bufio.NewReaderSize(from, bufferSize)
		err := archive.Unpack(filtered, dir, &archive.TarOptions{WhiteoutFormat: archive.OverlayWhiteoutFormat, InUserNS: inUserNS, BestEffortXattrs: true})
		if err == nil {
			_, err = io.Copy(io.Discard, filtered)
		}
		from.CloseWithError(err) // scanLayer returns it
		extracted <- err
	}()
	sum, buffered := want.Algorithm().Hash(), bufio.NewWriterSize(to, bufferSize)
	content := &contextReader{ctx: ctx, onProgress: onProgress, inner: io.TeeReader(plain, sum)}
	implied, err = scanLayer(content, metaDir, newLayerFilter(buffered, inUserNS))
	if err == nil {
		err = buffered.Flush()
	}
	to.CloseWithError(err) // nil means EOF
	if err = cmp.Or(err, <-extracted); err != nil {
		return nil, err
	}
	if got := digest.NewDigest(want.Algorithm(), sum); got != want {
		return nil, fmt.Errorf("the layer's content does not match the image configuration: its digest is %s", got)
	}
	return implied, nil
}

// contextReader fails once its context is canceled, and calls onProgress every 4 MiB.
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

// scanLayer reads a layer to its end, passes its entries to filter, writes its tar-split data to
// metaDir, and returns its implied directories.
func scanLayer(r io.Reader, metaDir string, filter *layerFilter) (_ []string, err error) {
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
		name := path.Clean(strings.TrimLeft(header.Name, "/"))
		if header.Typeflag == tar.TypeDir {
			explicit[name] = true
		}
		if err := t.skipContent(header, name, func() error { return filter.write(header, content) }); err != nil {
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
	if _, err := io.Copy(io.Discard, t); err != nil { // the digest covers trailing padding too
		return nil, err
	}
	return implied, filter.to.Close()
}

// inheritImpliedDirs copies the owner, mode and time of implied directories from the lower layers,
// which are listed topmost first.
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
			if err != nil { // it may be in a lower layer, or behind a link
				missing = append(missing, name)
				continue
			}
			if !info.IsDir() {
				continue
			}
			if here, err := own.Lstat(name); err != nil || !here.IsDir() {
				continue // it is a link in this layer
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
	if err := root.Chmod(name, info.Mode()); err != nil { // after chown, which clears the setuid and setgid bits
		return err
	}
	return root.Chtimes(name, info.ModTime(), info.ModTime())
}
