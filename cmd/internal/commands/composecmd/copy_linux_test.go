package composecmd

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestCopyIntoAContainerSendsEachNameWithItsContent(t *testing.T) {
	dir := t.TempDir()
	first := filepath.Join(dir, "a")
	info, err := os.Stat(dir)
	if err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := errors.Join(os.WriteFile(first, []byte("rows"), 0o600), os.Link(first, filepath.Join(dir, "b")),
		writeLocalArchive(&archive, dir, "app", info)); err != nil {
		t.Fatal(err)
	}
	entries := tar.NewReader(&archive)
	for _, want := range []string{"app/ ", "app/a rows", "app/b rows"} {
		h, err := entries.Next()
		if err != nil {
			t.Fatal(err)
		}
		if text, err := io.ReadAll(entries); h.Name+" "+string(text) != want {
			t.Errorf("entry %q has %q, want %q: %v", h.Name, text, want, err)
		}
	}
}
