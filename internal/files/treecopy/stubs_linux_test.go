package treecopy

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// storedFile is a file in a modelBackup.
type storedFile struct {
	description string // the content, and all metadata
	content     string
	size, mtime int64
	inode       uint64
}

// modelBackup is a snapshot of a backup program that skips files as restic does with --ignore-ctime.
type modelBackup map[string]storedFile

func backUp(t *testing.T, dir string, parent modelBackup) (b modelBackup, n FileCount) {
	t.Helper()
	root, err := os.OpenRoot(dir)
	check(t, err)
	defer root.Close()
	b, firstName := modelBackup{}, map[Inode]string{}
	check(t, Walk(root, ".", func(name string, err error) error {
		e, file, openErr := OpenEntry(root, name)
		if err = errors.Join(err, openErr); err != nil {
			return err
		}
		file.Close()
		f, old := storedFile{size: e.Size, mtime: e.ModTime.UnixNano(), inode: e.ID.number}, parent[name]
		if e.version.mode.IsRegular() {
			if old.size == f.size && old.mtime == f.mtime && old.inode == f.inode {
				f.content, n.Stubs = old.content, n.Stubs+1
			} else {
				content, err := root.ReadFile(name)
				check(t, err)
				f.content, n.Copied = string(content), n.Copied+1
			}
		}
		if firstName[e.ID] == "" {
			firstName[e.ID] = name
		}
		f.description = fmt.Sprintf("%c %o %d %q %q %q = %s", e.Kind, e.Mode, f.mtime, e.Xattrs, e.Target, f.content, firstName[e.ID])
		b[name] = f
		return nil
	}))
	return b, n
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// nextTick waits until new changes get a later ctime than all earlier ones.
func nextTick(t *testing.T, probe string) {
	ctime := func() int64 {
		var s unix.Stat_t
		check(t, os.WriteFile(probe, []byte("x"), 0o600), unix.Stat(probe, &s))
		return s.Ctim.Nano()
	}
	for start := ctime(); ctime() == start; {
	}
}

// settle lets the mirror trust its stamps without a wait. The test must call nextTick before it writes.
func settle(s *StubMirror) {
	for name, stamp := range s.stamps {
		if stamp != staleDir {
			stamp.Recent = false
			s.stamps[name] = stamp
		}
	}
}

// changeRandomly ignores errors, because most paths do not exist.
func changeRandomly(r *rand.Rand, top string) {
	pick := func() string {
		name := top
		for range 1 + r.IntN(2) {
			name += "/" + []string{"a", "b", "c", "d\xff"}[r.IntN(4)]
		}
		return name
	}
	switch name := pick(); r.IntN(12) {
	case 0, 1, 2: // the size and the time hide the change
		if info, err := os.Lstat(name); err != nil || info.Mode().IsRegular() {
			os.WriteFile(name, fmt.Appendf(nil, "%08d", r.IntN(1e8)), 0o644)
			os.Chtimes(name, time.Time{}, time.Unix(1e9, 0))
		}
	case 3, 4:
		os.Mkdir(name, 0o755)
	case 5, 6:
		os.Link(pick(), name)
	case 7:
		os.Rename(pick(), name)
	case 8:
		os.RemoveAll(name)
	case 9:
		os.Chmod(name, []fs.FileMode{0o700, 0o750 | fs.ModeSetuid}[r.IntN(2)])
	case 10:
		if unix.Lremovexattr(name, "user.note") != nil {
			unix.Lsetxattr(name, "user.note", []byte("x"), 0)
		}
	case 11:
		os.Symlink("missing", name)
	}
}

func TestStubMirrorGivesExactBackups(t *testing.T) {
	t.Parallel()
	for _, seed := range []uint64{0, 1, 2, 12} {
		r, from, dir, probe := rand.New(rand.NewPCG(seed, 0)), t.TempDir(), t.TempDir(), t.TempDir()+"/probe"
		backups, skipped := map[string]modelBackup{}, 0
		change := func() {
			nextTick(t, probe)
			for range r.IntN(8) {
				changeRandomly(r, from)
			}
		}
		for round := range 60 {
			change()
			s, err := OpenStubMirror(from, dir)
			check(t, err)
			s.reflinks = new(false)
			upload := func() modelBackup {
				want := s.Count()
				b, got := backUp(t, s.to, backups[s.Base()])
				if got != want {
					t.Fatalf("seed %d, round %d: the backup has processed %+v, want %+v", seed, round, got, want)
				}
				id := fmt.Sprint(len(backups))
				backups[id], skipped = b, skipped+got.Stubs
				settle(s)
				check(t, s.Commit(id))
				return b
			}
			s.Reserve = func(string, int64) error {
				if r.IntN(4) == 0 {
					upload()
				}
				return nil
			}
			check(t, s.update(t.Context(), true))
			settle(s)
			change()
			s.Reserve = nil
			if check(t, s.Update(t.Context())); r.IntN(5) == 0 {
				continue // a crash
			}
			got := upload()
			want, _ := backUp(t, from, nil)
			if !maps.EqualFunc(got, want, func(a, b storedFile) bool { return a.description == b.description }) {
				t.Fatalf("seed %d, round %d: the backup is\n%v\nwant\n%v", seed, round, got, want)
			}
			if used := usedBytes(t, s.to); used > 0 {
				t.Fatalf("seed %d, round %d: the stubs have %d bytes of content", seed, round, used)
			}
		}
		if skipped < 30 {
			t.Errorf("seed %d: the backups have skipped only %d files", seed, skipped)
		}
	}
}

// usedBytes returns the size of the regular files without their holes.
func usedBytes(t *testing.T, dir string) (used int64) {
	check(t, filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
		if err != nil || !info.Mode().IsRegular() {
			return err
		}
		content, err := os.ReadFile(name)
		used += int64(len(strings.Trim(string(content), "\x00")))
		return err
	}))
	return used
}

func TestStubMirrorDropsWhatDiffersFromItsIndex(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		damage func(dir string) error
		want   FileCount
	}{
		"nothing":         {func(string) error { return nil }, FileCount{0, 2}},
		"stub is missing": {func(dir string) error { return os.Remove(dir + "/data/sub/a") }, FileCount{1, 1}},
		"stub is changed": {func(dir string) error { return os.Chmod(dir+"/data/sub/a", 0o700) }, FileCount{1, 1}},
		"unknown file":    {func(dir string) error { return os.WriteFile(dir+"/data/sub/c", nil, 0o600) }, FileCount{0, 2}},
		"index is cut":    {func(dir string) error { return os.Truncate(dir+"/index", 400) }, FileCount{2, 0}},
		"tree is missing": {func(dir string) error { return os.RemoveAll(dir + "/data") }, FileCount{2, 0}},
	} {
		from, dir := t.TempDir(), t.TempDir()
		check(t, os.Mkdir(from+"/sub", 0o755), os.WriteFile(from+"/sub/a", []byte("a"), 0o600), os.WriteFile(from+"/b", []byte("b"), 0o400))
		s, err := OpenStubMirror(from, dir)
		check(t, err, s.Update(t.Context()))
		settle(s)
		check(t, s.Commit("first"), c.damage(dir))
		s, err = OpenStubMirror(from, dir)
		check(t, err, s.Update(t.Context()))
		if got := s.Count(); got != c.want {
			t.Errorf("%s: count = %+v, want %+v", name, got, c.want)
		}
		if check(t, s.Close()); usedBytes(t, s.to) > 0 {
			t.Errorf("%s: Close has left copies", name)
		}
	}
}

func TestLinkToAStubIsCopied(t *testing.T) {
	from := t.TempDir()
	check(t, os.Mkdir(from+"/downloads", 0o755), os.WriteFile(from+"/a", []byte("a"), 0o600), os.Link(from+"/a", from+"/downloads/b"))
	s, err := OpenStubMirror(from, t.TempDir())
	check(t, err, s.Update(t.Context()))
	first, _ := backUp(t, s.to, nil)
	settle(s)
	check(t, s.Commit("first"), os.Rename(from+"/downloads", from+"/library"), s.Update(t.Context())) // the file's ctime stays
	if second, _ := backUp(t, s.to, first); second["library/b"].content != "a" || second["library/b"].inode != second["a"].inode {
		t.Errorf("the backup is %v", second)
	}
}

func TestBatchDoesNotCountTheFilesOfAReplacedDirectory(t *testing.T) {
	from := t.TempDir()
	check(t, os.Mkdir(from+"/a", 0o755), os.WriteFile(from+"/a/b", []byte("b"), 0o600))
	s, err := OpenStubMirror(from, t.TempDir())
	check(t, err, s.Update(t.Context()), s.Commit("first"), os.RemoveAll(from+"/a"), os.WriteFile(from+"/a", []byte("a"), 0o600))
	got := FileCount{Stubs: -1}
	s.reflinks, s.Reserve = new(false), func(string, int64) error { got = s.Count(); return nil }
	if check(t, s.Update(t.Context())); got != (FileCount{}) {
		t.Errorf("count = %+v, want no files", got)
	}
}

func TestStubMirrorFailsIfReserveDoes(t *testing.T) {
	from := t.TempDir()
	check(t, os.WriteFile(from+"/a", []byte("a"), 0o600))
	s, err := OpenStubMirror(from, t.TempDir())
	check(t, err)
	s.reflinks, s.Reserve = new(false), func(string, int64) error { return syscall.ENOENT } // not a removed file
	if err := s.Update(t.Context()); !errors.Is(err, syscall.ENOENT) {
		t.Errorf("Update = %v, want the error of Reserve", err)
	}
}

func TestMirrorFollowsChangedExclusions(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	check(t, os.MkdirAll(from+"/app/cache", 0o755), os.WriteFile(from+"/app/cache/a", nil, 0o600), os.WriteFile(from+"/app/z", nil, 0o600))
	m := NewMirror(from, to)
	for _, excluded := range []string{"app/cache", "", "app/cache"} {
		m.Exclude = func(name string) bool { return name == excluded }
		check(t, m.Update(t.Context()))
		settle(&StubMirror{Mirror: m})
		got, _ := backUp(t, to, nil)
		want, _ := backUp(t, from, nil)
		maps.DeleteFunc(want, func(name string, _ storedFile) bool { return excluded != "" && strings.HasPrefix(name, excluded) })
		if !maps.EqualFunc(got, want, func(a, b storedFile) bool { return a.description == b.description }) {
			t.Errorf("without %q, the copy is\n%v\nwant\n%v", excluded, got, want)
		}
	}
}

func TestUpdateRestoresTheTimeOfTheTopDirectory(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	m := NewMirror(from, to)
	check(t, os.Chtimes(from, time.Time{}, time.Unix(1e9, 0)), m.Precopy(t.Context()))
	settle(&StubMirror{Mirror: m})
	m.synced.tracked = true
	check(t, os.WriteFile(to+"/probe", nil, 0o600), os.Remove(to+"/probe"), m.Update(t.Context())) // as on a share
	if info, err := os.Stat(to); err != nil || info.ModTime().Unix() != 1e9 {
		t.Errorf("the top directory is %+v, %v", info, err)
	}
}
