// This file removes from a layer what must not or cannot be unpacked: foreign extended attributes,
// those of overlayfs, and device nodes in a user namespace.

package image

import (
	"archive/tar"
	"io"
	"path"
	"strings"
)

// layerFilter rewrites a layer's archive for extraction. The layer's digest and tar-split data are
// those of the original.
type layerFilter struct {
	to        *tar.Writer
	noDevices bool
	dropped   map[string]bool // device nodes, to which hard links may follow
	buffer    []byte
}

func newLayerFilter(to io.Writer, noDevices bool) *layerFilter {
	return &layerFilter{to: tar.NewWriter(to), noDevices: noDevices, dropped: map[string]bool{}, buffer: make([]byte, 64<<10)}
}

// write passes on one entry with its content, or drops it.
func (f *layerFilter) write(h *tar.Header, content io.Reader) error {
	name, isDevice := path.Join("/", h.Name), h.Typeflag == tar.TypeChar || h.Typeflag == tar.TypeBlock
	switch {
	case h.Typeflag == tar.TypeXGlobalHeader:
		return nil
	case f.noDevices && isDevice, h.Typeflag == tar.TypeLink && f.dropped[path.Join("/", h.Linkname)]:
		f.dropped[name] = true
		return nil
	}
	delete(f.dropped, name)
	out := &tar.Header{Format: tar.FormatPAX, Typeflag: h.Typeflag, Name: h.Name, Linkname: h.Linkname, Size: h.Size, Mode: h.Mode & 0o7777,
		Uid: h.Uid, Gid: h.Gid, ModTime: h.ModTime, AccessTime: h.AccessTime, PAXRecords: map[string]string{}}
	if isDevice {
		out.Devmajor, out.Devminor = h.Devmajor, h.Devminor
	}
	if h.Typeflag == tar.TypeGNUSparse {
		out.Typeflag = tar.TypeReg
	}
	if h.Typeflag != tar.TypeDir {
		out.Name = strings.TrimRight(h.Name, "/") // the writer rejects it
	}
	for key, value := range h.PAXRecords {
		if attribute, ok := strings.CutPrefix(key, "SCHILY.xattr."); ok && isUnpackedXattr(attribute) {
			out.PAXRecords[key] = value
		}
	}
	if err := f.to.WriteHeader(out); err != nil {
		return err
	}
	_, err := io.CopyBuffer(f.to, content, f.buffer)
	return err
}

// isUnpackedXattr reports whether a layer may set an extended attribute. Linux has four namespaces
// for them, and those of overlayfs would redirect its lookups.
func isUnpackedXattr(name string) bool {
	switch namespace, rest, _ := strings.Cut(name, "."); namespace {
	case "user", "trusted":
		return !strings.HasPrefix(rest, "overlay.")
	case "security", "system":
		return true
	}
	return false
}
