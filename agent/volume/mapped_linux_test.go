package volume

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/testhost"
)

// hookedWriter calls hook before each write.
type hookedWriter struct {
	io.Writer
	hook func()
}

func (w hookedWriter) Write(p []byte) (int, error) {
	w.hook()
	return w.Writer.Write(p)
}

// twoPassCopies make a first pass, in which they call hook before they read the second file. finish
// makes the last pass, and returns how many bytes it has copied.
var twoPassCopies = map[string]func(t *testing.T, from, to string, hook func()) (finish func() int){
	"move": func(t *testing.T, from, to string, hook func()) func() int {
		var sender SyncSender
		var stream bytes.Buffer
		_, sendErr := sender.Write(t.Context(), hookedWriter{&stream, hook}, from, "")
		base, _, err := ApplySync(t.Context(), &stream, to, "")
		noErrors(t, sendErr, err)
		return func() int {
			_, sendErr = sender.Precopy(t.Context(), &stream, from, base)
			base, _, err = ApplySync(t.Context(), &stream, to, base)
			noErrors(t, sendErr, err)
			_, lostErr := sender.Write(t.Context(), io.Discard, from, base)
			sum, sendErr := sender.Write(t.Context(), &stream, from, base)
			_, _, err = ApplySync(t.Context(), &stream, to, base)
			noErrors(t, lostErr, sendErr, err)
			return int(sum.Bytes)
		}
	},
	"mirror": func(t *testing.T, from, to string, hook func()) func() int {
		mirror := treecopy.NewMirror(from, to)
		mirror.Copied = func(int64) { hook() }
		noErrors(t, mirror.Precopy(t.Context()))
		return func() (copied int) {
			mirror.Copied = func(n int64) { copied += int(n) }
			noErrors(t, mirror.Update(t.Context()))
			return copied
		}
	},
	"live backup": func(t *testing.T, from, to string, hook func()) func() int {
		var stream bytes.Buffer
		b, err := openManager(t, t.TempDir()).NewLiveBackup(hookedWriter{&stream, hook}, cluster.Volume{HostPath: from})
		noErrors(t, err)
		t.Cleanup(b.Close)
		b.now, b.spoolLimit = time.Now().Add(time.Hour), func() int64 { return 0 }
		noErrors(t, b.WriteSettled(t.Context()))
		return func() int {
			before := stream.Len()
			noErrors(t, b.WriteRest(t.Context()), b.Finish(t.Context()))
			sum, err := Read(t.Context(), &stream, to)
			noErrors(t, err)
			return int(sum.Bytes) - before
		}
	},
}

// awaitSettled waits until a file is too old to be copied again for its age alone. The kernel's clock
// cannot be faked.
func awaitSettled(t *testing.T, name string) {
	info, err := os.Stat(name)
	noErrors(t, err)
	var e treecopy.Entry
	e.SetStat(info)
	<-time.After(time.Until(e.ChangeTime().Add(1200 * time.Millisecond)))
}

func TestCopiesKeepMappedWrites(t *testing.T) {
	t.Parallel()
	const idleSize = 1 << 20
	for _, kind := range []string{"tmpfs", "overlay", "ext4", "xfs", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			from := testhost.MemoryDir(t)
			if kind != "tmpfs" {
				from = testhost.Mount(t, kind, "300M")
			}
			noErrors(t, os.WriteFile(from+"/idle", bytes.Repeat([]byte{1}, idleSize), 0o600), os.Link(from+"/idle", from+"/idle-link"),
				os.WriteFile(from+"/mapped", nil, 0o600), os.Truncate(from+"/mapped", 1<<40), os.Link(from+"/mapped", from+"/mapped-link"))
			mapped := testhost.MapFile(t, from+"/mapped", 1)
			for name, begin := range twoPassCopies {
				awaitSettled(t, from+"/mapped")
				to := testhost.MemoryDir(t)
				finish := begin(t, from, to, sync.OnceFunc(func() {
					mapped[0]++ // the page is dirty again after the pass's sync
					awaitSettled(t, from+"/mapped")
				}))
				mapped[0]++
				if copied := finish(); copied >= idleSize {
					t.Errorf("%s: the last pass copied %d bytes, want only the changed file", name, copied)
				}
				for _, file := range []string{"/mapped", "/mapped-link"} {
					if got := testhost.MapFile(t, to+file, 1)[0]; got != mapped[0] {
						t.Errorf("%s: the copy of %s has %d, want %d", name, file, got, mapped[0])
					}
				}
			}
		})
	}
}

func TestConversionKeepsMappedDatabases(t *testing.T) {
	t.Parallel()
	dir, state := testhost.Mount(t, "ext4", "16M"), t.TempDir()+"/state"
	local := openManager(t, testhost.MemoryDir(t))
	v, createErr := local.Create(volumeRequest(1, "data"))
	replicated, err := local.OpenMounted(dir)
	noErrors(t, createErr, err)
	runIn := func(dir string) {
		if out, err := exec.Command("../../e2e/testdata/mapped-databases", dir, state, "once").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	runIn(v.HostPath)
	noErrors(t, replicated.Import(t.Context(), local, v.ID))
	runIn(DataPath(dir, v.ID))
	noErrors(t, local.Import(t.Context(), replicated, v.ID)) // over the stale original
	runIn(v.HostPath)
	if log, _ := os.ReadFile(state + ".log"); string(log) != "started with 8 rows\nstarted with 17 rows\nstarted with 26 rows\n" {
		t.Errorf("the databases have logged:\n%s", log)
	}
}
