// This file is archive.go of version 0.4.0, which the nodes of a mixed cluster still run. Do not change it.

package allocfs

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// An ephemeral disk is transferred as a tar archive with paths relative to the allocation
// directory. Its last entry is releasedEndMarker, so that truncation can be detected.
const releasedEndMarker = "alloc/"

// releasedPack archives subdirectories of dir with their owners, modes and times. It skips sockets,
// FIFOs and devices. The directory must not change during the call.
func releasedPack(to io.Writer, dir string, dirs []string) error {
	out := tar.NewWriter(to)
	for _, directory := range dirs {
		if info, err := os.Lstat(filepath.Join(dir, directory)); err != nil || !info.IsDir() {
			continue // a symlink could lead elsewhere
		}
		err := filepath.WalkDir(filepath.Join(dir, directory), func(file string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			name, err := filepath.Rel(dir, file)
			if err != nil {
				return err
			}
			return packEntry(out, file, filepath.ToSlash(name), entry)
		})
		if err != nil {
			return err
		}
	}
	if err := out.WriteHeader(&tar.Header{Name: releasedEndMarker, Typeflag: tar.TypeDir, Mode: 0o755}); err != nil {
		return err
	}
	return out.Close()
}

func packEntry(out *tar.Writer, file, name string, entry fs.DirEntry) error {
	info, err := entry.Info()
	if err != nil || info.Mode()&(fs.ModeSocket|fs.ModeNamedPipe|fs.ModeDevice|fs.ModeIrregular) != 0 {
		return err
	}
	target := ""
	if info.Mode()&fs.ModeSymlink != 0 {
		if target, err = os.Readlink(file); err != nil {
			return err
		}
	}
	header, err := tar.FileInfoHeader(info, target)
	if err != nil {
		return err
	}
	header.Name, header.Uname, header.Gname, header.Format = name, "", "", tar.FormatPAX // keep numeric IDs: names differ between hosts and containers
	if info.IsDir() {
		header.Name += "/"
	}
	if err := out.WriteHeader(header); err != nil || !info.Mode().IsRegular() {
		return err
	}
	from, err := os.Open(file)
	if err != nil {
		return err
	}
	defer from.Close()
	_, err = io.CopyN(out, from, header.Size)
	return err
}

var errTruncated = errors.New("the stream is truncated")

// releasedUnpack extracts an archive from releasedPack into an empty directory. No entry can escape it.
func releasedUnpack(from io.Reader, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	in := tar.NewReader(from)
	var dirs []*tar.Header // their modes and times are set last, after their content is written
	for {
		header, err := in.Next()
		if err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF) {
			return errTruncated
		}
		if err != nil {
			return err
		}
		if header.Name == releasedEndMarker {
			break
		}
		if err := unpackEntry(root, in, header); err != nil {
			return fmt.Errorf("unpack %.200q: %w", header.Name, err)
		}
		if header.Typeflag == tar.TypeDir {
			dirs = append(dirs, header)
		}
	}
	for i := len(dirs) - 1; i >= 0; i-- {
		if err := restoreMetadata(root, strings.TrimSuffix(dirs[i].Name, "/"), dirs[i]); err != nil {
			return fmt.Errorf("unpack %.200q: %w", dirs[i].Name, err)
		}
	}
	return nil
}

func unpackEntry(root *os.Root, in io.Reader, header *tar.Header) error {
	name := strings.TrimSuffix(header.Name, "/")
	if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return err
	}
	switch header.Typeflag {
	case tar.TypeDir:
		return root.MkdirAll(name, 0o700)
	case tar.TypeSymlink:
		if err := root.Symlink(header.Linkname, name); err != nil {
			return err
		}
		if os.Geteuid() != 0 {
			return nil
		}
		return root.Lchown(name, header.Uid, header.Gid)
	case tar.TypeReg:
		file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(file, in)
		if err = errors.Join(err, file.Close()); err != nil {
			return err
		}
		return restoreMetadata(root, name, header)
	}
	return nil
}

// restoreMetadata sets the owner, mode and modification time.
func restoreMetadata(root *os.Root, name string, header *tar.Header) error {
	if os.Geteuid() == 0 {
		if err := root.Chown(name, header.Uid, header.Gid); err != nil {
			return err
		}
	}
	if err := root.Chmod(name, header.FileInfo().Mode()&(fs.ModePerm|fs.ModeSticky|fs.ModeSetuid|fs.ModeSetgid)); err != nil {
		return err
	}
	return root.Chtimes(name, header.ModTime, header.ModTime)
}
