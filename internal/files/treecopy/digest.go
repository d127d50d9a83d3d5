// This file computes digests of file content without reading the holes of sparse files.

package treecopy

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"os"

	"github.com/cluster/cluster/internal/files/fstree"
)

// Digest identifies the content of a file of a known size. Holes and zeros are equivalent.
type Digest [sha256.Size]byte

const digestBlockSize = 4096

var zeroBlock [digestBlockSize]byte

// Digester computes a Digest: the SHA-256 of the blocks that are not all zeros, with their numbers.
type Digester struct {
	hash   hash.Hash
	number int64 // of block
	block  [digestBlockSize]byte
}

// NewDigester returns a Digester for one file.
func NewDigester() *Digester { return &Digester{hash: sha256.New()} }

// WriteAt adds a part of the file. Parts must be in ascending order. It never fails.
func (d *Digester) WriteAt(p []byte, offset int64) (int, error) {
	for rest := p; len(rest) > 0; {
		if number := offset / digestBlockSize; number != d.number {
			d.flush()
			d.number = number
		}
		n := copy(d.block[offset%digestBlockSize:], rest)
		rest, offset = rest[n:], offset+int64(n)
	}
	return len(p), nil
}

func (d *Digester) flush() {
	if !bytes.Equal(d.block[:], zeroBlock[:]) {
		d.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(d.number)))
		d.hash.Write(d.block[:])
		clear(d.block[:])
	}
}

// Sum returns the digest, after the last part.
func (d *Digester) Sum() Digest {
	d.flush()
	return Digest(d.hash.Sum(nil))
}

// readDigest returns a file's metadata and, if it is regular, its digest. With uncached, what has been
// synced is read from the disk.
func readDigest(ctx context.Context, root *os.Root, name string, uncached bool) (*Entry, Digest, error) {
	e, file, err := OpenEntry(root, name)
	defer file.Close()
	if err != nil || e.Kind != tar.TypeReg {
		return e, Digest{}, err
	}
	if uncached {
		dropCache(file)
	}
	extents, err := DataExtents(file, e.Size)
	if err != nil {
		return nil, Digest{}, err
	}
	d, buffer := NewDigester(), make([]byte, min(ChunkSize, e.Size))
	for _, s := range extents {
		for at, end := s.Offset, s.Offset+s.Length; at < end && ctx.Err() == nil; at += ChunkSize {
			n, err := file.ReadAt(buffer[:min(ChunkSize, end-at)], at)
			if err == io.EOF {
				err = fmt.Errorf("%s changed while it was being read", name)
			}
			if err != nil {
				return nil, Digest{}, err
			}
			d.WriteAt(buffer[:n], at)
		}
	}
	return e, d.Sum(), context.Cause(ctx)
}

// HashContent identifies the names and content of a tree's regular files. Projects store the result, so
// it must not change.
func HashContent(ctx context.Context, dir string) (string, error) {
	root, err := fstree.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer root.Close()
	sum := sha256.New()
	err = Walk(root, ".", func(name string, err error) error {
		if err != nil {
			return err
		}
		e, digest, err := readDigest(ctx, root, name, false)
		if err == nil && e.Kind == tar.TypeReg {
			fmt.Fprintf(sum, "%q %d %x\n", name, e.Size, digest)
		}
		return err
	})
	return hex.EncodeToString(sum.Sum(nil)), err
}
