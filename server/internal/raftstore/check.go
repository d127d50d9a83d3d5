// This file checks the Raft log's bbolt file for corruption before it is opened.

package raftstore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// The layout of a bbolt file, version 2, in native byte order. Each page has a 16-byte header: page
// number, flags, element count and overflow page count. The first two pages are meta pages.
const (
	boltMagic      = 0xED0CDAED
	boltVersion    = 2
	pageHeaderSize = 16
	elementSize    = 16
	branchPage     = 0x01
	leafPage       = 0x02
	bucketLeaf     = 0x01
	minPageSize    = 1 << 9
	maxPageSize    = 1 << 16
	metaSize       = 64      // the last 8 bytes are the checksum of the others
	maxSpan        = 1 << 16 // maximum overflow pages of one element
)

// boltFile is a bbolt file that is being checked.
type boltFile struct {
	io.ReaderAt
	pageSize int64
	pages    uint64 // upper bound of page numbers, exclusive
	root     uint64
	seen     map[uint64]bool
}

// checkLog returns an error if the log file is corrupt, or is missing although a log was started.
// bbolt trusts its file and memory-maps it, so a truncated or overwritten file would crash the
// process with a fault that cannot be recovered. The check costs as much as bbolt's own page walk
// at every start.
func checkLog(path string) error {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return checkMissingLog(path)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return checkMissingLog(path)
	}
	f := &boltFile{ReaderAt: file, seen: map[uint64]bool{}}
	if err := f.readMeta(); err != nil {
		return err
	}
	if want := int64(f.pages) * f.pageSize; info.Size() < want {
		return fmt.Errorf("the file is truncated: it has %d of at least %d bytes", info.Size(), want)
	}
	return f.checkPage(f.root)
}

// checkMissingLog returns an error if the log should exist. The snapshot directory proves that: it
// is created after the log and never removed.
func checkMissingLog(path string) error {
	if _, err := os.Stat(filepath.Join(filepath.Dir(path), SnapshotDir)); err == nil {
		return errors.New("it is missing or empty, although this node was in a cluster")
	}
	return nil
}

// readMeta picks the meta page that bbolt would use: the newer of the valid ones.
func (f *boltFile) readMeta() error {
	var newest uint64
	var readErr error
	try := func(at int64) {
		page := make([]byte, pageHeaderSize+metaSize)
		if _, err := f.ReadAt(page, at); err != nil {
			if !errors.Is(err, io.EOF) {
				readErr = err
			}
			return
		}
		meta := page[pageHeaderSize:]
		sum := fnv.New64a()
		sum.Write(meta[:metaSize-8])
		size := int64(binary.NativeEndian.Uint32(meta[8:]))
		valid := binary.NativeEndian.Uint32(meta) == boltMagic && binary.NativeEndian.Uint32(meta[4:]) == boltVersion &&
			binary.NativeEndian.Uint64(meta[metaSize-8:]) == sum.Sum64() && size >= minPageSize && size <= maxPageSize
		if txid := binary.NativeEndian.Uint64(meta[48:]); valid && (f.pageSize == 0 || txid > newest) {
			f.pageSize, newest = size, txid
			f.root, f.pages = binary.NativeEndian.Uint64(meta[16:]), binary.NativeEndian.Uint64(meta[40:])
		}
	}
	try(0)
	for size := int64(minPageSize); size <= maxPageSize; size *= 2 { // the second meta page follows a page of unknown size
		try(size)
	}
	if f.pageSize == 0 {
		return cmp.Or(readErr, errors.New("it has no valid header"))
	}
	if f.pages > 1<<40 {
		return fmt.Errorf("its header has an invalid page count of %d", f.pages)
	}
	return nil
}

// checkPage checks a page and all pages below it.
func (f *boltFile) checkPage(number uint64) error {
	if number < 2 || number >= f.pages || f.seen[number] {
		return fmt.Errorf("invalid reference to page %d", number)
	}
	f.seen[number] = true
	header := make([]byte, pageHeaderSize)
	if _, err := f.ReadAt(header, int64(number)*f.pageSize); err != nil {
		return err
	}
	id, flags := binary.NativeEndian.Uint64(header), binary.NativeEndian.Uint16(header[8:])
	count, more := binary.NativeEndian.Uint16(header[10:]), uint64(binary.NativeEndian.Uint32(header[12:]))
	if id != number || (flags != branchPage && flags != leafPage) || more > maxSpan || number+more >= f.pages {
		return fmt.Errorf("page %d is corrupt", number)
	}
	page := make([]byte, int64(more+1)*f.pageSize)
	if _, err := f.ReadAt(page, int64(number)*f.pageSize); err != nil {
		return err
	}
	if pageHeaderSize+int(count)*elementSize > len(page) {
		return fmt.Errorf("page %d is corrupt", number)
	}
	for i := range int(count) {
		at := pageHeaderSize + i*elementSize
		below, err := f.checkElement(page, at, flags)
		if err != nil {
			return fmt.Errorf("page %d is corrupt: %w", number, err)
		}
		if below != 0 {
			if err := f.checkPage(below); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkElement checks one element of a page and returns the page that it refers to, or 0.
func (f *boltFile) checkElement(page []byte, at int, flags uint16) (below uint64, err error) {
	element := page[at:]
	if flags == branchPage {
		position, key := binary.NativeEndian.Uint32(element), binary.NativeEndian.Uint32(element[4:])
		if uint64(at)+uint64(position)+uint64(key) > uint64(len(page)) {
			return 0, errors.New("a key is out of bounds")
		}
		return binary.NativeEndian.Uint64(element[8:]), nil
	}
	position, key, value := binary.NativeEndian.Uint32(element[4:]), binary.NativeEndian.Uint32(element[8:]), binary.NativeEndian.Uint32(element[12:])
	from := uint64(at) + uint64(position) + uint64(key)
	if from+uint64(value) > uint64(len(page)) {
		return 0, errors.New("a value is out of bounds")
	}
	if binary.NativeEndian.Uint32(element)&bucketLeaf == 0 || value < 16 {
		return 0, nil
	}
	return binary.NativeEndian.Uint64(page[from:]), nil // 0 for an inline bucket
}
