// This file reads the sparse files of a stream. archive/tar returns their holes as zeros, which
// costs time by the apparent size, so the sparse map is parsed here and only the data is read.

package volume

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// maxHeadersSize limits the recorded headers of one entry: PAX records and a sparse map of up to
// 1 MiB each.
const maxHeadersSize = 3 << 20

var errSparseMap = errors.New("invalid sparse map")

// sparseContent is the content of a sparse file. Read returns only the data of its extents.
type sparseContent struct {
	io.LimitedReader
	extents []treecopy.Extent
}

// isSparse reports whether the entry is a sparse file. It rejects formats other than GNU 1.0, which
// this package never writes.
func isSparse(h *tar.Header) (bool, error) {
	if h.PAXRecords[treecopy.PAXSparsePrefix+"major"] == "1" && h.PAXRecords[treecopy.PAXSparsePrefix+"minor"] == "0" && h.Typeflag == tar.TypeReg {
		return true, nil
	}
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, treecopy.PAXSparsePrefix) {
			return false, errSparseMap
		}
	}
	return false, nil
}

// parseSparseMap returns the extents of a file of the given size, and their total length. headers
// is what precedes the file's data in the stream: a PAX header, a ustar header and the sparse map.
func parseSparseMap(headers []byte, size int64) (extents []treecopy.Extent, total int64, err error) {
	if len(headers) < blockSize || headers[156] != tar.TypeXHeader {
		return nil, 0, errSparseMap
	}
	paxSize, err := strconv.ParseUint(string(headers[124:135]), 8, 24)
	start := (int(paxSize)+blockSize-1)/blockSize*blockSize + 2*blockSize
	if err != nil || start > len(headers) {
		return nil, 0, errSparseMap
	}
	var numbers []int64
	for line := range bytes.Lines(bytes.TrimRight(headers[start:], "\x00")) {
		n, err := strconv.ParseInt(strings.TrimSuffix(string(line), "\n"), 10, 64)
		if err != nil {
			return nil, 0, errSparseMap
		}
		numbers = append(numbers, n)
	}
	if len(numbers)%2 != 1 || numbers[0] != int64(len(numbers)/2) {
		return nil, 0, errSparseMap
	}
	for i, end := 1, int64(0); i < len(numbers); i += 2 {
		e := treecopy.Extent{Offset: numbers[i], Length: numbers[i+1]}
		if e.Offset < end || e.Offset > size || e.Length < 0 || e.Length > size-e.Offset {
			return nil, 0, errSparseMap
		}
		extents, total, end = append(extents, e), total+e.Length, e.Offset+e.Length
	}
	return extents, total, nil
}

// writeTo writes a file of the given size. Extents can include short holes, so it also leaves a
// hole for every page of zeros.
func (c *sparseContent) writeTo(to *os.File, size int64, buffer []byte) error {
	for _, e := range c.extents {
		if _, err := to.Seek(e.Offset, io.SeekStart); err != nil {
			return err
		}
		n, err := io.CopyBuffer(fstree.SparseWriter{File: to}, io.LimitReader(c, e.Length), buffer)
		if err != nil {
			return err
		}
		if n < e.Length {
			return io.ErrUnexpectedEOF
		}
	}
	return to.Truncate(size)
}
