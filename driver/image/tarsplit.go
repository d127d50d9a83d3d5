package image

import (
	"archive/tar"
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// This file implements tar-split: it records everything in a layer's archive except file contents.
// With that, the archive can be rebuilt byte for byte from the unpacked layer, so that it matches
// the image's digest on another node. The data is zstd-compressed. Each record holds raw archive
// bytes, followed by a reference to a file's content:
//
//	raw length, raw bytes, name length, name, content length
//
// Lengths are varints. An empty name means that no file follows.

// maxRawRecord is the number of buffered raw bytes at which a record is written.
const maxRawRecord = 64 << 10

// tarSplitter reads a tar archive and writes its tar-split data.
type tarSplitter struct {
	from   io.Reader
	to     *bufio.Writer
	raw    []byte // archive bytes not yet in a record
	inFile bool   // file content is being read
	err    error  // first write error
}

// Read implements io.Reader.
func (t *tarSplitter) Read(b []byte) (int, error) {
	n, err := t.from.Read(b)
	if !t.inFile {
		t.raw = append(t.raw, b[:n]...)
		if len(t.raw) >= maxRawRecord {
			t.writeRecord("", 0)
		}
	}
	return n, err
}

func (t *tarSplitter) writeRecord(name string, size int64) {
	head := binary.AppendUvarint(nil, uint64(len(t.raw)))
	tail := binary.AppendUvarint(nil, uint64(len(name)))
	tail = binary.AppendUvarint(append(tail, name...), uint64(size))
	for _, part := range [][]byte{head, t.raw, tail} {
		if _, err := t.to.Write(part); err != nil && t.err == nil {
			t.err = err
		}
	}
	t.raw = t.raw[:0]
}

// skipContent calls read, which consumes an entry's content. It does not record that of a regular
// file, which the unpacked layer has. Sparse files are encoded differently in the archive, so they
// are recorded as raw bytes.
func (t *tarSplitter) skipContent(header *tar.Header, name string, read func() error) error {
	if header.Typeflag != tar.TypeReg || header.Size == 0 {
		return read()
	}
	for key := range header.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return read()
		}
	}
	t.writeRecord(name, header.Size)
	t.inFile = true
	defer func() { t.inFile = false }()
	return read()
}

// finish writes the last record.
func (t *tarSplitter) finish() error {
	t.writeRecord("", 0)
	return errors.Join(t.err, t.to.Flush())
}

// maxNameLen limits the file name in a record.
const maxNameLen = 64 << 10

// rebuildTar rebuilds a layer's archive from its tar-split data and its directory.
func rebuildTar(metadata io.Reader, dir string, to io.Writer) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	plain, err := zstd.NewReader(metadata, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(64<<20))
	if err != nil {
		return err
	}
	defer plain.Close()
	for records := bufio.NewReaderSize(plain, 64<<10); ; {
		raw, err := binary.ReadUvarint(records)
		if err == io.EOF {
			return nil
		}
		if err == nil && raw > 2*maxRawRecord+1<<20 {
			err = fmt.Errorf("a record of %d bytes is too long", raw)
		}
		if err == nil {
			_, err = io.CopyN(to, records, int64(raw))
		}
		var length, size uint64
		if err == nil {
			length, err = binary.ReadUvarint(records)
		}
		if err == nil && length > maxNameLen {
			err = fmt.Errorf("a name of %d bytes is too long", length)
		}
		name := make([]byte, min(length, maxNameLen))
		if err == nil {
			_, err = io.ReadFull(records, name)
		}
		if err == nil {
			size, err = binary.ReadUvarint(records)
		}
		if err == nil && length > 0 {
			err = copyFile(root, string(name), int64(size), to)
		}
		if err != nil {
			return fmt.Errorf("rebuild layer: %w", noEOF(err))
		}
	}
}

// noEOF converts io.EOF to io.ErrUnexpectedEOF.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func copyFile(root *os.Root, name string, size int64, to io.Writer) error {
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() || info.Size() != size {
		return fmt.Errorf("%q has changed since it was unpacked", name)
	}
	file, err := root.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.CopyN(to, file, size)
	return err
}
