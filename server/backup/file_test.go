package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// TestSaveIsAtomic checks that an invalid backup leaves the previous file in place.
func TestSaveIsAtomic(t *testing.T) {
	testhost.Slow(t)
	dir := t.TempDir()
	path := filepath.Join(dir, "cluster.snap")
	_, file := writeTestBackup(t, "correct horse")
	if archive, err := Save(path, file, "correct horse"); err != nil || archive.Index != 42 {
		t.Fatal(archive, err)
	}
	_, other := writeTestBackup(t, "battery staple")
	for name, broken := range map[string][]byte{"cut off": file[:len(file)/2], "wrong passphrase": other} {
		if _, err := Save(path, broken, "correct horse"); err == nil {
			t.Errorf("%s: Save succeeded, want an error", name)
		}
	}
	if there, err := os.ReadFile(path); err != nil || !bytes.Equal(there, file) {
		t.Errorf("the previous backup was changed: %d bytes, %v", len(there), err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("files = %v, %v; want only the backup", entries, err)
	}
}

func TestPassphraseIgnoresFileEncoding(t *testing.T) {
	utf16 := "\xff\xfe"
	for _, c := range "geheim\r\n" {
		utf16 += string([]byte{byte(c), 0})
	}
	for name, text := range map[string]string{"plain": "geheim", "with more": "geheim\n# of the cluster\n", "Notepad": "\xef\xbb\xbfgeheim\r\n", "PowerShell": utf16} {
		if got, err := Passphrase([]byte(text)); err != nil || got != "geheim" {
			t.Errorf("%s: %q, %v; want \"geheim\"", name, got, err)
		}
	}
	if got, err := Passphrase([]byte("\xe9\x00\xff\nx")); err != nil || got != "\xe9\x00\xff" {
		t.Errorf("binary passphrase: %q, %v; want the first line unchanged", got, err)
	}
	for _, text := range []string{"", "\ngeheim", strings.Repeat("x", maxPassphrase+1)} {
		if got, err := Passphrase([]byte(text)); err == nil {
			t.Errorf("got %.10q gives %.10q, want an error", text, got)
		}
	}
}
