// This file writes the upper directory of an overlay as the tar archive of an OCI layer.

package builder

import (
	"archive/tar"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/build/buildcontext"
)

const (
	paxXattr       = "SCHILY.xattr."
	whiteoutPrefix = ".wh."
	opaqueMarker   = ".wh..wh..opq"
)

// layerWriter writes one archive.
type layerWriter struct {
	archive *tar.Writer
	inodes  map[uint64]string // the first name of each file with hard links
	buffer  []byte
}

// writeLayer writes a layer. The same directory always gives the same bytes.
func writeLayer(to io.Writer, dir string) error {
	w := &layerWriter{archive: tar.NewWriter(to), inodes: map[uint64]string{}, buffer: make([]byte, 128<<10)}
	err := filepath.WalkDir(dir, func(host string, entry fs.DirEntry, err error) error {
		if err != nil || host == dir {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		return w.add(host, host[len(dir)+1:], info)
	})
	if err != nil {
		return err
	}
	return w.archive.Close()
}

func (w *layerWriter) add(host, name string, info fs.FileInfo) (err error) {
	st := info.Sys().(*syscall.Stat_t)
	h := &tar.Header{Name: name, Mode: int64(st.Mode & 0o7777), Uid: int(st.Uid), Gid: int(st.Gid), ModTime: info.ModTime().Truncate(time.Second)}
	switch kind := info.Mode().Type(); {
	case strings.HasPrefix(info.Name(), whiteoutPrefix):
		return fmt.Errorf("an image cannot contain %q: names that start with %s mark deleted files", "/"+name, whiteoutPrefix)
	case kind == fs.ModeSocket:
		return nil
	case kind&fs.ModeCharDevice != 0 && st.Rdev == 0:
		return w.addMarker(path.Join(path.Dir(name), whiteoutPrefix+info.Name()))
	case kind != fs.ModeDir && st.Nlink > 1 && w.inodes[st.Ino] != "":
		h.Typeflag, h.Linkname = tar.TypeLink, w.inodes[st.Ino]
	case kind == fs.ModeDir:
		h.Typeflag, h.Name = tar.TypeDir, name+"/"
	case kind == fs.ModeSymlink:
		h.Typeflag = tar.TypeSymlink
		h.Linkname, err = os.Readlink(host)
	case kind == fs.ModeNamedPipe:
		h.Typeflag = tar.TypeFifo
	case kind&fs.ModeDevice != 0:
		h.Typeflag, h.Devmajor, h.Devminor = tar.TypeBlock, int64(unix.Major(uint64(st.Rdev))), int64(unix.Minor(uint64(st.Rdev)))
		if kind&fs.ModeCharDevice != 0 {
			h.Typeflag = tar.TypeChar
		}
	default:
		h.Typeflag, h.Size = tar.TypeReg, info.Size()
	}
	if st.Nlink > 1 && !info.IsDir() && h.Typeflag != tar.TypeLink {
		w.inodes[st.Ino] = name
	}
	if err == nil && info.Mode().IsRegular() {
		err = addCapabilities(h, host)
	}
	if err == nil {
		err = w.archive.WriteHeader(h)
	}
	switch {
	case err != nil:
		return err
	case info.IsDir() && isOpaque(host):
		return w.addMarker(path.Join(name, opaqueMarker))
	case h.Size > 0:
		return w.addContent(host)
	}
	return nil
}

func (w *layerWriter) addMarker(name string) error {
	return w.archive.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, ModTime: time.Unix(0, 0)})
}

func (w *layerWriter) addContent(host string) error {
	file, err := os.Open(host)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.CopyBuffer(w.archive, struct{ io.Reader }{file}, w.buffer) // File.WriteTo would allocate another
	return err
}

// addCapabilities records a file's capabilities, the only extended attribute that Docker's layers have.
func addCapabilities(h *tar.Header, host string) error {
	const name = "security.capability"
	all, err := buildcontext.ReadXattrs(host)
	if value, ok := all[name]; ok {
		h.PAXRecords = map[string]string{paxXattr + name: string(value)}
	}
	return err
}

// isOpaque reports whether a directory hides its entries in lower layers.
func isOpaque(host string) bool {
	attribute, value := "trusted.overlay.opaque", make([]byte, 1)
	if userns.RunningInUserNS() {
		attribute = "user.overlay.opaque"
	}
	n, err := unix.Lgetxattr(host, attribute, value)
	return err == nil && n == 1 && value[0] == 'y'
}
