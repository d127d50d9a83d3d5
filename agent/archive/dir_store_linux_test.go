package archive

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// fullDirStore is a directory in which files can be created, but every write fails with ENOSPC.
type fullDirStore struct{ dirStore }

func (f fullDirStore) create(ctx context.Context, name string) (pendingFile, error) {
	pending, err := f.dirStore.create(ctx, name)
	if err != nil {
		return nil, err
	}
	full, err := syscall.Open("/dev/full", syscall.O_WRONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	to := pending.(*dirFile)
	to.Close()
	to.File = os.NewFile(uintptr(full), to.Name())
	return to, nil
}

// The error explains the cause, and no partial file remains.
func TestFullDiskKeepsPreviousBackup(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip(err)
	}
	for _, name := range []string{"a.tar", "a.tar.zst"} {
		at := testArchives(t)["folder"]
		if _, err := at.archive.Save(t.Context(), name, sampleBackup(t)); err != nil {
			t.Fatal(err)
		}
		before := at.have()
		at.archive.store = fullDirStore{at.archive.store.(dirStore)}
		_, err := at.archive.Save(t.Context(), name, sampleBackup(t))
		if cluster.CodeOf(err) != cluster.CodeRejected || !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "the disk is full after 0 MB, and the partial file was removed: free up disk space") {
			t.Errorf("%s: error = %v, want a full disk error", name, err)
		}
		if !maps.EqualFunc(before, at.have(), slices.Equal) {
			t.Errorf("%s: files = %q, want them unchanged", name, slices.Sorted(maps.Keys(at.have())))
		}
	}
}
