// This file reads backup streams: it verifies their checksum and extracts them.

package volume

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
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
	repeats     bool // an entry can replace an earlier one
	skipSync    bool // for tests
	buffer      []byte
	readErr     error  // the first error of from, other than its end
	recording   bool   // headers are being read
	headers     []byte // what tar.Reader.Next has read of the current entry
}

// Read reads from the stream, and updates the checksum and the byte count.
func (r *streamReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.hash.Write(p[:n])
	r.bytesRead += int64(n)
	if r.recording && len(r.headers) < maxHeadersSize {
		r.headers = append(r.headers, p[:n]...)
	}
	if r.readErr == nil && err != io.EOF {
		r.readErr = err
	}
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
// agent's user. Sum.Warning names the device files, which are skipped, and what a file server has
// not stored.
func Read(ctx context.Context, from io.Reader, dir string) (Sum, error) {
	return newStreamReader(from).extractTo(ctx, dir)
}

func (r *streamReader) extractTo(ctx context.Context, dir string) (Sum, error) {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return Sum{}, fmt.Errorf("write volume: %w", err)
	}
	defer root.Close()
	to := treecopy.NewDestination(root)
	r.buffer = make([]byte, treecopy.ChunkSize)
	dirs := map[string]*tar.Header{} // their metadata is applied last, because a mode may forbid writing
	skipped := map[string]bool{}
	sum, err := r.readAll(ctx, func(h *tar.Header, content io.Reader) error {
		if isHostDevice(h) || h.Typeflag == tar.TypeLink && skipped[path.Clean(h.Linkname)] {
			skipped[h.Name] = true
			return nil
		}
		if h.Typeflag == tar.TypeDir {
			repeated := r.repeats && dirs[h.Name] != nil
			if dirs[h.Name] = h; h.Name == "." || repeated {
				return nil
			}
			return to.Mkdir(h)
		}
		if r.repeats {
			if old, err := fstree.Lstat(root, h.Name); err == nil && old.Mode().IsRegular() {
				_ = fstree.RemoveAllIn(root, h.Name) // if it stays, the extraction fails
			}
		}
		err := r.extractEntry(to, h, content)
		if treecopy.IsDevice(h.Typeflag) && errors.Is(err, fs.ErrPermission) { // a whiteout needs privileges before Linux 5.8
			skipped[h.Name], err = true, nil
		}
		return err
	})
	if err != nil {
		return Sum{}, err
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(dirs))) {
		if err := to.SetMetadata(dirs[name]); err != nil {
			return Sum{}, fmt.Errorf("write volume: %s: %w", name, err)
		}
	}
	warnings := []string{skippedWarning(slices.Sorted(maps.Keys(skipped))), to.Warning()}
	sum.Warning = strings.Join(slices.DeleteFunc(warnings, func(w string) bool { return w == "" }), "; ")
	if r.skipSync {
		return sum, nil
	}
	if err := treecopy.SyncFilesystem(dir); err != nil {
		return Sum{}, fmt.Errorf("write volume: %w", err)
	}
	return sum, nil
}

// skippedWarning returns the warning about device files that were not restored, or "".
func skippedWarning(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "device files are specific to a host, and were not restored: " + quoteNames(names) +
		": if a task needs them, extract them from the backup with tar"
}

// quoteNames returns the first few names, and the number of the others.
func quoteNames(names []string) string {
	const maxNames = 10
	list := fmt.Sprintf("%.200q", names[:min(len(names), maxNames)])
	if list = list[1 : len(list)-1]; len(names) > maxNames {
		list += fmt.Sprintf(" and %d more", len(names)-maxNames)
	}
	return list
}

// readAll calls each for every entry of a backup stream, and verifies the checksum.
func (r *streamReader) readAll(ctx context.Context, each func(*tar.Header, io.Reader) error) (Sum, error) {
	if _, err := r.readHeader(streamMagic); err != nil {
		return Sum{}, err
	}
	return r.readEntries(ctx, each)
}

// readHeader reads the initial global PAX header, whose comment must equal magic.
func (r *streamReader) readHeader(magic string) (*tar.Header, error) {
	r.incremental = magic == syncMagic
	first, err := tar.NewReader(r).Next()
	if err == nil && magic == streamMagic && first.PAXRecords["comment"] == dumpMagic {
		magic = dumpMagic
	}
	if err != nil || first.Typeflag != tar.TypeXGlobalHeader || first.PAXRecords["comment"] != magic {
		if err == nil || errors.Is(err, tar.ErrHeader) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read volume backup: the input is not a volume backup, or is from a newer version: "+
				"use a .tar or .tar.zst file that `cluster volume backup` wrote, and decompress other formats first")
		}
		return nil, r.streamError(err)
	}
	r.repeats = first.PAXRecords[paxRepeats] != ""
	return first, nil
}

// readEntries calls each for every remaining entry, and verifies the checksum.
func (r *streamReader) readEntries(ctx context.Context, each func(*tar.Header, io.Reader) error) (Sum, error) {
	for {
		if err := context.Cause(ctx); err != nil {
			return Sum{}, err
		}
		h, content, err := r.nextEntry()
		if err == io.EOF {
			return r.verifyTrailer()
		}
		if err != nil {
			return Sum{}, r.streamError(err)
		}
		if err := each(h, content); err != nil {
			if errors.Is(err, io.ErrUnexpectedEOF) || r.readErr != nil && errors.Is(err, r.readErr) {
				return Sum{}, r.streamError(err)
			}
			return Sum{}, fmt.Errorf("write volume: %.300s: %w", h.Name, err)
		}
		if _, err := io.Copy(io.Discard, content); err != nil {
			return Sum{}, r.streamError(err)
		}
	}
}

// nextEntry reads and checks the headers of an entry. The content of the previous one must have
// been read. Each entry has its own tar.Reader, because the content of a sparse file bypasses it.
func (r *streamReader) nextEntry() (h *tar.Header, content io.Reader, err error) {
	if _, err := io.CopyN(io.Discard, r, -r.bytesRead&(blockSize-1)); err != nil { // padding
		return nil, nil, io.ErrUnexpectedEOF
	}
	archive := tar.NewReader(r)
	r.headers, r.recording = r.headers[:0], true
	h, err = archive.Next()
	r.recording = false
	if err != nil || r.incremental && h.Typeflag == tar.TypeXGlobalHeader {
		return h, archive, err
	}
	r.files++
	if err := r.checkEntry(h); err != nil {
		return nil, nil, err
	}
	if sparse, err := isSparse(h); !sparse {
		return h, archive, err
	}
	extents, total, err := parseSparseMap(r.headers, h.Size)
	return h, &sparseContent{io.LimitedReader{R: r, N: total}, extents}, err
}

// errPrefix starts the errors about a damaged backup, including those of a decompressor that the
// stream is read through.
const errPrefix = "read volume backup: "

// streamError explains why the stream could not be parsed. A failure to read it is not damage.
func (r *streamReader) streamError(err error) error {
	switch cause := cmp.Or(r.readErr, err); {
	case strings.HasPrefix(cause.Error(), errPrefix):
		return cause
	case errors.Is(cause, io.ErrUnexpectedEOF):
		return cluster.Errorf(cluster.CodeInvalid, errPrefix+"it is truncated")
	case r.readErr != nil:
		return fmt.Errorf(errPrefix+"%w", cause)
	}
	return cluster.Errorf(cluster.CodeInvalid, errPrefix+"it is corrupt: %w", err)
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
	case tar.TypeChar, tar.TypeBlock:
		if r.incremental && isHostDevice(h) {
			return fmt.Errorf("%.100q is a device file", h.Name)
		}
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
	if _, err := io.ReadFull(r, last); err != nil {
		return Sum{}, r.streamError(io.ErrUnexpectedEOF)
	}
	if want := sum.String(); string(bytes.TrimRight(last, "\x00")) != want {
		return Sum{}, r.streamError(errors.New("checksum mismatch"))
	}
	return sum, nil
}

// extractEntry creates a non-directory entry from the stream.
func (r *streamReader) extractEntry(destination *treecopy.Destination, h *tar.Header, content io.Reader) error {
	return destination.Create(h, func(to *os.File) error {
		if sparse, ok := content.(*sparseContent); ok {
			return sparse.writeTo(to, h.Size, r.buffer)
		}
		_, err := io.CopyBuffer(&treecopy.WritebackWriter{File: to}, content, r.buffer)
		return err
	})
}
