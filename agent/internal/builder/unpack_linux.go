// This file extracts the archives of ADD. All of it runs in a chroot.

package builder

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/buildcontext"
)

// unpack extracts a file into the directory dest, if its content is a tar archive, compressed or not.
func (w *fileWriter) unpack(match fileSet, dest string) (isArchive bool, err error) {
	file, err := match.open(match.files[0])
	if err != nil {
		return false, err
	}
	defer file.Close()
	// Copying an archive that cannot be read would leave its files out of the image.
	unreadable := func(err error) error {
		return fmt.Errorf("extract %q: %w: the file is damaged or uses an unsupported compression option: COPY it, and extract it with RUN", match.files[0].Name, err)
	}
	plain, err := image.Decompress(file)
	if err != nil {
		return false, unreadable(err)
	}
	defer plain.Close()
	content := bufio.NewReader(plain)
	start, err := content.Peek(tarHeaderSize)
	if err != nil && err != io.EOF {
		return false, unreadable(err)
	}
	hasMagic := len(start) == tarHeaderSize && (bytes.HasPrefix(start[tarMagicOffset:], []byte("ustar\x00")) || bytes.HasPrefix(start[tarMagicOffset:], []byte("ustar  \x00")))
	archive := tar.NewReader(content)
	header, err := archive.Next()
	if err != nil && hasMagic {
		return false, unreadable(err)
	}
	if err != nil {
		return false, nil
	}
	own := &fileWriter{ctx: w.ctx, tree: w.tree, owner: w.owner} // --chmod does not apply
	if dest, err = own.makeDirs(dest); err == nil {
		err = own.extractInto(dest, archive, header)
	}
	if err != nil {
		return true, fmt.Errorf("extract %q: %w", match.files[0].Name, err)
	}
	return true, nil
}

const tarHeaderSize, tarMagicOffset = 512, 257

// extractInto makes dest the thread's root directory while it extracts, so that links resolve
// within it, as in Docker.
func (w *fileWriter) extractInto(dest string, archive *tar.Reader, header *tar.Header) (err error) {
	tree, err := buildcontext.OpenImage(dest)
	if err != nil {
		return err
	}
	defer tree.Close()
	if err := unix.Chroot(dest); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, unix.Chroot(".")) }() // the working directory is still the image's root
	return (&fileWriter{ctx: w.ctx, tree: tree, owner: w.owner}).extract(archive, header)
}

// extract extracts an archive whose first header has been read.
func (w *fileWriter) extract(archive *tar.Reader, header *tar.Header) (err error) {
	var dirs []buildcontext.File
	for count := 0; err == nil; header, err = archive.Next() {
		f := describeEntry(header)
		if header.Typeflag == tar.TypeXGlobalHeader || f.Path == "." {
			continue
		}
		if count++; count > buildcontext.MaxFiles {
			return fmt.Errorf("the archive exceeds the limit of %d files: extract it with RUN", buildcontext.MaxFiles)
		}
		if err := w.extractFile(f, archive); err != nil {
			return err
		}
		if f.Mode.IsDir() {
			dirs = append(dirs, buildcontext.File{Path: f.Path, Mode: f.Mode, ModTime: f.ModTime, ModNanos: f.ModNanos})
		}
	}
	if err != io.EOF {
		return err
	}
	return setDirTimes(dirs, "/")
}

// extractFile creates an entry. It replaces an existing file, and merges directories.
func (w *fileWriter) extractFile(f buildcontext.File, content io.Reader) error {
	name := path.Join("/", f.Path)
	if info, err := os.Stat(path.Dir(name)); err != nil || !info.IsDir() {
		asRoot := &fileWriter{tree: w.tree} // as in Docker, --chown applies only to the entries
		if _, err := asRoot.makeDirs(path.Dir(name)); err != nil {
			return err
		}
	}
	if existing, err := os.Lstat(name); err == nil && !(existing.IsDir() && f.Mode.IsDir()) {
		if err := os.RemoveAll(name); err != nil {
			return err
		}
	}
	return w.create(f, "/", content)
}

// describeEntry converts a header. Its paths cannot lead above the destination by "..".
func describeEntry(h *tar.Header) buildcontext.File {
	local := func(name string) string { return path.Join(".", path.Join("/", name)) }
	f := buildcontext.File{Path: local(h.Name), Mode: h.FileInfo().Mode(), ModTime: h.ModTime.Unix(), ModNanos: h.ModTime.Nanosecond(), UID: h.Uid, GID: h.Gid,
		Link: h.Linkname, Device: unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))}
	if h.Typeflag == tar.TypeLink {
		f.HardLink = local(h.Linkname)
	}
	for key, value := range h.PAXRecords {
		if name, ok := strings.CutPrefix(key, paxXattr); ok && buildcontext.IsCopiedXattr(name) {
			if f.Xattrs == nil {
				f.Xattrs = map[string][]byte{}
			}
			f.Xattrs[name] = []byte(value)
		}
	}
	return f
}
