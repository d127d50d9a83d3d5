package allocfs

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// stickyDirs are the directories of the fixture.
var stickyDirs = []string{"alloc/data", "web/local"}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// writeFixture returns a directory with the files that copies tend to get wrong.
func writeFixture(t *testing.T) string {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, "alloc/data", name) }
	long, past := strings.Repeat("n", 200), time.Unix(1e9, 5000)
	must(t, os.MkdirAll(at("empty"), 0o750), os.MkdirAll(at(long), 0o755), os.MkdirAll(dir+"/web/local", 0o755),
		os.WriteFile(at("first"), []byte("linked"), 0o640), os.Link(at("first"), at(long+"/"+long)),
		os.Link(at("first"), dir+"/web/local/third"), os.Chtimes(at("first"), past, past),
		os.WriteFile(at("nothing"), nil, 0o600), os.WriteFile(at("latin\xe9"), []byte("run"), 0o755),
		os.Symlink("first", at("link")), os.Symlink("/absent", at("dangling")),
		os.WriteFile(at("hole"), nil, 0o600), os.Truncate(at("hole"), 2<<20))
	sparse, err := os.Create(at("sparse"))
	must(t, err)
	_, err = sparse.WriteAt([]byte("middle"), 1<<20)
	must(t, err, sparse.Truncate(2<<20), sparse.Close(), os.Link(at("sparse"), at("sparse-too")))
	if os.Geteuid() == 0 {
		must(t, os.Lchown(at("first"), 12, 3_000_000), os.Lchown(at("link"), 56, 78), os.Lchown(at("empty"), 12, 34))
	}
	return dir
}

// describeFixture lists the files of a copy. With exact, it includes their hard links and holes.
func describeFixture(t *testing.T, dir string, exact bool) string {
	t.Helper()
	var text strings.Builder
	for _, top := range stickyDirs {
		must(t, filepath.WalkDir(filepath.Join(dir, top), func(file string, entry fs.DirEntry, err error) error {
			must(t, err)
			info, err := entry.Info()
			must(t, err)
			stat := info.Sys().(*syscall.Stat_t)
			target, _ := os.Readlink(file)
			fmt.Fprintf(&text, "%q %v %d:%d %s", file[len(dir):], info.Mode(), stat.Uid, stat.Gid, target)
			if target == "" {
				fmt.Fprint(&text, info.ModTime().UnixNano())
			}
			if info.Mode().IsRegular() {
				content, err := os.ReadFile(file)
				must(t, err)
				fmt.Fprintf(&text, " %x", sha256.Sum256(content))
				if exact {
					fmt.Fprintf(&text, " links=%d small=%v", stat.Nlink, stat.Blocks*512 < 1<<20)
				}
			}
			return text.WriteByte('\n')
		}))
	}
	return text.String()
}

func TestEveryCopyPathKeepsTheFixture(t *testing.T) {
	ctx, from := t.Context(), writeFixture(t)
	second := func(_ any, err error) error { return err }
	for name, copyTo := range map[string]func(to string, stream *bytes.Buffer) error{
		"local copy": func(to string, _ *bytes.Buffer) error { return second(treecopy.CopyTreeUnsynced(ctx, from, to)) },
		"mirror":     func(to string, _ *bytes.Buffer) error { return treecopy.NewMirror(from, to).Update(ctx) },
		"backup": func(to string, stream *bytes.Buffer) error {
			return errors.Join(second(volume.Write(ctx, stream, from)), second(volume.Read(ctx, stream, to)))
		},
		"live backup": func(to string, stream *bytes.Buffer) error {
			store, _, err := volume.Open(t.TempDir())
			if err != nil {
				return err
			}
			b, err := store.NewLiveBackup(stream, cluster.Volume{HostPath: from})
			if err != nil {
				return err
			}
			defer b.Close()
			return errors.Join(b.WriteRest(ctx), b.Finish(ctx), second(volume.Read(ctx, stream, to)))
		},
		"volume move": func(to string, stream *bytes.Buffer) error {
			_, sent := new(volume.SyncSender).Write(ctx, stream, from, "")
			_, _, err := volume.ApplySync(ctx, stream, to, "")
			return errors.Join(sent, err)
		},
		"seed": func(to string, stream *bytes.Buffer) error {
			err := volume.WriteFiles(ctx, stream, from, []filetree.Name{"."}, func() error { return nil })
			return errors.Join(err, second(volume.Read(ctx, stream, to)))
		},
		"upload": func(to string, _ *bytes.Buffer) error {
			spool, err := os.CreateTemp(t.TempDir(), "")
			if err != nil {
				return err
			}
			defer spool.Close()
			old := filepath.Join(to, "alloc/data/hole") // it must not show through
			return errors.Join(os.MkdirAll(filepath.Dir(old), 0o755), os.WriteFile(old, []byte("old"), 0o600),
				filetree.Write(spool, []filetree.Source{{Path: from, Name: "."}}, filetree.Options{}),
				second(volume.LocalWriter{}.ExtractUpload(ctx, spool, to)))
		},
		"ephemeral disk": func(to string, stream *bytes.Buffer) error {
			return errors.Join(Pack(stream, from, stickyDirs, true), Unpack(ctx, stream, to))
		},
	} {
		to := t.TempDir()
		if err := copyTo(to, new(bytes.Buffer)); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got, want := describeFixture(t, to, true), describeFixture(t, from, true); got != want {
			t.Errorf("%s: the copy is\n%s\nwant\n%s", name, got, want)
		}
	}
}

func TestMigrationWithReleasedNodeLosesNoFile(t *testing.T) {
	from, toOld, toNew := writeFixture(t), t.TempDir(), t.TempDir()
	var sent, received bytes.Buffer
	must(t, Pack(&sent, from, stickyDirs, false), releasedUnpack(&sent, toOld))
	must(t, releasedPack(&received, from, stickyDirs), Unpack(t.Context(), &received, toNew))
	for direction, to := range map[string]string{"to 0.4.0": toOld, "from 0.4.0": toNew} {
		if got, want := describeFixture(t, to, false), describeFixture(t, from, false); got != want {
			t.Errorf("%s: the copy is\n%s\nwant\n%s", direction, got, want)
		}
	}
}

func TestUnpackDetectsTruncation(t *testing.T) {
	from := t.TempDir()
	must(t, os.MkdirAll(from+"/web/local", 0o755), os.WriteFile(from+"/web/local/a", []byte("a"), 0o600))
	var whole bytes.Buffer
	must(t, Pack(&whole, from, stickyDirs, true))
	for size := 0; size < whole.Len(); size += treecopy.BlockSize {
		if Unpack(t.Context(), bytes.NewReader(whole.Bytes()[:size]), t.TempDir()) == nil {
			t.Errorf("%d of %d bytes were accepted", size, whole.Len())
		}
	}
}

func TestUnpackStaysInItsDirectory(t *testing.T) {
	outside := t.TempDir()
	other := filepath.Join(outside, "other")
	must(t, os.WriteFile(other, []byte("kept"), 0o600))
	exit := tar.Header{Typeflag: tar.TypeSymlink, Name: "exit", Linkname: outside}
	for name, entries := range map[string][]tar.Header{
		"name above":                {{Typeflag: tar.TypeReg, Name: "../other"}},
		"file through symlink":      {exit, {Typeflag: tar.TypeReg, Name: "exit/other"}},
		"directory through symlink": {exit, {Typeflag: tar.TypeDir, Name: "exit/new/"}},
		"hard link above":           {{Typeflag: tar.TypeLink, Name: "a", Linkname: "../other"}},
		"absolute hard link":        {{Typeflag: tar.TypeLink, Name: "a", Linkname: other}},
		"hard link through symlink": {exit, {Typeflag: tar.TypeLink, Name: "a", Linkname: "exit/other"}},
		"device":                    {{Typeflag: tar.TypeChar, Name: "whiteout"}},
	} {
		var stream bytes.Buffer
		archive := tar.NewWriter(&stream)
		for _, h := range entries {
			must(t, archive.WriteHeader(&h))
		}
		dir := filepath.Join(outside, "alloc")
		must(t, archive.Close(), os.Mkdir(dir, 0o700))
		if Unpack(t.Context(), &stream, dir) == nil {
			t.Errorf("%s was accepted", name)
		}
		info, err := os.Stat(other)
		must(t, err, os.RemoveAll(dir))
		if left, _ := os.ReadDir(outside); len(left) != 1 || info.Size() != 4 || info.Sys().(*syscall.Stat_t).Nlink != 1 {
			t.Errorf("%s has changed the files outside: %v", name, left)
		}
	}
}

func TestPackSkipsLinkedDirectories(t *testing.T) {
	from, outside := t.TempDir(), t.TempDir()
	must(t, os.Mkdir(outside+"/local", 0o755), os.WriteFile(outside+"/local/foreign", nil, 0o600),
		os.Symlink(outside, from+"/web"), os.Mkdir(from+"/alloc", 0o755), os.Symlink(outside, from+"/alloc/data"))
	var stream bytes.Buffer
	must(t, Pack(&stream, from, stickyDirs, true))
	if bytes.Contains(stream.Bytes(), []byte("foreign")) {
		t.Error("the archive has a file from outside the allocation directory")
	}
}

// The receiver would take an archive without the directory for the whole disk.
func TestPackFailsIfADirectoryCannotBeRead(t *testing.T) {
	var stream bytes.Buffer
	must(t, Pack(&stream, t.TempDir(), []string{"missing/local"}, true))
	unreadable := strings.Repeat("x", 300) // unlike permissions, its length stops root too
	if err := Pack(&stream, t.TempDir(), []string{unreadable + "/local"}, true); err == nil {
		t.Error("the directory was skipped without an error")
	}
}

func TestMergeOverwritesNoFile(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/migrated", []byte("old"), 0o600), os.WriteFile(dir+"/prepared", []byte("new"), 0o600))
	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	must(t, Merge(root, "migrated", "prepared"))
	if got, err := os.ReadFile(dir + "/prepared"); string(got) != "new" {
		t.Errorf("the destination has %q, %v; want its own content", got, err)
	}
}
