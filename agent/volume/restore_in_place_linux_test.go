package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

// fixedVolume is a volume that uses more than half of its own file system.
type fixedVolume struct {
	*Manager
	cluster.Volume
	t              *testing.T
	mount, primary string // the file system, and the directory of its first node
}

func newFixedVolume(t *testing.T) *fixedVolume {
	f := &fixedVolume{t: t, mount: testhost.Mount(t, "ext4", "8M"), primary: tempDir(t)}
	noErrors(t, f.openOn(f.primary))
	v, err := f.Create(volumeRequest(1, "data"))
	noErrors(t, err, os.WriteFile(v.HostPath+"/old", bytes.Repeat([]byte("o"), 4<<20), 0o640), os.Chmod(v.HostPath, 0o750))
	f.Volume = v
	return f
}

// openOn does what a node does when it mounts the volume.
func (f *fixedVolume) openOn(node string) (err error) {
	f.Manager, err = openManager(f.t, node).OpenMounted(f.mount)
	noErrors(f.t, err)
	return f.RecoverRestores(f.t.Context(), f.ID, node)
}

func (f *fixedVolume) restore(backup []byte) error {
	_, err := f.Restore(f.t.Context(), f.ID, bytes.NewReader(backup), true)
	return err
}

// expect requires that the volume is usable with that content, and that nothing else is left.
func (f *fixedVolume) expect(want string) {
	f.t.Helper()
	noErrors(f.t, f.Readable(f.ID))
	if got := describeTree(f.t, f.HostPath); got != want {
		f.t.Fatalf("the volume has:\n%s\nwant:\n%s", got, want)
	}
	onNode, _ := os.ReadDir(f.scratchDir)
	if onVolume, _ := os.ReadDir(f.HostPath + "/.."); len(onNode) > 0 || len(onVolume) != 2 {
		f.t.Errorf("the node has %v, and the volume %v", onNode, onVolume)
	}
}

func backupOfSize(t *testing.T, size int) (backup []byte, content string) {
	dir, stream := t.TempDir(), &bytes.Buffer{}
	noErrors(t, os.WriteFile(dir+"/new", bytes.Repeat([]byte("n"), size), 0o600))
	_, err := Write(t.Context(), stream, dir)
	noErrors(t, err)
	return stream.Bytes(), describeTree(t, dir)
}

func TestFullVolumeIsRestoredOrUnchanged(t *testing.T) {
	f := newFixedVolume(t)
	for i := 0; os.WriteFile(fmt.Sprint(f.HostPath, "/", i), bytes.Repeat([]byte("x"), 64<<10), 0o600) == nil; i++ {
	}
	before := describeTree(t, f.HostPath)
	tooLarge, _ := backupOfSize(t, 9<<20)
	if err := f.restore(tooLarge); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "unchanged") {
		t.Errorf("a backup that does not fit: %v", err)
	}
	f.expect(before)
	backup, after := backupOfSize(t, 4<<20)
	if err := f.restore(backup[:len(backup)-1]); err == nil || !strings.Contains(err.Error(), "truncated") {
		t.Errorf("a truncated backup: %v", err)
	}
	f.expect(before)
	noErrors(t, f.restore(backup))
	f.expect(after)
}

func TestRestoreWithoutSpaceOnTheNodeUsesTheVolume(t *testing.T) {
	f, node := newFixedVolume(t), testhost.Mount(t, "ext4", "4M")+"/volumes"
	noErrors(t, f.openOn(node))
	before := describeTree(t, f.HostPath)
	large, _ := backupOfSize(t, 4<<20)
	if err := f.restore(large); err == nil || !strings.Contains(err.Error(), node) {
		t.Errorf("got %v, want an error about %s", err, node)
	}
	f.expect(before)
	small, after := backupOfSize(t, 1<<20)
	noErrors(t, f.restore(small))
	f.expect(after)
}

// crashingWriter ends its goroutine halfway through a backup.
type crashingWriter struct{ LocalWriter }

func (crashingWriter) ExtractBackup(ctx context.Context, from io.Reader, dir string) (Sum, error) {
	defer runtime.Goexit()
	return Read(ctx, io.LimitReader(from, 3<<20), dir)
}

func TestInterruptedRestoreLosesNoData(t *testing.T) {
	f, secondary := newFixedVolume(t), tempDir(t)
	before := describeTree(t, f.HostPath)
	backup, after := backupOfSize(t, 4<<20)
	crash := func() {
		var group sync.WaitGroup
		f.writer = crashingWriter{}
		group.Go(func() { t.Errorf("the restore has returned %v", f.restore(backup)) })
		if group.Wait(); f.Readable(f.ID) == nil {
			t.Fatal("the volume is usable during the restore")
		}
	}
	failOver := func() {
		if err := f.openOn(secondary); err == nil || !f.AwaitsRestore(f.ID) {
			t.Fatalf("after a failover, got %v, want a volume that awaits a restore", err)
		}
	}
	crash()
	noErrors(t, f.openOn(f.primary))
	f.expect(before)

	crash()
	failOver()
	canceled, cancel := context.WithCancel(t.Context())
	if cancel(); f.RecoverRestores(canceled, f.ID, f.primary) == nil || f.Readable(f.ID) == nil {
		t.Fatal("the volume is usable after an interrupted rollback")
	}
	noErrors(t, f.openOn(f.primary))
	f.expect(before)

	crash()
	failOver()
	noErrors(t, f.restore(backup))
	f.expect(after)
	noErrors(t, f.openOn(f.primary)) // its rollback copy is stale
	f.expect(after)
}
