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

// A layer's trace is what its archive had besides the content of files. With it the archive can be written anew from the layer's folder, byte by byte, so that
// another node gets what the image's configuration names. It is packed by zstd, and consists of steps: bytes of the archive, and then the content of a file.
//
//	length of the bytes, the bytes, length of the name, the name, length of the content; numbers are varints, and no name is no file

// maxRawRecord is how many bytes of the archive a step has.
const maxRawRecord = 64 << 10

// tarSplitter reads an archive and writes its trace.
type tarSplitter struct {
	from   io.Reader
	to     *bufio.Writer
	raw    []byte // of the archive, that are in no step yet
	inFile bool   // what is read belongs to a file
	err    error  // of writing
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

// skipContent reads over the content of a file that the folder has. Of one with holes the archive has something else, which stands in the trace.
func (t *tarSplitter) skipContent(header *tar.Header, name string, content io.Reader) error {
	if header.Typeflag != tar.TypeReg || header.Size == 0 {
		return nil
	}
	for key := range header.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return nil
		}
	}
	t.writeRecord(name, header.Size)
	t.inFile = true
	_, err := io.Copy(io.Discard, content)
	t.inFile = false
	return err
}

// finish writes the last step.
func (t *tarSplitter) finish() error {
	t.writeRecord("", 0)
	return errors.Join(t.err, t.to.Flush())
}

// maxNameLen is how long the name of a file may be.
const maxNameLen = 64 << 10

// rebuildTar writes a layer's archive anew from its folder.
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

// noEOF is the end of a trace where none should be.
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
