package volume

import (
	"archive/tar"
	"cmp"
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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// This file writes the backup stream of a volume. The stream is a tar archive that any tar tool can
// extract. PAX headers hold the times, owners, extended attributes and sparse file maps. It starts
// with a global header whose comment is streamMagic, and ends with a checksum trailer, one block
// after the end of the archive:
//
//	cluster volume 1 ends: sha256 <of all bytes before this block> files <number>
//
// A stream without the trailer is truncated, whatever else it contains.
const (
	streamMagic     = "cluster volume 1"
	blockSize       = 512
	paxSparsePrefix = "GNU.sparse."
)

// maxSparseMapSize is the size in bytes of the largest sparse map that archive/tar reads.
const maxSparseMapSize = 1 << 20

// Sum is the checksum and size of a stream.
type Sum struct {
	SHA256 string // in hex, of everything but the trailer
	Files  int    // including directories and links
	Bytes  int64  // size of the whole stream
	// Warning names the files that were not extracted exactly, or is "".
	Warning string `json:",omitempty"`
}

func (s Sum) String() string {
	return fmt.Sprintf("%s ends: sha256 %s files %d\n", streamMagic, s.SHA256, s.Files)
}

// streamWriter writes a backup or sync stream.
type streamWriter struct {
	to           io.Writer
	hash         hash.Hash
	bytesWritten int64
	files        int
	linked       map[treecopy.Inode]string // the first path of each hard-linked file
	buffer       []byte
	maxSparseMap int // in bytes

	rewritten    map[treecopy.Inode]bool // hard-linked files that this stream has written
	sentDirs     map[string]bool         // directories whose header this stream has written
	digester     *treecopy.Digester      // if set, it gets the content of the current file
	padTruncated bool                    // tolerate files that shrink while being read; the next stream resends them
}

// Write writes the contents of dir as a backup stream. The directory must not be modified
// meanwhile: a file that shrinks causes an error. Sockets are skipped, because they are meaningless
// elsewhere.
func Write(ctx context.Context, to io.Writer, dir string) (Sum, error) {
	return WriteBackup(ctx, to, dir, cluster.Volume{})
}

// WriteBackup is like Write, and also records the access modes of the volume; see [Info].
func WriteBackup(ctx context.Context, to io.Writer, dir string, v cluster.Volume) (Sum, error) {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	defer root.Close()
	w := newStreamWriter(to)
	if err := w.writeMagic(Info{Size: diskUsage(dir), Capabilities: v.RequestedCapabilities, Namespace: v.Namespace}); err != nil {
		return Sum{}, err
	}
	err = treecopy.Walk(root, ".", func(name string, err error) error {
		if err == nil {
			err = context.Cause(ctx)
		}
		if err == nil {
			err = w.writeEntry(root, name)
		}
		return err
	})
	if err != nil {
		return Sum{}, fmt.Errorf("read volume: %w", err)
	}
	return w.writeTrailer()
}

func newStreamWriter(to io.Writer) *streamWriter {
	return &streamWriter{to: to, hash: sha256.New(), linked: map[treecopy.Inode]string{}, buffer: make([]byte, treecopy.ChunkSize), maxSparseMap: maxSparseMapSize}
}

func (w *streamWriter) writeMagic(info Info) error {
	return w.writePAXHeader(tar.TypeXGlobalHeader, info.records())
}

func (w *streamWriter) writeTrailer() (Sum, error) {
	if err := w.write(make([]byte, 2*blockSize)); err != nil {
		return Sum{}, err
	}
	sum := Sum{SHA256: hex.EncodeToString(w.hash.Sum(nil)), Files: w.files, Bytes: w.bytesWritten + blockSize}
	last := make([]byte, blockSize)
	copy(last, sum.String())
	return sum, w.write(last)
}

func (w *streamWriter) write(p []byte) error {
	w.hash.Write(p)
	n, err := w.to.Write(p)
	w.bytesWritten += int64(n)
	return err
}

// pad writes zeros up to the next block boundary.
func (w *streamWriter) pad() error {
	if over := w.bytesWritten % blockSize; over > 0 {
		return w.write(make([]byte, blockSize-over))
	}
	return nil
}

// writeEntry writes one file with its content.
func (w *streamWriter) writeEntry(root *os.Root, name string) error {
	f, from, err := treecopy.OpenEntry(root, name)
	if err != nil || f.Kind == 0 {
		return err
	}
	if from != nil {
		defer from.Close()
	}
	w.files++
	if first, known := w.linked[f.ID]; known && f.Links > 1 && f.Kind != tar.TypeDir {
		f.Kind, f.Target = tar.TypeLink, first
		return w.writeHeader(f, nil)
	}
	if f.Links > 1 {
		w.linked[f.ID] = name
	}
	if f.Kind != tar.TypeReg {
		return w.writeHeader(f, nil)
	}
	return w.writeContent(f, from)
}

// isHostDevice reports whether a file gives access to a device. Such a file is never created from a
// stream: its numbers are specific to a host, and it would open the host's disks to the stream's
// author. Character device 0:0 is not a device but an overlayfs whiteout, which Docker in Docker
// creates.
func isHostDevice(h *tar.Header) bool {
	return treecopy.IsDevice(h.Typeflag) && (h.Typeflag == tar.TypeBlock || h.Devmajor != 0 || h.Devminor != 0)
}

// withDigest calls write for one file, and returns its stamp with the digest, if it needs one.
func (w *streamWriter) withDigest(stamp treecopy.Stamp, write func() error) (treecopy.Stamp, error) {
	if !stamp.NeedsDigest {
		return stamp, write()
	}
	w.digester = treecopy.NewDigester()
	defer func() { w.digester = nil }()
	err := write()
	if err == nil {
		stamp.Digest = w.digester.Sum()
	}
	return stamp, err
}

// writeContent writes a regular file. For a sparse file it writes only the data extents.
func (w *streamWriter) writeContent(f *treecopy.Entry, from *os.File) error {
	extents, err := treecopy.DataExtents(from, f.Size)
	if err != nil {
		return fmt.Errorf("read %s: %w", f.Path, err)
	}
	extents = w.coalesceExtents(extents, f.Size)
	if err := w.writeHeader(f, extents); err != nil {
		return err
	}
	for _, s := range extents {
		if _, err := from.Seek(s.Offset, io.SeekStart); err != nil {
			return err
		}
		for left := s.Length; left > 0; {
			n, err := from.Read(w.buffer[:min(left, treecopy.ChunkSize)])
			if w.digester != nil {
				w.digester.WriteAt(w.buffer[:n], s.Offset+s.Length-left)
			}
			if n > 0 {
				if err := w.write(w.buffer[:n]); err != nil {
					return err
				}
			}
			if left -= int64(n); errors.Is(err, io.EOF) && left > 0 && w.padTruncated {
				if err := w.writeZeros(left); err != nil {
					return err
				}
				break
			} else if errors.Is(err, io.EOF) && left > 0 {
				return fmt.Errorf("%s changed while it was being read", f.Path)
			} else if err != nil && left > 0 {
				return fmt.Errorf("read %s: %w", f.Path, err)
			}
		}
	}
	return w.pad()
}

// writeHeader writes a file's headers and, for a sparse file, its sparse map.
func (w *streamWriter) writeHeader(f *treecopy.Entry, extents []treecopy.Extent) error {
	name := f.Path
	if f.Kind == tar.TypeDir {
		name += "/"
	}
	records := map[string]string{"path": name, "uid": strconv.Itoa(f.UID), "gid": strconv.Itoa(f.GID), "mtime": formatPAXTime(f.ModTime)}
	if f.Target != "" {
		records["linkpath"] = f.Target
	}
	for name, value := range f.Xattrs {
		records[treecopy.PAXXattrPrefix+name] = value
	}
	size, sparseMap := f.Size, ""
	if holes := len(extents) != 1 || extents[0].Length != f.Size; f.Kind == tar.TypeReg && f.Size > 0 && holes {
		sparseMap = encodeSparseMap(extents, f.Size)
		size = int64(len(sparseMap))
		for _, s := range extents {
			size += s.Length
		}
		records["path"] = path.Join(path.Dir(name), "GNUSparseFile.0", path.Base(name)) // the name seen by tools without sparse file support
		records[paxSparsePrefix+"major"], records[paxSparsePrefix+"minor"] = "1", "0"
		records[paxSparsePrefix+"name"], records[paxSparsePrefix+"realsize"] = name, strconv.FormatInt(f.Size, 10)
	}
	records["size"] = strconv.FormatInt(size, 10)
	if err := w.writePAXHeader(tar.TypeXHeader, records); err != nil {
		return err
	}
	if err := w.writeUstarHeader(f, path.Base(name), size); err != nil {
		return err
	}
	return w.write([]byte(sparseMap))
}

// coalesceExtents treats short holes as data until the sparse map is small enough for readers to
// accept.
func (w *streamWriter) coalesceExtents(extents []treecopy.Extent, size int64) []treecopy.Extent {
	for gap := int64(4 << 10); len(encodeSparseMap(extents, size)) > w.maxSparseMap; gap *= 2 {
		joined := extents[:1]
		for _, s := range extents[1:] {
			if last := &joined[len(joined)-1]; s.Offset-last.Offset-last.Length <= gap {
				last.Length = s.Offset + s.Length - last.Offset
			} else {
				joined = append(joined, s)
			}
		}
		extents = joined
	}
	return extents
}

// encodeSparseMap returns the GNU sparse map (format 1.0), padded to whole blocks.
func encodeSparseMap(extents []treecopy.Extent, size int64) string {
	if n := len(extents); n == 0 || extents[n-1].Offset+extents[n-1].Length < size { // otherwise some tools drop a trailing hole
		extents = append(slices.Clip(extents), treecopy.Extent{Offset: size, Length: 0})
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%d\n", len(extents))
	for _, s := range extents {
		fmt.Fprintf(&text, "%d\n%d\n", s.Offset, s.Length)
	}
	if over := text.Len() % blockSize; over > 0 {
		text.WriteString(strings.Repeat("\x00", blockSize-over))
	}
	return text.String()
}

func formatPAXTime(at time.Time) string {
	whole, part := at.Unix(), at.Nanosecond()
	if whole < 0 && part > 0 { // the fraction counts away from zero
		return fmt.Sprintf("-%d.%09d", -whole-1, 1e9-part)
	}
	return fmt.Sprintf("%d.%09d", whole, part)
}

// writePAXHeader writes a PAX header, either for the next file or a global one.
func (w *streamWriter) writePAXHeader(kind byte, records map[string]string) error {
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(records)) {
		line := " " + key + "=" + records[key] + "\n"
		length := len(line) // the length includes its own digits
		for length != len(line)+len(strconv.Itoa(length)) {
			length = len(line) + len(strconv.Itoa(length))
		}
		text.WriteString(strconv.Itoa(length) + line)
	}
	if err := w.writeUstarHeader(&treecopy.Entry{Kind: kind, Mode: 0o644}, "more", int64(text.Len())); err != nil {
		return err
	}
	if err := w.write([]byte(text.String())); err != nil {
		return err
	}
	return w.pad()
}

// writeUstarHeader writes a basic ustar header. Values that do not fit are in the preceding PAX
// header.
func (w *streamWriter) writeUstarHeader(f *treecopy.Entry, name string, size int64) error {
	head := make([]byte, blockSize)
	number := func(at, digits int, value int64) {
		if text := fmt.Sprintf("%0*o", digits, max(value, 0)); len(text) == digits {
			copy(head[at:], text)
		} else {
			copy(head[at:], strings.Repeat("0", digits))
		}
	}
	copy(head[:100], name)
	number(100, 7, f.Mode)
	number(108, 7, int64(f.UID))
	number(116, 7, int64(f.GID))
	number(124, 11, size)
	number(136, 11, f.ModTime.Unix())
	copy(head[148:], "        ") // the checksum field counts as spaces
	head[156] = cmp.Or(f.Kind, tar.TypeReg)
	copy(head[257:], "ustar\x0000")
	if treecopy.IsDevice(f.Kind) {
		number(329, 7, int64(f.Major))
		number(337, 7, int64(f.Minor))
	}
	sum := int64(0)
	for _, b := range head {
		sum += int64(b)
	}
	number(148, 6, sum)
	head[154] = 0
	return w.write(head)
}
