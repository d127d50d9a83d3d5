// This file reads the owners, device numbers and extended attributes of an image's files.

package buildcontext

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

func (t *Tree) addImageMetadata(f *File, info fs.FileInfo) (err error) {
	st := info.Sys().(*syscall.Stat_t)
	f.UID, f.GID = int(st.Uid), int(st.Gid)
	if info.Mode()&fs.ModeDevice != 0 {
		f.Device = uint64(st.Rdev)
	}
	if info.IsDir() || info.Mode().IsRegular() { // nothing writes to an image, so the path has no links
		f.Xattrs, err = ReadXattrs(filepath.Join(t.root.Name(), f.origin))
	}
	return err
}

// IsCopiedXattr reports whether a copy keeps an extended attribute: file capabilities and user
// attributes, but not those of overlayfs.
func IsCopiedXattr(name string) bool {
	return name == "security.capability" || strings.HasPrefix(name, "user.") && !strings.HasPrefix(name, "user.overlay.")
}

// ReadXattrs returns the extended attributes of a host path that a copy keeps, or nil.
func ReadXattrs(name string) (all map[string][]byte, err error) {
	size, err := unix.Llistxattr(name, nil)
	if size == 0 || err == unix.ENOTSUP {
		return nil, nil
	}
	const maxXattr = 64 << 10 // the kernel's limit on a list and on a value
	buffer := make([]byte, maxXattr)
	if size, err = unix.Llistxattr(name, buffer); err != nil {
		return nil, fmt.Errorf("list extended attributes: %w", err)
	}
	for attribute := range strings.SplitSeq(string(buffer[:size]), "\x00") {
		if !IsCopiedXattr(attribute) {
			continue
		}
		if size, err = unix.Lgetxattr(name, attribute, buffer); err != nil {
			return nil, fmt.Errorf("read extended attribute %q: %w", attribute, err)
		}
		if all == nil {
			all = map[string][]byte{}
		}
		all[attribute] = append([]byte{}, buffer[:size]...)
	}
	return all, nil
}
