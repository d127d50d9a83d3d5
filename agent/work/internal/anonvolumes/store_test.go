package anonvolumes

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

var first, second, third = cluster.ID{1}, cluster.ID{2}, cluster.ID{3}

// imageTime is the modification time of the files in images.
var imageTime = time.Unix(1_600_000_000, 0)

type testNode struct {
	*Store
	t         *testing.T
	dir       string
	active    map[cluster.ID]bool
	published []cluster.AnonymousVolume
}

func newTestNode(t *testing.T) *testNode {
	n := &testNode{t: t, dir: filepath.Join(t.TempDir(), "volumes"), active: map[cluster.ID]bool{}}
	n.must(n.open())
	return n
}

func (n *testNode) open() error {
	var problems []error
	n.Store, problems = Open(Config{Dir: n.dir, Active: func(id cluster.ID) bool { return n.active[id] },
		Publish: func(all []cluster.AnonymousVolume) { n.published = all }})
	return errors.Join(problems...)
}

func (n *testNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func request(alloc cluster.ID, index int32) cluster.AnonymousVolume {
	return cluster.AnonymousVolume{Namespace: "default", JobID: "db", TaskGroup: "db", Task: "db", Path: "/data", Index: index, AllocID: alloc}
}

// copyFile writes a file with the time that it has in an image or an archive.
func (n *testNode) copyFile(dir, name, content string) {
	n.must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
	n.must(errors.Join(os.Chtimes(filepath.Join(dir, name), imageTime, imageTime), os.Chtimes(dir, imageTime, imageTime)))
}

// start does what the node and the driver do. early runs in the container before the driver returns.
func (n *testNode) start(want cluster.AnonymousVolume, early ...func(dir string)) string {
	n.t.Helper()
	n.active[want.AllocID] = true
	dir, written, err := n.Acquire(want)
	n.must(err)
	if entries, _ := os.ReadDir(dir); !written && len(entries) == 0 {
		n.copyFile(dir, "default.conf", "from the image")
	}
	n.must(n.Sweep())
	for _, run := range early {
		run(dir)
	}
	n.must(n.Started(want.AllocID, want.Task))
	return dir
}

func (n *testNode) write(dir string) {
	n.must(os.WriteFile(filepath.Join(dir, "rows"), []byte("1"), 0o644))
}

// fileClock returns the time that the kernel gives to a file now.
func (n *testNode) fileClock() time.Time {
	name := n.dir + ".clock"
	n.must(os.WriteFile(name, []byte("1"), 0o644))
	info, err := os.Stat(name)
	n.must(err)
	return info.ModTime()
}

func (n *testNode) expectWritten(count int) {
	n.t.Helper()
	if n.must(n.Sweep()); len(n.published) != count {
		n.t.Fatalf("the written volumes are %+v, want %d", n.published, count)
	}
}

func TestEveryKindOfWriteIsDetected(t *testing.T) {
	for name, write := range map[string]func(n *testNode, dir string){
		"new file":              (*testNode).write,
		"restored archive":      func(n *testNode, dir string) { n.copyFile(dir, "rows", "1") },
		"edit with an old time": func(n *testNode, dir string) { n.copyFile(dir, "default.conf", "edited") },
		"edit with the same size and time": func(n *testNode, dir string) {
			if runtime.GOOS != "linux" {
				n.t.Skip("change times are read only on Linux")
			}
			for before := n.fileClock(); n.fileClock().Equal(before); { // it advances once per tick
			}
			n.copyFile(dir, "default.conf", "FROM THE IMAGE")
		},
		"new directory": func(n *testNode, dir string) { n.must(os.Mkdir(filepath.Join(dir, "uploads"), 0o755)) },
		"rename": func(n *testNode, dir string) {
			n.must(os.Rename(filepath.Join(dir, "default.conf"), filepath.Join(dir, "own.conf")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			dir := n.start(request(first, 0))
			n.must(n.open())
			n.expectWritten(0)
			write(n, dir)
			n.expectWritten(1)
		})
	}
	n := newTestNode(t)
	n.start(request(second, 1), func(dir string) { n.must(os.WriteFile(filepath.Join(dir, "mount-point"), nil, 0o644)) })
	n.expectWritten(0)
	n.start(request(first, 0), n.write)
	n.expectWritten(1)
}

func TestUnwrittenVolumeEndsWithItsAllocation(t *testing.T) {
	n := newTestNode(t)
	old, next := n.start(request(first, 0)), n.start(request(second, 0))
	if again := n.start(request(second, 0)); old == next || again != next {
		t.Errorf("got %s beside %s, and %s after a restart; want one directory for each allocation", next, old, again)
	}
	n.active[first] = false
	n.expectWritten(0)
	if entries, _ := os.ReadDir(n.dir); len(entries) != 1 {
		t.Errorf("the node has %v, want only the volume that is in use", entries)
	}
}

func TestDataPassesToTheReplicaOnlyAfterItsAllocationHasFinished(t *testing.T) {
	n := newTestNode(t)
	dir := n.start(request(first, 0))
	n.write(dir)
	if _, _, err := n.Acquire(request(second, 0)); !errors.As(err, new(*InUseError)) || len(n.published) != 1 {
		t.Fatalf("beside a writer: got %v, and %d volumes are published; want to wait for one", err, len(n.published))
	}
	if err := n.Delete(n.published[0].ID); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("deleting a volume in use: %v", err)
	}
	n.active[first] = false
	n.must(n.open())
	elsewhere := request(cluster.ID{9}, 0)
	elsewhere.Namespace = "other"
	if n.start(request(third, 1)) == dir || n.start(elsewhere) == dir {
		t.Error("another replica or namespace got the data")
	}
	if got := n.start(request(second, 0)); got != dir || n.published[0].AllocID != second {
		t.Errorf("the replacement got %s, and %+v is published; want %s", got, n.published, dir)
	}
	n.active[second] = false
	n.expectWritten(1)
	n.must(n.Delete(n.published[0].ID))
	if _, err := os.Stat(dir); err == nil || len(n.published) > 0 {
		t.Errorf("after the deletion, %s exists, or %+v is published", dir, n.published)
	}
}

func TestWritesDuringAnOverlapAreKept(t *testing.T) {
	for _, bothWrite := range []bool{false, true} {
		n := newTestNode(t)
		old, next := n.start(request(first, 0)), n.start(request(second, 0))
		want, restarts, kept := old, 1, 1
		if n.write(old); bothWrite {
			n.write(next)
			want, restarts, kept = next, 0, 2
		}
		n.must(n.Check(first))
		n.active[first] = false
		if got, err := n.Supersede(first); len(got) != restarts || err != nil {
			t.Errorf("both write: %t: %+v are superseded (%v), want %d", bothWrite, got, err, restarts)
		}
		n.write(next) // as Redis does on its stop signal
		n.must(n.open())
		if got := n.start(request(second, 0)); got != want {
			t.Errorf("both write: %t: after a restart, the task has %s, want %s", bothWrite, got, want)
		}
		n.expectWritten(kept)
	}
}

func TestDataOutlivesADamagedRecord(t *testing.T) {
	n := newTestNode(t)
	dir := n.start(request(first, 0), n.write)
	n.active[first] = false
	n.must(os.WriteFile(filepath.Join(dir, "..", recordFile), nil, 0o600))
	if n.open() == nil {
		t.Error("the damage is not reported")
	}
	n.must(n.Sweep())
	if _, err := os.Stat(filepath.Join(dir, "rows")); err != nil {
		t.Error(err)
	}
}

func TestVolumeThatCannotBeScannedCountsAsWritten(t *testing.T) {
	if !scan(filepath.Join(t.TempDir(), "unreadable"), time.Now()).isWritten("") {
		t.Error("it would be discarded")
	}
}

func TestWriteBeforeTheStartIsRecordedIsKept(t *testing.T) {
	n := newTestNode(t)
	dir, _, err := n.Acquire(request(first, 0))
	n.must(err)
	n.write(dir) // the allocation finishes without a call of Started
	n.expectWritten(1)
}
