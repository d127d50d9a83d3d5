package allocfs

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestBytesUsedOn(t *testing.T) {
	const mb = 1 << 20
	own, other := t.TempDir(), t.TempDir()
	content := bytes.Repeat([]byte("x"), mb)
	if err := errors.Join(
		os.WriteFile(filepath.Join(own, "file"), content, 0o644),
		os.Link(filepath.Join(own, "file"), filepath.Join(own, "again")),
		os.WriteFile(filepath.Join(other, "file"), content, 0o644),
		os.Symlink(other, filepath.Join(own, "link")),
		os.WriteFile(filepath.Join(own, "holes"), nil, 0o644),
		os.Truncate(filepath.Join(own, "holes"), 100*mb),
	); err != nil {
		t.Fatal(err)
	}
	if got := BytesUsedOn(t.Context(), own, []string{own, "", filepath.Join(own, "gone")}); got < mb || got >= 2*mb {
		t.Errorf("usage of a 1 MB file = %d bytes, want 1 to 2 MB", got)
	}
	if got := BytesUsedOn(t.Context(), "/proc", []string{own}); got != 0 {
		t.Errorf("usage on another file system = %d bytes, want 0", got)
	}
}
