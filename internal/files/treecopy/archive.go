// This file writes tar archives. Unlike archive/tar, it can store sparse files.

package treecopy

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/files/fstree"
)

const (
	// BlockSize is the size of a tar block.
	BlockSize = 512
	// PAXSparsePrefix prefixes the PAX records of a sparse file.
	PAXSparsePrefix = "GNU.sparse."
)

// ArchiveWriter writes a tar archive that any tar tool can extract. PAX headers hold the times, owners,
// extended attributes and sparse maps. It is not safe for concurrent use.
type ArchiveWriter struct {
	Plain        bool             // write holes as zeros, and each name of a file with its own content
	NoHardLinks  bool             // write each name of a file with its own content, but keep holes
	PadTruncated bool             // fill up a file that shrinks while it is read, instead of failing
	Digester     *Digester        // if set, it gets the content of the files
	Linked       map[Inode]string // the first name of each file with hard links
	MaxSparseMap int              // in bytes

	to      io.Writer
	written int64
	entries int
	buffer  []byte
}

// NewArchiveWriter returns a writer that keeps holes and hard links.
func NewArchiveWriter(to io.Writer) *ArchiveWriter {
	const maxSparseMap = 1 << 20 // the largest that archive/tar reads
	return &ArchiveWriter{Linked: map[Inode]string{}, MaxSparseMap: maxSparseMap, to: to, buffer: make([]byte, ChunkSize)}
}

// Written returns the size of the archive so far.
func (w *ArchiveWriter) Written() int64 { return w.written }

// Entries returns the number of files so far, including directories and links.
func (w *ArchiveWriter) Entries() int { return w.entries }

// Close writes the end marker. Without it, a reader can tell that the archive is incomplete.
func (w *ArchiveWriter) Close() error { return w.write(make([]byte, 2*BlockSize)) }

// WriteEntry writes the named file of root. It skips a socket.
func (w *ArchiveWriter) WriteEntry(root *os.Root, name string) error {
	f, from, err := OpenEntry(root, name)
	if err != nil || f.Kind == 0 {
		return err
	}
	defer from.Close()
	return w.WriteFile(f, from)
}

// WriteFile writes a file of any type, or a hard link if the archive has it under another name. from is
// the content of a regular file.
func (w *ArchiveWriter) WriteFile(f *Entry, from *os.File) error {
	if f.Links > 1 && f.Kind != tar.TypeDir && !w.Plain && !w.NoHardLinks {
		if first, known := w.Linked[f.ID]; known && first != f.Path {
			link := *f
			link.Kind, link.Target = tar.TypeLink, first
			return w.WriteHeader(&link, nil)
		}
		w.Linked[f.ID] = f.Path
	}
	if f.Kind != tar.TypeReg {
		return w.WriteHeader(f, nil)
	}
	extents, err := w.extentsOf(from, f.Size)
	if err != nil {
		return fmt.Errorf("read %s: %w", f.Path, err)
	}
	if err := w.WriteHeader(f, extents); err != nil {
		return err
	}
	for _, e := range extents {
		if err := w.writeExtent(f.Path, from, e); err != nil {
			return err
		}
	}
	return w.pad()
}

// extentsOf returns the ranges of a file that the archive stores.
func (w *ArchiveWriter) extentsOf(file *os.File, size int64) ([]Extent, error) {
	whole := []Extent{{0, size}}
	if w.Plain || size == 0 {
		return whole, nil
	}
	extents, err := DataExtents(file, size)
	if err == nil && !slices.Equal(extents, whole) && !fstree.TracksMappedWrites(file) {
		_ = file.Sync() // dirty pages can be reported as holes; a read-only file system refuses this
		extents, err = DataExtents(file, size)
	}
	return w.coalesceExtents(extents, size), err
}

func (w *ArchiveWriter) writeExtent(name string, from *os.File, e Extent) error {
	for at, end := e.Offset, e.Offset+e.Length; at < end; at += ChunkSize {
		chunk := w.buffer[:min(end-at, ChunkSize)]
		switch n, err := from.ReadAt(chunk, at); {
		case errors.Is(err, io.EOF) && w.PadTruncated:
			clear(chunk[n:])
		case errors.Is(err, io.EOF):
			return fmt.Errorf("%s changed while it was being read", name)
		case err != nil:
			return fmt.Errorf("read %s: %w", name, err)
		}
		if w.Digester != nil {
			w.Digester.WriteAt(chunk, at)
		}
		if err := w.write(chunk); err != nil {
			return err
		}
	}
	return nil
}

func (w *ArchiveWriter) write(p []byte) error {
	n, err := w.to.Write(p)
	w.written += int64(n)
	return err
}

// pad writes zeros up to the next block boundary.
func (w *ArchiveWriter) pad() error {
	if over := w.written % BlockSize; over > 0 {
		return w.write(make([]byte, BlockSize-over))
	}
	return nil
}

// WriteHeader writes a file's headers and, for a sparse file, its sparse map. Only a regular file has
// extents.
func (w *ArchiveWriter) WriteHeader(f *Entry, extents []Extent) error {
	w.entries++
	name := f.Path
	if f.Kind == tar.TypeDir {
		name += "/"
	}
	records := map[string]string{"path": name, "uid": strconv.Itoa(f.UID), "gid": strconv.Itoa(f.GID),
		"mtime": formatPAXTime(f.ModTime)}
	if f.Target != "" {
		records["linkpath"] = f.Target
	}
	for name, value := range f.Xattrs {
		records[PAXXattrPrefix+name] = value
	}
	size, sparseMap := f.Size, ""
	if holes := len(extents) != 1 || extents[0].Length != f.Size; f.Kind == tar.TypeReg && f.Size > 0 && holes {
		sparseMap = encodeSparseMap(extents, f.Size)
		size = int64(len(sparseMap))
		for _, s := range extents {
			size += s.Length
		}
		// Tools without support for sparse files see this name.
		records["path"] = path.Join(path.Dir(name), "GNUSparseFile.0", path.Base(name))
		records[PAXSparsePrefix+"major"], records[PAXSparsePrefix+"minor"] = "1", "0"
		records[PAXSparsePrefix+"name"], records[PAXSparsePrefix+"realsize"] = name, strconv.FormatInt(f.Size, 10)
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
func (w *ArchiveWriter) coalesceExtents(extents []Extent, size int64) []Extent {
	for gap := int64(4 << 10); len(encodeSparseMap(extents, size)) > w.MaxSparseMap; gap *= 2 {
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
func encodeSparseMap(extents []Extent, size int64) string {
	if n := len(extents); n == 0 || extents[n-1].Offset+extents[n-1].Length < size { // some tools drop a last hole
		extents = append(slices.Clip(extents), Extent{Offset: size, Length: 0})
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%d\n", len(extents))
	for _, s := range extents {
		fmt.Fprintf(&text, "%d\n%d\n", s.Offset, s.Length)
	}
	if over := text.Len() % BlockSize; over > 0 {
		text.WriteString(strings.Repeat("\x00", BlockSize-over))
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

// WriteGlobalHeader writes PAX records that belong to no file.
func (w *ArchiveWriter) WriteGlobalHeader(records map[string]string) error {
	return w.writePAXHeader(tar.TypeXGlobalHeader, records)
}

// writePAXHeader writes a PAX header, either for the next file or a global one.
func (w *ArchiveWriter) writePAXHeader(kind byte, records map[string]string) error {
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(records)) {
		line := " " + key + "=" + records[key] + "\n"
		length := len(line) // the length includes its own digits
		for length != len(line)+len(strconv.Itoa(length)) {
			length = len(line) + len(strconv.Itoa(length))
		}
		text.WriteString(strconv.Itoa(length) + line)
	}
	if err := w.writeUstarHeader(&Entry{Kind: kind, Mode: 0o644}, "more", int64(text.Len())); err != nil {
		return err
	}
	if err := w.write([]byte(text.String())); err != nil {
		return err
	}
	return w.pad()
}

// writeUstarHeader writes a basic ustar header. Values that do not fit are in the preceding PAX
// header.
func (w *ArchiveWriter) writeUstarHeader(f *Entry, name string, size int64) error {
	head := make([]byte, BlockSize)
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
	if IsDevice(f.Kind) {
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
