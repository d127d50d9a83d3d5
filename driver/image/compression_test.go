package image

import (
	"bytes"
	"io"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// pzstd writes a skippable frame before each frame of data. Such a frame has one of 16 magic numbers.
func TestDecompressZstdWithSkippableFrames(t *testing.T) {
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer encoder.Close()
	for _, magic := range []byte{0x50, 0x5f} {
		var stream []byte
		for _, text := range []string{"first ", "second"} {
			stream = append(stream, magic, 0x2a, 0x4d, 0x18, 4, 0, 0, 0, 0, 0, 0, 0)
			stream = encoder.EncodeAll([]byte(text), stream)
		}
		r, err := Decompress(bytes.NewReader(stream))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); err != nil || string(got) != "first second" {
			t.Errorf("magic %#x: got %q and error %v, want \"first second\"", magic, got, err)
		}
		r.Close()
	}
}
