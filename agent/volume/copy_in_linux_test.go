package volume

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// plainTar builds an archive from entries of the forms "dir/", "file=content" and "link->target".
func plainTar(t *testing.T, entries ...string) []byte {
	t.Helper()
	var buffer bytes.Buffer
	archive := tar.NewWriter(&buffer)
	for _, text := range entries {
		h := tar.Header{Typeflag: tar.TypeDir, Name: text, Mode: 0o750, Uid: os.Getuid(), Gid: os.Getgid(), ModTime: time.Unix(1e9, 0)}
		name, content, isFile := strings.Cut(text, "=")
		if isFile {
			h.Typeflag, h.Name, h.Mode, h.Size = tar.TypeReg, name, 0o640, int64(len(content))
		} else if name, target, ok := strings.Cut(text, "->"); ok {
			h.Typeflag, h.Name, h.Linkname = tar.TypeSymlink, name, target
		} else if name, target, ok := strings.Cut(text, "~"); ok { // a hard link
			h.Typeflag, h.Name, h.Linkname, h.Mode = tar.TypeLink, name, target, 0o640
		}
		if err := archive.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		archive.Write([]byte(content))
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return buffer.Bytes()
}

// listTree describes a directory in the notation of plainTar.
func listTree(t *testing.T, dir string) string {
	t.Helper()
	var all []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
		case e.IsDir():
			all = append(all, name+"/")
		case e.Type() == fs.ModeSymlink:
			target, _ := os.Readlink(filepath.Join(dir, name))
			all = append(all, name+"->"+target)
		default:
			content, _ := os.ReadFile(filepath.Join(dir, name))
			all = append(all, name+"="+string(content))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(all, " ")
}

func newFilledVolume(t *testing.T, entries ...string) (*Manager, cluster.Volume) {
	t.Helper()
	m := openManager(t, t.TempDir())
	v, err := m.Create(volumeRequest(1, "data"))
	if err == nil {
		err = m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, entries...)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return m, v
}

func TestCopyInMergesOrChangesNothing(t *testing.T) {
	outside := t.TempDir()
	for name, c := range map[string]struct{ before, archive, after, refusal string }{
		"other files stay":        {"a=1 d/ d/b=2", "d/ d/c=3", "a=1 d/ d/b=2 d/c=3", ""},
		"shorter file":            {"a=long", "a=s", "a=s", ""},
		"implied parents":         {"", "x/y/z=1", "x/ x/y/ x/y/z=1", ""},
		"file over empty dir":     {"a/", "a=1", "a=1", ""},
		"file over symlink":       {"a->b b=2", "a=1", "a=1 b=2", ""},
		"dir over outward link":   {"d->" + outside, "d/ d/e/ d/e/f=1", "d/ d/e/ d/e/f=1", ""},
		"through an inner link":   {"d/ l->d", "l/a=1", "d/ d/a=1 l->d", ""},
		"through an outward link": {"l->" + outside, "new=1 l/a=1", "", "escapes"},
		"through a parent link":   {"l->..", "new=1 l/volume.json=1", "", "escapes"},
		"file over full dir":      {"d/ d/a=1", "new=1 d=1", "", "cannot replace the directory"},
		"dir over file":           {"a=1", "new=1 a/", "", "cannot replace the file"},
		"name outside":            {"a=1", "new=1 ../b=1", "", "outside the volume"},
		"top is a file":           {"a=1", ".=1", "", "must be a directory"},
	} {
		m, v := newFilledVolume(t, strings.Fields(c.before)...)
		err := m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, strings.Fields(c.archive)...)))
		if c.refusal != "" {
			c.after = c.before
		}
		if got := listTree(t, v.HostPath); got != c.after || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: got %q, %v; want %q, %q", name, got, err, c.after, c.refusal)
		}
	}
	m, v := newFilledVolume(t)
	if err := m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, "l->"+outside, "l/a=1"))); err == nil {
		t.Error("an archive wrote through its own outward link")
	}
	if got := listTree(t, outside); got != "" {
		t.Errorf("outside the volume: %s, want no files", got)
	}
}

func TestTruncatedCopyChangesNothing(t *testing.T) {
	m, v := newFilledVolume(t, "a=old")
	archive := plainTar(t, "a=new", "b=new")
	for length := 0; length < len(archive); length += 256 {
		wantError(t, m.CopyIn(t.Context(), v.ID, bytes.NewReader(archive[:length])), cluster.CodeInvalid, "truncated")
	}
	if got := listTree(t, v.HostPath); got != "a=old" {
		t.Error(got)
	}
	if entries, _ := os.ReadDir(m.dir); len(entries) != 1 {
		t.Errorf("uploads were left behind: %v", entries)
	}
}

func TestCopyInRewritesFilesInPlace(t *testing.T) {
	m, v := newFilledVolume(t, "mounted=old", "linked=old")
	at := func(name string) string { return filepath.Join(v.HostPath, name) }
	mounted, err := os.Open(at("mounted"))
	if err != nil {
		t.Fatal(err)
	}
	defer mounted.Close()
	if os.Link(at("linked"), at("other")) != nil || syscall.Mkfifo(at("pipe"), 0o600) != nil {
		t.Fatal("cannot create the files")
	}
	if err := m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, "mounted=new", "linked=new", "pipe=new"))); err != nil {
		t.Fatal(err)
	}
	before, _ := mounted.Stat()
	after, _ := os.Stat(at("mounted"))
	if !os.SameFile(before, after) || after.Mode() != 0o640 || after.ModTime().Unix() != 1e9 {
		t.Errorf("same file: %v, %v, %v; want the same file with the new mode and time", os.SameFile(before, after), after.Mode(), after.ModTime())
	}
	if got := listTree(t, v.HostPath); got != "linked=new mounted=new other=old pipe=new" {
		t.Error(got)
	}
}

func TestCopyInRewritesLinkedFileOnlyWithAllItsNames(t *testing.T) {
	for archive, want := range map[string]struct{ tree, mounted string }{
		"a=new b~a c~a": {"a=new b=new c=new", "new"},
		"a=new b~a b~a": {"a=new b=new c=old", "old"},
		"a=new b~a d~a": {"a=new b=new c=old d=new", "old"},
	} {
		m, v := newFilledVolume(t, "a=old", "b~a", "c~a")
		mounted, err := os.Open(filepath.Join(v.HostPath, "b"))
		if err != nil {
			t.Fatal(err)
		}
		defer mounted.Close()
		err = m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, strings.Fields(archive)...)))
		seen, _ := io.ReadAll(mounted)
		if tree := listTree(t, v.HostPath); err != nil || tree != want.tree || string(seen) != want.mounted {
			t.Errorf("%s: got %q, a mount has %q, %v; want %+v", archive, tree, seen, err, want)
		}
	}
}

func TestCopyInSetsTopDirectory(t *testing.T) {
	for entry, want := range map[string]fs.FileMode{"./": 0o750, "a=1": 0o755} {
		m, v := newFilledVolume(t, entry)
		info, _ := os.Stat(v.HostPath)
		if unclaimed := openManager(t, m.dir).Unclaimed(v.ID.String()); unclaimed || info.Mode().Perm() != want {
			t.Errorf("%s: unclaimed %v, mode %v; want false and %v", entry, unclaimed, info.Mode(), want)
		}
	}
}

func TestCopyInIsRefusedDuringRestoreOrMove(t *testing.T) {
	m, v := newFilledVolume(t)
	release, _ := m.Hold(v.ID, "a backup is being restored into it")
	wantError(t, m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, "a=1"))), cluster.CodeConflict, "being restored")
	release()
	if err := m.BeginMoveOut(v.ID); err != nil {
		t.Fatal(err)
	}
	wantError(t, m.CopyIn(t.Context(), v.ID, bytes.NewReader(plainTar(t, "a=1"))), cluster.CodeRejected, "being moved")
}

func TestExtractDirDropsTopName(t *testing.T) {
	dir := t.TempDir()
	err := ExtractDir(t.Context(), bytes.NewReader(plainTar(t, "app/", "app/app/", "app/app/a=1", "app/l->/etc")), dir)
	info, _ := os.Stat(dir)
	if got := listTree(t, dir); err != nil || got != "app/ app/a=1 l->/etc" || info.Mode().Perm() != 0o750 {
		t.Errorf("got %s, %v, %v; want the archive's content and mode 0750", got, info.Mode(), err)
	}
}
