package autobackup

import (
	"os"
	"path/filepath"
	"testing"
)

func TestListBackupsIgnoresOtherFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"cluster-20260310-120000.snap", "cluster-20260309-120000.snap", "cluster-before.snap", "notes", ".cluster-20260310-120000.snap-1"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	times, err := listBackups(dir)
	if err != nil || len(times) != 2 || times[0].Day() != 9 {
		t.Errorf("got %v, %v; want 2 backups, the first from day 9", times, err)
	}
}
