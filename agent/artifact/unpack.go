// This file unpacks tar and zip archives and compressed files, with protection against path
// traversal and decompression bombs.

package artifact

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/cluster/cluster/internal/files/fstree"
)

// archiveTypes lists the supported file extensions. Each comes before any that is a suffix of it.
var archiveTypes = []string{"tar.gz", "tgz", "tar.bz2", "tbz2", "tar.xz", "txz", "tar.zst", "tzst", "tar", "zip", "gz", "bz2", "xz", "zst"}

// splitArchiveType returns the compression codec of an archive type, and whether the content is a
// tar archive.
func splitArchiveType(kind string) (codec string, isTar bool) {
	switch kind {
	case "tar":
		return "", true
	case "tgz":
		return "gz", true
	case "tbz2":
		return "bz2", true
	case "txz":
		return "xz", true
	case "tzst":
		return "zst", true
	}
	codec, isTar = strings.CutPrefix(kind, "tar.")
	return codec, isTar
}

const (
	maxWindow = 128 << 20 // decompression memory; the default settings of zstd and xz need less
	maxDepth  = 100       // directory nesting

	// An archive that expands to more than bombMinSize and more than bombRatio times its size is
	// either malicious or all zeros.
	bombMinSize = 1 << 30
	bombRatio   = 500
)

// unpack extracts an archive into a directory. Nested archives are not extracted.
func (f *Fetcher) unpack(ctx context.Context, s source, file *os.File, into *os.Root) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	u := f.newUnpacker(ctx, info.Size(), into)
	if s.archive == "zip" {
		err = u.unpackZip(file, info.Size())
	} else {
		_, err = file.Seek(0, io.SeekStart)
		if err == nil {
			err = u.unpackStream(s, file)
		}
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	if _, unsafe := errors.AsType[unsafeArchiveError](err); unsafe {
		return fmt.Errorf(`unpack %s: %w; set options { archive = "false" } to skip unpacking`, s.name, err)
	}
	if _, system := errors.AsType[*fs.PathError](err); system || errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("unpack %s: %w", s.name, err)
	}
	if isHTML(file) {
		return fmt.Errorf("unpack %s: the server returned a web page instead: check the URL and whether it requires a login", s.name)
	}
	return fmt.Errorf(`unpack %s: not a valid %s archive (%w); set options { archive = "false" } to skip unpacking`, s.name, s.archive, err)
}

// isHTML reports whether a file is a web page, which servers return when they require a login.
func isHTML(file io.ReaderAt) bool {
	start := make([]byte, 256)
	n, _ := file.ReadAt(start, 0)
	text := strings.ToLower(strings.TrimSpace(string(start[:n])))
	return strings.HasPrefix(text, "<!doctype html") || strings.HasPrefix(text, "<html")
}

// unsafeArchiveError rejects a well-formed archive that is unsafe or exceeds a limit.
type unsafeArchiveError struct{ text string }

func (e unsafeArchiveError) Error() string { return e.text }

func unsafeArchivef(format string, args ...any) error {
	return unsafeArchiveError{fmt.Sprintf(format, args...)}
}

// unpacker extracts the files of one archive.
type unpacker struct {
	ctx                 context.Context
	root                *os.Root
	bytesLeft, maxBytes int64           // the remaining and the initial budget
	filesLeft, maxFiles int             // likewise
	dirs                map[string]bool // directories that exist
	checkFreeSpace      func(*os.File) error
	dirModes            map[string]fs.FileMode // applied at the end, because a mode may forbid writing
	sparse              bool                   // the current entry is a sparse file
}

// modeUnspecified means that the source has no permissions for a file, so guessMode decides.
const modeUnspecified fs.FileMode = 0

// guessMode returns 0o755 for scripts and ELF binaries, and 0o644 for other files.
func guessMode(file io.ReaderAt) (fs.FileMode, error) {
	var start [4]byte
	n, err := file.ReadAt(start[:], 0)
	if err != nil && err != io.EOF {
		return 0, err
	}
	if text := string(start[:n]); strings.HasPrefix(text, "#!") || text == "\x7fELF" {
		return 0o755, nil
	}
	return 0o644, nil
}

// newUnpacker returns an unpacker for an archive of packed bytes.
func (f *Fetcher) newUnpacker(ctx context.Context, packed int64, into *os.Root) *unpacker {
	bytes := min(f.config.MaxUnpacked, max(bombMinSize, bombRatio*packed))
	return &unpacker{ctx: ctx, root: into, checkFreeSpace: f.checkFreeSpace, bytesLeft: bytes, maxBytes: bytes, filesLeft: f.config.MaxFiles, maxFiles: f.config.MaxFiles, dirs: map[string]bool{".": true}, dirModes: map[string]fs.FileMode{}}
}

// unpackStream extracts a tar archive or a single compressed file.
func (u *unpacker) unpackStream(s source, file io.Reader) error {
	codec, isTar := splitArchiveType(s.archive)
	plain, err := decompress(codec, bufio.NewReader(ctxReader{u.ctx, file}))
	if err != nil {
		return err
	}
	defer plain.Close()
	if !isTar {
		return u.writeFile(strings.TrimSuffix(s.name, "."+codec), plain, modeUnspecified, time.Time{})
	}
	return u.unpackTar(plain)
}

// decompress returns a reader that decodes the codec.
func decompress(codec string, from io.Reader) (io.ReadCloser, error) {
	switch codec {
	case "gz":
		return gzip.NewReader(from)
	case "bz2":
		return io.NopCloser(bzip2.NewReader(from)), nil
	case "xz":
		r, err := xz.ReaderConfig{DictCap: maxWindow}.NewReader(from)
		return io.NopCloser(r), err
	case "zst":
		r, err := zstd.NewReader(from, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
		if err != nil {
			return nil, err
		}
		return r.IOReadCloser(), nil
	}
	return io.NopCloser(from), nil
}

// limitedReader fails after a number of bytes.
type limitedReader struct {
	from io.Reader
	left int64
	u    *unpacker
}

// Read fails once the limit is exceeded.
func (r *limitedReader) Read(to []byte) (int, error) {
	n, err := r.from.Read(to)
	if r.left -= int64(n); r.left < 0 {
		return 0, r.u.sizeLimitError()
	}
	return n, err
}

func (u *unpacker) sizeLimitError() error {
	return unsafeArchivef("the unpacked size exceeds the limit of %s", formatSize(u.maxBytes, -1))
}

func (u *unpacker) unpackTar(from io.Reader) error {
	// Headers count toward the limit too, because an archive can contain endless headers.
	archive := tar.NewReader(&limitedReader{from, u.maxBytes + 4096*int64(u.maxFiles), u})
	for {
		h, err := archive.Next()
		if err == io.EOF {
			return u.setDirModes()
		}
		if err != nil {
			return err
		}
		name, err := u.cleanName(h.Name)
		if err != nil {
			return err
		}
		mode := h.FileInfo().Mode()
		switch h.Typeflag {
		case tar.TypeReg, tar.TypeGNUSparse:
			u.sparse = h.Typeflag == tar.TypeGNUSparse || h.PAXRecords["GNU.sparse.major"]+h.PAXRecords["GNU.sparse.size"] != ""
			err = u.writeFile(name, archive, mode, h.ModTime)
		case tar.TypeDir:
			u.dirModes[name] = mode
			err = u.mkdirAll(name)
		case tar.TypeSymlink:
			err = u.symlink(name, h.Linkname)
		case tar.TypeLink:
			err = u.hardLink(name, h.Linkname)
		case tar.TypeXGlobalHeader:
		default:
			err = unsafeArchivef("entry %.200q is a device or other special file", h.Name)
		}
		if err != nil {
			return err
		}
	}
}

func (u *unpacker) unpackZip(file io.ReaderAt, size int64) error {
	// The central directory is read into memory, so limit it to the size that maxFiles entries
	// need.
	list := &zipIndexReader{ReaderAt: file, left: 1<<20 + 1024*int64(u.maxFiles), u: u}
	archive, err := zip.NewReader(list, size)
	if err != nil {
		if list.left < 0 {
			return u.fileLimitError()
		}
		return err
	}
	list.unlimited = true
	for _, f := range archive.File {
		if err := u.unpackZipEntry(f); err != nil {
			return err
		}
	}
	return u.setDirModes()
}

// zipIndexReader limits the bytes read from a zip file until unlimited is set.
type zipIndexReader struct {
	io.ReaderAt
	left      int64
	unlimited bool
	u         *unpacker
}

// ReadAt fails once the limit is exceeded.
func (r *zipIndexReader) ReadAt(to []byte, at int64) (int, error) {
	if r.unlimited {
		return r.ReaderAt.ReadAt(to, at)
	}
	if r.left -= int64(len(to)); r.left < 0 {
		return 0, r.u.fileLimitError()
	}
	return r.ReaderAt.ReadAt(to, at)
}

func (u *unpacker) unpackZipEntry(f *zip.File) error {
	written := f.Name
	if !strings.Contains(written, "/") {
		written = strings.ReplaceAll(written, `\`, "/") // some Windows tools write backslashes
	}
	name, err := u.cleanName(written)
	if err != nil {
		return err
	}
	mode := f.Mode()
	system := f.CreatorVersion >> 8
	hasMode := system == 3 || system == 19 // only Unix and macOS store permissions
	if mode.IsDir() || strings.HasSuffix(written, "/") {
		if hasMode {
			u.dirModes[name] = mode
		}
		return u.mkdirAll(name)
	}
	if !mode.IsRegular() && mode.Type() != fs.ModeSymlink {
		return unsafeArchivef("entry %.200q is a device or other special file", f.Name)
	}
	content, err := f.Open()
	if err != nil {
		return err
	}
	defer content.Close()
	if mode.IsRegular() && !hasMode {
		mode = modeUnspecified
	}
	if mode.IsRegular() {
		return u.writeFile(name, ctxReader{u.ctx, content}, mode, f.Modified)
	}
	target, err := io.ReadAll(io.LimitReader(content, 4097))
	if err != nil {
		return err
	}
	return u.symlink(name, string(target))
}

// cleanName validates an entry's name and returns it relative to the root. Leading slashes are
// removed, as other tools do.
func (u *unpacker) cleanName(written string) (string, error) {
	name := path.Clean(strings.TrimLeft(written, "/"))
	switch {
	case name == "..", strings.HasPrefix(name, "../"), strings.ContainsRune(name, 0):
		return "", unsafeArchivef("entry %.200q escapes the archive", written)
	case strings.Count(name, "/") >= maxDepth:
		return "", unsafeArchivef("entry %.200q is nested more than %d directories deep", written, maxDepth)
	}
	return name, nil
}

// countEntry counts a file, directory or link against the limit before it is created.
func (u *unpacker) countEntry() error {
	if u.filesLeft--; u.filesLeft < 0 {
		return u.fileLimitError()
	}
	return u.ctx.Err()
}

func (u *unpacker) fileLimitError() error {
	return unsafeArchivef("it has more than %d files and directories", u.maxFiles)
}

// mkdirAll creates a directory and any missing parents.
func (u *unpacker) mkdirAll(name string) error {
	if u.dirs[name] {
		return nil
	}
	if err := u.mkdirAll(path.Dir(name)); err != nil {
		return err
	}
	if err := u.countEntry(); err != nil {
		return err
	}
	err := mkdir(u.root, name)
	if errors.Is(err, fs.ErrExist) {
		info, statErr := u.root.Stat(name) // may be a symlink to a directory inside the root
		if statErr != nil || !info.IsDir() {
			return unsafeArchivef("entry %.200q is a directory, but an earlier entry with that name is not", name)
		}
		err = nil
	}
	if err == nil {
		u.dirs[name] = true
	}
	return err
}

// prepareEntry creates the parent directories and removes an earlier entry with the same name, so
// that the last one wins.
func (u *unpacker) prepareEntry(name string) error {
	if err := u.mkdirAll(path.Dir(name)); err != nil {
		return err
	}
	if err := u.countEntry(); err != nil {
		return err
	}
	if err := u.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	delete(u.dirs, name)
	return nil
}

// setDirModes applies the permissions of directories.
func (u *unpacker) setDirModes() error {
	for name, mode := range u.dirModes {
		if name != "." && u.dirs[name] {
			if err := u.root.Chmod(name, mode&(fs.ModePerm|fs.ModeSticky)|0o700); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeFile extracts a file. It clears the setuid and setgid bits.
func (u *unpacker) writeFile(name string, from io.Reader, mode fs.FileMode, modified time.Time) error {
	if err := u.prepareEntry(name); err != nil {
		return err
	}
	file, err := u.root.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	n, err := io.Copy(&spaceCheckedWriter{file: file, checkFreeSpace: u.checkFreeSpace, sparse: u.sparse}, io.LimitReader(from, u.bytesLeft+1))
	if u.bytesLeft -= n; err == nil && u.bytesLeft < 0 {
		err = u.sizeLimitError()
	}
	if err == nil && u.sparse {
		err = file.Truncate(n)
	}
	if err == nil && mode == modeUnspecified {
		mode, err = guessMode(file)
	}
	if err == nil {
		err = file.Chmod(mode.Perm() | 0o400)
	}
	if err = errors.Join(err, file.Close()); err == nil && !modified.IsZero() {
		fstree.SetTime(u.root, name, modified) // an unsupported time is not an error
	}
	return err
}

// symlink creates a symbolic link. installer.prepare validates the target later.
func (u *unpacker) symlink(name, target string) error {
	if err := u.prepareEntry(name); err != nil {
		return err
	}
	return u.root.Symlink(target, name)
}

// hardLink creates a hard link to a file that was already extracted.
func (u *unpacker) hardLink(name, target string) error {
	other, err := u.cleanName(target)
	if err != nil {
		return err
	}
	if info, err := u.root.Lstat(other); err != nil || !info.Mode().IsRegular() || other == name {
		return unsafeArchivef("entry %.200q links to %.200q, which is not a file in the archive", name, target)
	}
	if err := u.prepareEntry(name); err != nil {
		return err
	}
	return u.root.Link(other, name)
}
