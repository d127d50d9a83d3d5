// This file has the steps of restores and uploads that write files, which another process can perform.

package volume

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"sync"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// FileWriter writes files into a volume. On success they are synced to disk. Nothing is written after a
// method has returned.
type FileWriter interface {
	// ExtractBackup is like [Read].
	ExtractBackup(ctx context.Context, from io.Reader, dir string) (Sum, error)
	// ExtractUpload extracts the whole of a checked tar archive over the content of dir.
	ExtractUpload(ctx context.Context, archive *os.File, dir string) (Uploaded, error)
}

// Uploaded is the result of an upload.
type Uploaded struct {
	Owned   bool   // the archive has set the owner of the top directory
	Warning string // the metadata that a file server has not stored, or ""
}

// LocalWriter is the FileWriter that works in the calling process.
type LocalWriter struct{}

// ExtractBackup implements [FileWriter].
func (LocalWriter) ExtractBackup(ctx context.Context, from io.Reader, dir string) (Sum, error) {
	return Read(ctx, from, dir)
}

// ExtractUpload implements [FileWriter].
func (LocalWriter) ExtractUpload(ctx context.Context, archive *os.File, dir string) (Uploaded, error) {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return Uploaded{}, err
	}
	defer root.Close()
	x := treecopy.NewExtractor(root)
	x.HardLinks = sync.OnceValue(func() map[string][]string { return listHardLinks(ctx, archive) })
	err = readSpool(ctx, archive, func(h *tar.Header, content io.Reader) error {
		treecopy.DropXattrs(h) // those of other systems cannot be set
		return x.Extract(h, content)
	})
	if err = errors.Join(err, x.Finish()); err != nil {
		return Uploaded{}, fmt.Errorf("only some files were copied: %w", err)
	}
	return Uploaded{Owned: x.HasDir("."), Warning: x.Warning()}, treecopy.SyncFilesystem(dir)
}

// listHardLinks returns the hard links of a stored archive by target, and keeps its read offset.
func listHardLinks(ctx context.Context, spool *os.File) map[string][]string {
	links, from := map[string][]string{}, bufio.NewReader(io.NewSectionReader(spool, 0, math.MaxInt64))
	_ = treecopy.ReadArchive(ctx, from, func(h *tar.Header, _ io.Reader) error { // the extraction reports errors
		if target := path.Clean(h.Linkname); h.Typeflag == tar.TypeLink {
			links[target] = append(links[target], h.Name)
		}
		return nil
	})
	return links
}

// readSpool calls each for every entry of a stored archive, from its start.
func readSpool(ctx context.Context, spool *os.File, each func(*tar.Header, io.Reader) error) error {
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return treecopy.ReadArchive(ctx, bufio.NewReader(spool), each)
}
