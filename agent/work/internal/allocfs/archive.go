// This file transfers an ephemeral disk between nodes, as a tar archive with paths relative to the
// allocation directory.

package allocfs

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// endMarker is the directory in an archive's last entry. Up to 0.4.0, nodes detect truncation by it.
const endMarker = "alloc"

// Pack archives subdirectories of dir with their owners, modes and times. It skips sockets, FIFOs and
// devices. The directory must not change during the call.
//
// With exact, the archive keeps holes and hard links. The receiver must have requested that: up to
// 0.4.0, nodes silently skip hard link entries.
func Pack(to io.Writer, dir string, dirs []string, exact bool) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	var sources []filetree.Source
	for _, name := range dirs {
		found, err := HasDir(root, name)
		if err != nil {
			return err
		}
		if found {
			sources = append(sources, filetree.Source{Path: filepath.Join(dir, name), Name: name})
		}
	}
	archive := treecopy.NewArchiveWriter(to)
	archive.Plain = !exact
	if err := filetree.Add(archive, sources); err != nil {
		return err
	}
	if err := archive.WriteHeader(&treecopy.Entry{Path: endMarker, Kind: tar.TypeDir, Mode: 0o755}, nil); err != nil {
		return err
	}
	return archive.Close()
}

// Unpack extracts an archive from Pack of any version into an empty directory. No entry can escape it.
func Unpack(ctx context.Context, from io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	x := treecopy.NewExtractor(root)
	err = treecopy.ReadArchive(ctx, from, func(h *tar.Header, content io.Reader) error {
		switch h.Typeflag {
		case tar.TypeDir, tar.TypeReg, tar.TypeSymlink, tar.TypeLink:
			treecopy.DropXattrs(h)
			return x.Extract(h, content)
		}
		return fmt.Errorf("unsupported file type %q", h.Typeflag)
	})
	if err != nil {
		return err
	}
	return x.Finish()
}
