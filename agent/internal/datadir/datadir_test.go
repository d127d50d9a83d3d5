package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLeftoversAreRemovedOnlyBesideTheAgentsFiles(t *testing.T) {
	d := Dir(t.TempDir())
	stays := map[string]bool{string(d): false, d.Identity(): false, d.Server(): false, d.Ingress(): false, d.Allocs(): true, d.Volumes(): true}
	for dir := range stays {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, ".file-123"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.RemoveLeftovers(); err != nil {
		t.Fatal(err)
	}
	for dir, want := range stays {
		if _, err := os.Stat(filepath.Join(dir, ".file-123")); (err == nil) != want {
			t.Errorf("%s: %v; want the file to stay: %t", dir, err, want)
		}
	}
}
