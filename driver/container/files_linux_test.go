package container

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/filetree"
)

// filesAt treats a directory as a container's root.
func filesAt(t *testing.T, dir string) *Files {
	t.Helper()
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	f := &Files{rootFS{fd: fd}}
	t.Cleanup(func() { f.Close() })
	return f
}

// archiveOf takes entries such as "dir/", "file", "symlink->target" and "link=>file". A file has its name
// as content.
func archiveOf(entries ...string) io.Reader {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, entry := range entries {
		h := &tar.Header{Name: entry, Typeflag: tar.TypeReg, Mode: 0o750, Uid: os.Getuid(), Gid: os.Getgid()}
		if name, target, found := strings.Cut(entry, "->"); found {
			h.Name, h.Linkname, h.Typeflag = name, target, tar.TypeSymlink
		} else if name, target, found := strings.Cut(entry, "=>"); found {
			h.Name, h.Linkname, h.Typeflag = name, target, tar.TypeLink
		} else if strings.HasSuffix(entry, "/") {
			h.Typeflag = tar.TypeDir
		} else {
			h.Size = int64(len(entry))
		}
		w.WriteHeader(h)
		w.Write([]byte(entry)[:h.Size])
	}
	w.Close()
	return &b
}

// entriesOf is the inverse of archiveOf.
func entriesOf(t *testing.T, f *Files, name string) (entries []string, err error) {
	var b bytes.Buffer
	if err := f.WriteArchive(t.Context(), name, &b); err != nil {
		return nil, err
	}
	for r := tar.NewReader(&b); ; {
		h, err := r.Next()
		if err == io.EOF {
			return entries, nil
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, h.Name+map[byte]string{tar.TypeSymlink: "->", tar.TypeLink: "=>"}[h.Typeflag]+h.Linkname)
	}
}

func TestFilesRoundTrip(t *testing.T) {
	dir := t.TempDir()
	f := filesAt(t, dir)
	tree := []string{"app/", "app/a", "app/b=>app/a", "app/current->/app/sub", "app/gone->sub/nothing", "app/sub/", "app/sub/c"}
	for range 2 { // the second time replaces the files
		if err := f.Extract(archiveOf(tree...), "/", ""); err != nil {
			t.Fatal(err)
		}
	}
	if info, err := os.Stat(filepath.Join(dir, "app/b")); err != nil || info.Mode() != 0o750 || info.Size() != int64(len("app/a")) {
		t.Errorf("the hard link is %v, %v; want the mode and content of its file", info, err)
	}
	for name, want := range map[string][]string{"/app": tree, "/app/current": {"current->/app/sub"}, "/app/current/.": {"./", "./c"}} {
		if got, err := entriesOf(t, f, name); !slices.Equal(got, want) {
			t.Errorf("archive of %s: got %q, %v; want %q", name, got, err, want)
		}
	}
	for name, want := range map[string]string{"/app/current": "/app/sub", "/app/gone": "/app/sub/nothing", "/app/a": ""} {
		if got, err := f.Stat(name); err != nil || got.LinkTarget != want {
			t.Errorf("Stat(%s) = %+v, %v; want the target %q", name, got, err, want)
		}
	}
	for _, entry := range []string{"app/sub", "app/a/"} {
		if err := f.Extract(archiveOf(entry), "/", ""); err == nil || !strings.Contains(err.Error(), "cannot replace") {
			t.Errorf("extract %s over another type: got %v, want a refusal", entry, err)
		}
	}
	if err := f.Extract(archiveOf("a"), "/missing", ""); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("extract into a missing directory: got %v", err)
	}
}

func TestFilesKeepHolesAndDistantTimes(t *testing.T) {
	const size = 8 << 20
	from, to, future := filepath.Join(t.TempDir(), "disk"), t.TempDir(), []unix.Timespec{{}, {}}
	future[1], _ = unix.TimeToTimespec(time.Date(2300, 1, 1, 0, 0, 0, 0, time.UTC)) // beyond UnixNano
	var archive bytes.Buffer
	var want, got unix.Stat_t
	if err := errors.Join(os.WriteFile(from, []byte("rows"), 0o600), os.Truncate(from, size), unix.UtimesNano(from, future),
		filetree.Write(&archive, []filetree.Source{{Path: from, Name: "disk"}}, filetree.Options{}), filesAt(t, to).Extract(&archive, "/", ""),
		unix.Stat(from, &want), unix.Stat(filepath.Join(to, "disk"), &got)); err != nil {
		t.Fatal(err)
	}
	content, _ := os.ReadFile(filepath.Join(to, "disk"))
	if len(content) != size || string(content[:4]) != "rows" || got.Blocks > want.Blocks+64 || got.Mtim != want.Mtim {
		t.Errorf("the copy has %d bytes in %d blocks and the time %v, want %d, %d and %v",
			len(content), got.Blocks, got.Mtim, size, want.Blocks, want.Mtim)
	}
}

func TestFilesStayInContainer(t *testing.T) {
	outside := t.TempDir()
	root, hostFile := filepath.Join(outside, "root"), filepath.Join(outside, "host-file")
	if err := errors.Join(os.Mkdir(root, 0o755), os.WriteFile(hostFile, []byte("kept"), 0o600)); err != nil {
		t.Fatal(err)
	}
	f := filesAt(t, root)
	if err := f.Extract(archiveOf("up->..", "absolute->"+outside, "file->"+hostFile), "/", ""); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"/../host-file", "/up/host-file", "/absolute/host-file"} {
		if got, err := entriesOf(t, f, name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("archive of %s: got %q, %v; want no such file", name, got, err)
		}
	}
	if err := f.Extract(archiveOf("link=>../host-file"), "/", ""); err == nil {
		t.Error("a hard link to a file outside was created")
	}
	if err := f.Extract(archiveOf("../host-file", "up/host-file", "absolute/host-file", "file"), "/", ""); err != nil {
		t.Fatal(err)
	}
	if text, _ := os.ReadFile(hostFile); string(text) != "kept" {
		t.Errorf("the file outside now has %q", text)
	}
}

func TestFilesRefuseKernelFilesAndHost(t *testing.T) {
	if _, err := entriesOf(t, filesAt(t, "/proc/self"), "/status"); !errors.Is(err, errKernelFiles) {
		t.Errorf("archive of a file in /proc: got %v, want a refusal", err)
	}
	if f, err := OpenFiles(os.Getpid()); err == nil {
		f.Close()
		t.Error("OpenFiles accepted a process outside a container")
	}
}
