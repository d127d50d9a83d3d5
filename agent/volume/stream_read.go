// This file reads backup streams: it verifies their checksum and extracts them, including sparse
// files.

package volume

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// maxFileSize is the size of the largest file accepted in a stream.
const maxFileSize = 1 << 46

// streamReader reads a backup or sync stream.
type streamReader struct {
	from        io.Reader
	hash        hash.Hash
	bytesRead   int64
	files       int
	maxSize     int64
	incremental bool // global PAX headers name removed files
	skipSync    bool // for tests
	buffer      []byte
}

// Read reads from the stream, and updates the checksum and the byte count.
func (r *streamReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.hash.Write(p[:n])
	r.bytesRead += int64(n)
	return n, err
}

func newStreamReader(from io.Reader) *streamReader {
	return &streamReader{from: from, hash: sha256.New(), maxSize: maxFileSize}
}

// Verify reads a whole stream, checks its checksum and returns its summary.
func Verify(ctx context.Context, from io.Reader) (Sum, error) {
	return newStreamReader(from).readAll(ctx, func(*tar.Header, io.Reader) error { return nil })
}

// Read extracts a stream into an empty directory, and also sets that directory's owner, mode and
// extended attributes. It never follows a link out of the directory. On success the content is
// complete and synced to disk; after an error it is partial. Without root, all files belong to the
// agent's user.
func Read(ctx context.Context, from io.Reader, dir string) (Sum, error) {
	return newStreamReader(from).extractTo(ctx, dir)
}

func (r *streamReader) extractTo(ctx context.Context, dir string) (Sum, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Sum{}, fmt.Errorf("write volume: %w", err)
	}
	defer root.Close()
	r.buffer = make([]byte, chunkSize)
	dirs := map[string]*tar.Header{} // their metadata is applied last, because a mode may forbid writing
	sum, err := r.readAll(ctx, func(h *tar.Header, content io.Reader) error {
		if h.Typeflag == tar.TypeDir {
			dirs[h.Name] = h
			if h.Name == "." {
				return nil
			}
			return root.Mkdir(h.Name, 0o700)
		}
		return r.extractEntry(root, h, content)
	})
	if err != nil {
		return Sum{}, err
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(dirs))) {
		if err := setMetadataByName(root, dirs[name]); err != nil {
			return Sum{}, fmt.Errorf("write volume: %s: %w", name, err)
		}
	}
	if r.skipSync {
		return sum, nil
	}
	if err := syncFilesystem(dir); err != nil {
		return Sum{}, fmt.Errorf("write volume: %w", err)
	}
	return sum, nil
}

// readAll calls each for every entry of a backup stream, and verifies the checksum.
func (r *streamReader) readAll(ctx context.Context, each func(*tar.Header, io.Reader) error) (Sum, error) {
	archive, _, err := r.readHeader(streamMagic)
	if err != nil {
		return Sum{}, err
	}
	return r.readEntries(ctx, archive, each)
}

// readHeader reads the initial global PAX header, whose comment must equal magic.
func (r *streamReader) readHeader(magic string) (*tar.Reader, *tar.Header, error) {
	r.incremental = magic == syncMagic
	archive := tar.NewReader(r)
	first, err := archive.Next()
	if err != nil || first.Typeflag != tar.TypeXGlobalHeader || first.PAXRecords["comment"] != magic {
		if err == nil || errors.Is(err, tar.ErrHeader) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, nil, cluster.Errorf(cluster.CodeInvalid, "read volume backup: the input is not a volume backup, or is from a newer version: "+
				"use a .tar or .tar.zst file that `cluster volume backup` wrote, and decompress other formats first")
		}
		if strings.HasPrefix(err.Error(), errPrefix) {
			return nil, nil, err
		}
		return nil, nil, fmt.Errorf("read volume backup: %w", err)
	}
	return archive, first, nil
}

// readEntries calls each for every remaining entry, and verifies the checksum.
func (r *streamReader) readEntries(ctx context.Context, archive *tar.Reader, each func(*tar.Header, io.Reader) error) (Sum, error) {
	for {
		if err := context.Cause(ctx); err != nil {
			return Sum{}, err
		}
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return r.verifyTrailer()
		}
		if err == nil && !(r.incremental && h.Typeflag == tar.TypeXGlobalHeader) {
			err = r.checkEntry(h)
			r.files++
		}
		if err != nil {
			return Sum{}, corruptError(err)
		}
		if err := each(h, archive); err != nil {
			if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, tar.ErrHeader) {
				return Sum{}, corruptError(err)
			}
			return Sum{}, fmt.Errorf("write volume: %.300s: %w", h.Name, err)
		}
	}
}

// errPrefix starts the errors about a damaged backup, including those of a decompressor that the
// stream is read through.
const errPrefix = "read volume backup: "

func corruptError(err error) error {
	if strings.HasPrefix(err.Error(), errPrefix) {
		return err
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return cluster.Errorf(cluster.CodeInvalid, "read volume backup: it is truncated")
	}
	return cluster.Errorf(cluster.CodeInvalid, "read volume backup: it is corrupt: %w", err)
}

// checkEntry rejects entries that this package never writes, and normalizes the name.
func (r *streamReader) checkEntry(h *tar.Header) error {
	name := path.Clean(h.Name)
	if !filepath.IsLocal(name) || strings.ContainsRune(name, 0) {
		return fmt.Errorf("unexpected file %.100q", h.Name)
	}
	h.Name = name
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeDir, tar.TypeSymlink, tar.TypeLink, tar.TypeFifo:
	default:
		return fmt.Errorf("%.100q has the unsupported type %q", h.Name, h.Typeflag)
	}
	if h.Size < 0 || h.Size > r.maxSize {
		return fmt.Errorf("%.100q has %d bytes", h.Name, h.Size)
	}
	return nil
}

// verifyTrailer compares the computed checksum with the stream's trailer.
func (r *streamReader) verifyTrailer() (Sum, error) {
	sum := Sum{SHA256: hex.EncodeToString(r.hash.Sum(nil)), Files: r.files, Bytes: r.bytesRead + blockSize}
	last := make([]byte, blockSize)
	if _, err := io.ReadFull(r.from, last); err != nil {
		return Sum{}, corruptError(io.ErrUnexpectedEOF)
	}
	if want := sum.String(); string(bytes.TrimRight(last, "\x00")) != want {
		return Sum{}, corruptError(errors.New("checksum mismatch"))
	}
	return sum, nil
}

// extractEntry creates a non-directory entry from the stream.
func (r *streamReader) extractEntry(root *os.Root, h *tar.Header, content io.Reader) error {
	return createEntry(root, h, func(to *os.File) error {
		if h.PAXRecords[paxSparsePrefix+"major"] != "" {
			return r.copySparse(to, content, h.Size)
		}
		_, err := io.CopyBuffer(&writebackWriter{file: to}, content, r.buffer)
		return err
	})
}

// createEntry creates a non-directory entry. fill writes the content of a regular file.
func createEntry(root *os.Root, h *tar.Header, fill func(*os.File) error) error {
	switch h.Typeflag {
	case tar.TypeLink:
		return root.Link(path.Clean(h.Linkname), h.Name)
	case tar.TypeSymlink:
		if err := root.Symlink(h.Linkname, h.Name); err != nil {
			return err
		}
		if err := setOwner(func(uid, gid int) error { return root.Lchown(h.Name, uid, gid) }, h); err != nil {
			return err
		}
		return setLinkTime(root, h.Name, h.ModTime)
	case tar.TypeFifo:
		if err := makePipe(root, h.Name); err != nil {
			return err
		}
		return setMetadataByName(root, h)
	case tar.TypeChar, tar.TypeBlock: // never open a device: that has side effects
		if err := makeDevice(root, h); err != nil {
			return err
		}
		if err := setOwner(func(uid, gid int) error { return root.Lchown(h.Name, uid, gid) }, h); err != nil {
			return err
		}
		return errors.Join(root.Chmod(h.Name, h.FileInfo().Mode().Perm()), root.Chtimes(h.Name, h.ModTime, h.ModTime))
	}
	to, err := root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer to.Close()
	if err = fill(to); err == nil {
		err = setMetadata(root, to, h)
	}
	return errors.Join(err, to.Close())
}

// writebackWriter writes to a file and starts writeback early, which shortens the final sync. It
// also hides the file's ReadFrom, so that io.CopyBuffer uses its buffer.
type writebackWriter struct {
	file             *os.File
	written, flushed int64
}

func (w *writebackWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	if w.written += int64(n); w.written-w.flushed >= 8*chunkSize {
		startWriteback(w.file, w.flushed, w.written-w.flushed)
		w.flushed = w.written
	}
	return n, err
}

// copySparse writes a sparse file. It leaves a hole for every page of zeros.
func (r *streamReader) copySparse(to *os.File, content io.Reader, size int64) error {
	const pageSize = 4 << 10
	zeros := make([]byte, pageSize)
	for at := int64(0); at < size; {
		n, err := io.ReadFull(content, r.buffer[:min(size-at, chunkSize)])
		if err != nil {
			return err
		}
		for some := range slices.Chunk(r.buffer[:n], pageSize) {
			if !bytes.Equal(some, zeros[:len(some)]) {
				if _, err := to.WriteAt(some, at); err != nil {
					return err
				}
			}
			at += int64(len(some))
		}
	}
	return to.Truncate(size)
}

// setOwner sets a file's owner if the process is root.
func setOwner(chown func(uid, gid int) error, h *tar.Header) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return chown(h.Uid, h.Gid)
}

// setMetadata applies the owner, mode, extended attributes and times, in an order in which no step
// undoes an earlier one.
func setMetadata(root *os.Root, to *os.File, h *tar.Header) error {
	if err := setOwner(to.Chown, h); err != nil {
		return err
	}
	// Setting a user attribute requires write permission, which the mode or an ACL may take away.
	if err := setXattrs(to, h, true); err != nil {
		return err
	}
	if err := to.Chmod(h.FileInfo().Mode()); err != nil {
		return err
	}
	if err := setXattrs(to, h, false); err != nil {
		return err
	}
	return root.Chtimes(h.Name, h.ModTime, h.ModTime)
}

// setXattrs sets either the extended attributes in the "user" namespace or all the others.
func setXattrs(to *os.File, h *tar.Header, user bool) error {
	for key, value := range h.PAXRecords {
		if name, is := strings.CutPrefix(key, paxXattrPrefix); is && strings.HasPrefix(name, "user.") == user {
			if err := setXattr(to, name, value); err != nil {
				return fmt.Errorf("set attribute %.100q: %w", name, err)
			}
		}
	}
	return nil
}

// setMetadataByName is setMetadata for a directory or a named pipe.
func setMetadataByName(root *os.Root, h *tar.Header) error {
	to, err := root.OpenFile(h.Name, os.O_RDONLY|nonBlocking, 0)
	if err != nil {
		return err
	}
	defer to.Close()
	return setMetadata(root, to, h)
}
