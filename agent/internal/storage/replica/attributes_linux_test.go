package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestSpaceIsReportedOnlyAfterNotableChange(t *testing.T) {
	var r reportedSpace
	for _, step := range []struct{ space, free, want int64 }{ // in MiB
		{100_000, 100_000, 100_000},
		{97_000, 97_000, 100_000},
		{94_000, 94_000, 94_000},
		{94_100, 100, 94_000}, // replicas fill the disk
		{95_000, 1000, 95_000},
	} {
		if got := r.update(step.space<<20, step.free<<20) >> 20; got != step.want {
			t.Errorf("%+v: reported %d", step, got)
		}
	}
}

func TestOldCopyIsNotAvailableSpace(t *testing.T) {
	root := t.TempDir()
	for size, unlisted := range map[int]bool{10: false, 200: true} {
		dir, meta := filepath.Join(root, fmt.Sprint(size)), fmt.Appendf(nil, `{"Unlisted": %v}`, unlisted)
		err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, imageFile), make([]byte, size), 0o600),
			os.WriteFile(filepath.Join(dir, metadataFile), meta, 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := listedImageBytes(root); got != 10 {
		t.Errorf("%d bytes, want only the listed replica's 10", got)
	}
}
