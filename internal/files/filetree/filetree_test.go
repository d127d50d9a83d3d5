//go:build unix

package filetree

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/driver/image"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newTree returns a function that joins names to a directory with one entry of each type.
func newTree(t *testing.T) func(string) string {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	must(t, os.Mkdir(at("empty"), 0o700), os.WriteFile(at("run"), []byte("abc"), 0o700), os.Symlink("run", at("link")),
		syscall.Mkfifo(at("pipe"), 0o600), os.Chmod(dir, 0o750))
	return at
}

func TestWriteKeepsEntriesInOrder(t *testing.T) {
	at, modified := newTree(t), time.Unix(1e9, 5000)
	var buffer bytes.Buffer
	must(t, os.Chtimes(at("run"), modified, modified), Write(&buffer, []Source{{at("link"), "x/followed"}, {at("."), "."}}, Options{}))
	var got []string
	for archive := tar.NewReader(&buffer); ; {
		h, err := archive.Next()
		if err == io.EOF {
			break
		}
		must(t, err)
		content, _ := io.ReadAll(archive)
		got = append(got, fmt.Sprintf("%s %o %s%s", h.Name, h.Mode, h.Linkname, content))
		if h.Uid != os.Geteuid() || h.Size > 0 && !h.ModTime.Equal(modified) {
			t.Errorf("%s: owner %d, time %v", h.Name, h.Uid, h.ModTime)
		}
	}
	if text := strings.Join(got, "|"); text != "./ 750 |empty/ 700 |link 777 run|run 700 abc|x/followed 700 abc" {
		t.Error(text)
	}
	for _, bad := range []Source{{at("run"), "."}, {at("run"), "../a"}, {at("run"), "/a"}, {at("pipe"), "a"}, {at("missing"), "a"}} {
		if Write(io.Discard, []Source{bad}, Options{}) == nil {
			t.Errorf("%v was accepted", bad)
		}
	}
}

func TestHashIgnoresOnlyTimesAndOwners(t *testing.T) {
	at := newTree(t)
	seen := map[string]bool{}
	isNew := func(errs ...error) bool {
		sum, err := Scan([]Source{{at("."), "0"}}, Limit{})
		must(t, append(errs, err)...)
		defer func() { seen[sum.Hash] = true }()
		return !seen[sum.Hash]
	}
	got := []bool{
		isNew(),
		!isNew(os.Chtimes(at("run"), time.Unix(1, 0), time.Unix(1, 0))),
		isNew(os.Chmod(at("run"), 0o600)),
		isNew(os.WriteFile(at("run"), []byte("abd"), 0)),
		isNew(os.Rename(at("empty"), at("other"))),
		isNew(os.Remove(at("link")), os.Symlink("other", at("link"))),
	}
	if strings.Contains(fmt.Sprint(got), "false") {
		t.Error(got)
	}
}

// A different hash would restart the services of every project. This one is from version 0.4.0.
func TestHashIsStable(t *testing.T) {
	at := newTree(t)
	must(t, os.Link(at("run"), at("again")), os.WriteFile(at("hole"), nil, 0o600), os.Truncate(at("hole"), 8192))
	want := Summary{Hash: "b441a884472cb4eb1efaf971765fc69909e3e80c27abcb7dc63b6dbac5a8d7e1", Bytes: 8198, Files: 6}
	if got, err := Scan([]Source{{at("."), "0"}}, Limit{}); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

// onWrite calls a function before it discards the data.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) { f(); return len(p), nil }

func TestWriteFailsIfFileChangesSize(t *testing.T) {
	for _, size := range []int64{0, 2, 4} {
		file := newTree(t)("run")
		err := Write(onWrite(func() { must(t, os.Truncate(file, size)) }), []Source{{file, "run"}}, Options{})
		if err == nil || !strings.Contains(err.Error(), "its size changed") {
			t.Errorf("from 3 to %d bytes: %v", size, err)
		}
	}
}

func TestRepeatedSourceIsNotLinkedToItself(t *testing.T) {
	at := newTree(t)
	var buffer bytes.Buffer
	must(t, os.Link(at("run"), at("again")), Write(&buffer, []Source{{at("run"), "run"}, {at("run"), "run"}}, Options{}))
	if copies := bytes.Count(buffer.Bytes(), []byte("abc")); copies != 2 {
		t.Errorf("the archive has the content %d times, want twice", copies)
	}
}

func TestScanStopsAtLimit(t *testing.T) {
	sources := []Source{{newTree(t)("."), "."}}
	if sum, err := Scan(sources, Limit{Bytes: 3, Files: 4}); err != nil || sum.Bytes != 3 || sum.Files != 4 {
		t.Errorf("%+v, %v", sum, err)
	}
	for limit, want := range map[Limit]string{{Bytes: 2}: "limit of 2 bytes", {Files: 3}: "limit of 3 files"} {
		if _, err := Scan(sources, limit); !errors.Is(err, ErrLimit) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v", limit, err)
		}
	}
}

func TestWrittenImageCanBePushed(t *testing.T) {
	sources, file := []Source{{newTree(t)("."), "0"}}, filepath.Join(t.TempDir(), "image.tar")
	var archive, want bytes.Buffer
	must(t, WriteImage(&archive, "files:1", sources), Write(&want, sources, Options{}))
	must(t, os.WriteFile(file, archive.Bytes(), 0o600))
	source, err := image.OpenSource(file, "docker.io/library/files:1", "")
	must(t, err)
	defer source.Close()
	source.Image.Name = "docker.io/library/files:1"
	layer, err := source.Open(1)
	must(t, err, source.Image.Check())
	defer layer.Close()
	if got, err := io.ReadAll(layer); err != nil || !bytes.Equal(got, want.Bytes()) {
		t.Errorf("the layer differs: %v", err)
	}
}

func TestFailedCheckLeavesArchiveWithoutEndMarker(t *testing.T) {
	var archive bytes.Buffer
	refused := errors.New("refused")
	if err := Write(&archive, nil, Options{Check: func() error { return refused }}); !errors.Is(err, refused) {
		t.Errorf("error = %v, want %v", err, refused)
	}
	if archive.Len() != 0 {
		t.Errorf("archive has %d bytes, want 0", archive.Len())
	}
}
