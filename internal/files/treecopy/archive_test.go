package treecopy

import (
	"archive/tar"
	"bytes"
	"testing"
)

func TestLargestSparseMapIsReadable(t *testing.T) {
	var extents []Extent
	for at := int64(1 << 40); len(extents) < 100_000; at += 8 << 10 {
		extents = append(extents, Extent{Offset: at, Length: 4 << 10})
	}
	var stream bytes.Buffer
	w := NewArchiveWriter(&stream)
	f := &Entry{Path: "disk", Kind: tar.TypeReg, Size: 1 << 41}
	if err := w.WriteHeader(f, w.coalesceExtents(extents, f.Size)); err != nil {
		t.Fatal(err)
	}
	if h, err := tar.NewReader(&stream).Next(); err != nil || h.Size != f.Size {
		t.Errorf("archive/tar reads %+v, %v; want the size %d", h, err, f.Size)
	}
}
