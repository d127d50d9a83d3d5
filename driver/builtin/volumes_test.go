package builtin

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestVolumeWithDataIsNeitherReusedNorRemovedByAnotherName(t *testing.T) {
	d := new(Driver)
	d.config.Docker.Dir = t.TempDir()
	dir, err := d.MakeVolume(t.Context(), "data")
	rows := filepath.Join(dir, "rows")
	if err := errors.Join(err, os.WriteFile(rows, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := d.MakeVolume(t.Context(), "data"); err == nil {
		t.Error("a migration may fill a volume that has data")
	}
	for _, name := range []string{"", ".", "other/../data"} {
		err := d.RemoveVolume(t.Context(), name)
		if _, statErr := os.Stat(rows); err != nil || statErr != nil {
			t.Fatalf("after removing %q: %v, %v; want the data to stay", name, err, statErr)
		}
	}
}
