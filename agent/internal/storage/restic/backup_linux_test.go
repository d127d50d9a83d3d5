package restic

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/testhost"
)

// testVolume is a directory and its repository.
type testVolume struct {
	*Repository
	t       *testing.T
	dir     string
	at      time.Time // of the last backup
	inPause func()    // is called just before the pause
}

// newTestVolume copies an empty repository whose key takes no time to derive, unlike one of restic init.
func newTestVolume(t *testing.T, dir, workDir, destination string) *testVolume {
	r := &Repository{Program: new(Program), Dir: WorkDir(workDir + "/work"), Name: "volume", Volume: cluster.ID{1}}
	if _, _, err := r.Program.Find(t.Context()); err != nil || testing.Short() {
		t.Skip("needs restic")
	}
	r.Destination.Location, r.Destination.RepositoryPasswords = destination, map[string]string{"volume": "test"}
	check(t, os.CopyFS(r.Location(), os.DirFS("testdata/repository")))
	return &testVolume{Repository: r, t: t, dir: dir, at: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), inPause: func() {}}
}

func newPlainVolume(t *testing.T) *testVolume {
	return newTestVolume(t, t.TempDir(), t.TempDir(), t.TempDir())
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("error = %v, want %q", err, want)
	}
}

func (v *testVolume) write(name string, size int) {
	v.t.Helper()
	content := make([]byte, size)
	rand.Read(content)
	check(v.t, os.MkdirAll(filepath.Dir(v.dir+"/"+name), 0o755), os.WriteFile(v.dir+"/"+name, content, 0o644))
}

// settle waits until the files are too old to be read again for their age alone. The kernel's clock
// cannot be faked.
func settle() { <-time.After(1200 * time.Millisecond) }

func (v *testVolume) list() Listing {
	v.t.Helper()
	l, err := v.List(v.t.Context())
	check(v.t, err)
	return l
}

func (v *testVolume) tryBackup(ctx context.Context) (Snapshot, error) {
	return v.tryBackupAfter(ctx, v.list())
}

func (v *testVolume) tryBackupAfter(ctx context.Context, l Listing) (Snapshot, error) {
	v.at = v.at.Add(time.Hour)
	return v.Backup(ctx, l, BackupRequest{Dir: v.dir, Cluster: cluster.ID{7}, At: v.at, Progress: func(int64) {},
		Pause: func(_, update func(context.Context) error) error { v.inPause(); return update(ctx) }})
}

// backUp checks that the new backup is listed, and is an exact copy.
func (v *testVolume) backUp() Snapshot {
	v.t.Helper()
	s, err := v.tryBackup(v.t.Context())
	check(v.t, err)
	if all := Backups(v.list().Snapshots); len(all) == 0 || all[len(all)-1].ID != s.ID || !all[len(all)-1].Time.Equal(v.at) {
		v.t.Fatalf("the backups are %v, want %s last", all, s.ID)
	}
	if got, want := v.describe(s), describeTree(v.t, v.dir); got != want {
		v.t.Fatalf("the backup has\n%s\nwant\n%s", got, want)
	}
	return s
}

func (v *testVolume) describe(s Snapshot) string {
	v.t.Helper()
	restored, err := v.Restore(v.t.Context(), s.ID, ".", func(int64) {})
	check(v.t, err)
	defer restored.Close()
	return describeTree(v.t, restored.Dir())
}

func describeTree(t *testing.T, dir string) string {
	t.Helper()
	root, err := os.OpenRoot(dir)
	check(t, err)
	defer root.Close()
	var text strings.Builder
	check(t, treecopy.Walk(root, ".", func(name string, err error) error {
		e, file, openErr := treecopy.OpenEntry(root, name)
		if err = errors.Join(err, openErr); err != nil {
			return err
		}
		defer file.Close()
		digest, _ := filetree.Digest(filetree.File{Type: e.Kind, Size: e.Size}, file)
		if e.Size == 0 {
			digest, e.Links = "", 0 // file systems count those of directories differently
		}
		fmt.Fprintf(&text, "%q %c %o %d:%d %d %d %q %q %s\n", name, e.Kind, e.Mode, e.UID, e.GID, e.Links, e.ModTime.UnixNano(), e.Target, e.Xattrs, digest)
		return nil
	}))
	return text.String()
}

func (v *testVolume) restic(args ...string) {
	v.t.Helper()
	check(v.t, v.run(v.t.Context(), invocation{args: args}))
}

// wrapRestic puts a shell script before restic in PATH. $restic is the real one.
func wrapRestic(t *testing.T, script string) {
	path, err := exec.LookPath("restic")
	dir := t.TempDir()
	check(t, err, os.WriteFile(dir+"/restic", []byte("#!/bin/bash\nrestic="+path+"\n"+script+"\nexec $restic \"$@\"\n"), 0o755))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestBackupReadsOnlyChangedFiles(t *testing.T) {
	t.Parallel()
	v := newPlainVolume(t)
	for _, name := range []string{"photos/a", "photos/b", "photos/\xff*[1].jpg", "photos/\xffx1.jpg", "old/c", "db"} {
		v.write(name, 1<<20)
	}
	check(t, os.Link(v.dir+"/photos/a", v.dir+"/link"), os.Symlink("photos", v.dir+"/symlink"), unix.Mkfifo(v.dir+"/pipe", 0o600),
		os.Chmod(v.dir+"/photos/b", 0o555|fs.ModeSetuid), unix.Setxattr(v.dir+"/db", "user.note", []byte("x"), 0),
		os.Chtimes(v.dir+"/db", time.Time{}, time.Unix(1e9, 0)))
	settle()
	first, before := v.backUp(), describeTree(t, v.dir)
	v.write("db", 1<<20) // neither its size nor its time shows this
	check(t, os.Chtimes(v.dir+"/db", time.Time{}, time.Unix(1e9, 0)), os.RemoveAll(v.dir+"/old"))
	v.inPause = func() { v.write("new/late", 10) }
	second := v.backUp()
	if s := second.Summary; s.FilesNew != 1 || s.FilesChanged != 1 || s.FilesUnmodified != 5 || s.BytesAdded > 1<<20+20<<10 {
		t.Errorf("the second backup has processed %+v", s)
	}
	if got := v.describe(first); got != before {
		t.Errorf("the first backup has\n%s\nwant\n%s", got, before)
	}

	for name, want := range map[filetree.Name]string{".": "db link new photos pipe symlink", "new": "new/late",
		"photos/\xff*[1].jpg": "photos/\xff*[1].jpg", "old/c": "", "db/x": "", "missing": ""} {
		files, err := v.Files(t.Context(), second.ID, name)
		var got []string
		for _, f := range files {
			got = append(got, string(f.Name))
		}
		if strings.Join(got, " ") != want || errors.Is(err, fs.ErrNotExist) != (want == "") {
			t.Errorf("Files(%q) = %q, %v, want %q", name, got, err, want)
		}
	}
	one, err := v.Restore(t.Context(), second.ID, "photos/\xff*[1].jpg", func(int64) {})
	check(t, err)
	if got := describeTree(t, one.Dir()); strings.Count(got, "\n") != 3 || !strings.Contains(got, `*[1].jpg`) {
		t.Errorf("the restore of one file has\n%s", got)
	}
	check(t, one.Close(), v.Expire(t.Context(), v.list(), []time.Time{first.Time}))
	if left := v.list().Snapshots; len(left) != 1 || v.describe(second) != describeTree(t, v.dir) {
		t.Errorf("after the first backup has expired, the snapshots are %v", left)
	}
	if size := sizeOf(t, v.Location()); size > 5<<20+100<<10 {
		t.Errorf("the repository has %d bytes, want those of five files", size)
	}
	v.restic("check", "--read-data")
}

func sizeOf(t *testing.T, dir string) (size int64) {
	check(t, filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return err
	}))
	return size
}

func TestBackupsKeepMappedWrites(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"tmpfs", "ext4", "xfs", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			disk := testhost.MemoryDir(t)
			if kind != "tmpfs" {
				disk = testhost.Mount(t, kind, "300M")
			}
			v := newTestVolume(t, disk+"/volume", disk, t.TempDir())
			v.write("idle", 1<<20)
			v.write("mapped", 4096)
			mapped := testhost.MapFile(t, v.dir+"/mapped", 1)
			mapped[0]++
			settle()
			v.inPause = func() { mapped[0]++ }
			v.backUp()
			mapped[0]++ // the page is still dirty, so no time changes
			v.inPause = func() {}
			if s := v.backUp().Summary; s.FilesUnmodified != 1 {
				t.Errorf("the second backup has processed %+v, want it to skip the idle file", s)
			}
		})
	}
}

func TestVolumeLargerThanTheFreeSpaceIsUploadedInBatches(t *testing.T) {
	t.Parallel()
	small := testhost.Mount(t, "ext4", "32M")
	v := newTestVolume(t, t.TempDir(), small, t.TempDir())
	for i := range 16 {
		v.write(fmt.Sprint("file", i), 3<<20)
	}
	settle()
	interrupted, cancel := context.WithCancel(t.Context())
	v.inPause = cancel
	_, err := v.tryBackup(interrupted)
	if l := v.list(); !errors.Is(err, context.Canceled) || len(l.Snapshots) < 3 || len(Backups(l.Snapshots)) > 0 {
		t.Fatalf("the interrupted backup has returned %v, and left %v", err, l.Snapshots)
	}
	v.inPause = func() {}
	s, err := v.tryBackup(t.Context())
	if check(t, err); s.Summary.FilesUnmodified < 12 {
		t.Errorf("the next backup has processed %+v, want it to resume", s.Summary)
	}
	_, err = v.Restore(t.Context(), s.ID, ".", func(int64) {})
	wantError(t, err, "needs temporary space")
	v.write("huge", 30<<20)
	_, err = v.tryBackup(t.Context())
	wantError(t, err, `"huge" has changed, and its temporary copy needs 30`)
	check(t, v.Expire(t.Context(), v.list(), nil))
	if left := v.list().Snapshots; len(left) != 1 || left[0].ID != s.ID {
		t.Errorf("the snapshots are %v, want only the backup", left)
	}
	check(t, os.Remove(v.dir+"/huge"))
	v.Dir = WorkDir(t.TempDir())
	if got, want := v.describe(s), describeTree(t, v.dir); got[strings.IndexByte(got, '\n'):] != want[strings.IndexByte(want, '\n'):] {
		t.Errorf("the backup has\n%s\nwant\n%s", got, want)
	}
}

func TestReflinksNeedNoSpace(t *testing.T) {
	t.Parallel()
	disk := testhost.Mount(t, "xfs", "300M")
	v := newTestVolume(t, disk+"/volume", disk, t.TempDir())
	check(t, os.Mkdir(v.dir, 0o755), os.WriteFile(v.dir+"/db", bytes.Repeat([]byte{1}, 150<<20), 0o600))
	s, err := v.tryBackup(t.Context())
	if check(t, err); s.Summary.Bytes != 150<<20 {
		t.Errorf("the backup has %d bytes", s.Summary.Bytes)
	}
}

func TestFailedRunsDoNotCountAsBackups(t *testing.T) {
	for name, c := range map[string]struct{ script, want string }{
		"stubs are read": {`[[ $* = *--parent* ]] && set -- "$@" --force`, "other files than expected (2read/0skipped instead of 1read/1skipped)"},
		"exit code 3":    {`[[ $* = *--parent* ]] && { $restic "$@"; exit 3; }`, "exit status 3"},
		"killed":         {`[[ $* = *--parent* ]] && kill -9 $$`, "signal: killed"},
	} {
		t.Run(name, func(t *testing.T) {
			v := newPlainVolume(t)
			v.write("a", 100)
			settle()
			first, path := v.backUp(), os.Getenv("PATH")
			v.write("b", 100)
			wrapRestic(t, c.script)
			_, err := v.tryBackup(t.Context())
			wantError(t, err, c.want)
			if left := v.list().Snapshots; len(left) != 1 || left[0].ID != first.ID {
				t.Errorf("the snapshots are %v, want only the first", left)
			}
			t.Setenv("PATH", path)
			v.backUp()
		})
	}
}

func TestBackupRecoversFromLostData(t *testing.T) {
	t.Parallel()
	for name, damageAndRepair := range map[string]func(v *testVolume, pack string){
		"missing": func(v *testVolume, pack string) {
			check(v.t, os.Remove(pack))
			v.restic("repair", "index")
		},
		"damaged": func(v *testVolume, pack string) {
			content, err := os.ReadFile(pack)
			check(v.t, err)
			clear(content[4096:8192])
			check(v.t, os.Remove(pack), os.WriteFile(pack, content, 0o400))
			check(v.t, v.run(v.t.Context(), invocation{args: []string{"repair", "packs", filepath.Base(pack)}, dir: v.t.TempDir()}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newPlainVolume(t)
			v.write("a", 1<<20)
			settle()
			first, before := v.backUp(), describeTree(t, v.dir)
			packs, _ := filepath.Glob(v.Location() + "/data/*/*")
			for _, pack := range packs {
				if sizeOf(t, pack) > 1<<20 {
					damageAndRepair(v, pack)
				}
			}
			_, err := v.Restore(t.Context(), first.ID, ".", func(int64) {})
			wantError(t, err, "restic restore")
			_, err = v.tryBackup(t.Context()) // restic would store the stub's zeros instead
			wantError(t, err, "the next backup reads all files")
			v.backUp()
			if v.restic("check", "--read-data"); v.describe(first) != before {
				t.Error("the earlier backup is not whole again")
			}
		})
	}
}

func TestFullDestinationLosesNoBackup(t *testing.T) {
	t.Parallel()
	v := newTestVolume(t, t.TempDir(), t.TempDir(), testhost.Mount(t, "ext4", "16M"))
	v.write("a", 1<<20)
	first, before := v.backUp(), describeTree(t, v.dir)
	v.write("b", 20<<20)
	_, err := v.tryBackup(t.Context())
	wantError(t, err, "no space left on device")
	if all := Backups(v.list().Snapshots); len(all) != 1 || v.describe(first) != before {
		t.Errorf("the backups are %v", all)
	}
	check(t, os.Remove(v.dir+"/b"))
	v.backUp()
	v.restic("check", "--read-data")
}
