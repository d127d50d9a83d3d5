// This file detects and undoes the compression of layers and image archives.

package image

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// magicLength is how many bytes identify a compression format.
const magicLength = 10

// compressionOf returns the format of data that begins with start, or "" if it is not compressed.
// These are the formats that Docker reads.
func compressionOf(start []byte) string {
	switch {
	case bytes.HasPrefix(start, []byte{0x1f, 0x8b, 0x08}):
		return "gzip"
	case bytes.HasPrefix(start, []byte{0x28, 0xb5, 0x2f, 0xfd}),
		len(start) >= 4 && start[0]&0xf0 == 0x50 && bytes.HasPrefix(start[1:], []byte{0x2a, 0x4d, 0x18}): // a skippable frame, as pzstd writes
		return "zstd"
	case bytes.HasPrefix(start, []byte("\xfd7zXZ\x00")):
		return "xz"
	case len(start) >= magicLength && bytes.HasPrefix(start, []byte("BZh")) && bytes.HasPrefix(start[4:], []byte("1AY&SY")): // a tar archive starts with any file name
		return "bzip2"
	}
	return ""
}

// Decompress returns the content of a stream that is compressed with gzip, zstd, xz or bzip2, or not
// at all.
func Decompress(r io.Reader) (io.ReadCloser, error) { return decompress(r) }

// decompress returns a reader for a compressed or uncompressed layer.
func decompress(r io.Reader) (io.ReadCloser, error) {
	b := bufio.NewReaderSize(r, 256<<10)
	start, err := b.Peek(magicLength)
	if err != nil && err != io.EOF {
		return nil, err
	}
	switch compressionOf(start) {
	case "gzip":
		return gzip.NewReader(b)
	case "zstd":
		z, err := zstd.NewReader(b, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(256<<20))
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	case "xz":
		x, err := xz.NewReader(b)
		return io.NopCloser(x), err
	case "bzip2":
		return io.NopCloser(bzip2.NewReader(b)), nil
	}
	return io.NopCloser(b), nil
}
