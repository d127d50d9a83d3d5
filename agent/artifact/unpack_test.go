package artifact

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/cluster/cluster/internal/testhost"
)

// bzipped is a bzip2-compressed tar archive with a file "a" that contains "1". The standard library
// cannot write bzip2.
const bzipped = "QlpoOTFBWSZTWRGgSysAAG/7hMmAAEBgAGWAAADgAJ4AAACACCAAVDSNNAA0NBFTSaNNA00GPr2nNENqKicy4qZWrQ3kqEBKMQRNW5kHtmqhLnEwurDoVONAMyERAfF3JFOFCQEaBLKw"

func TestUnpackEveryArchiveType(t *testing.T) {
	w := newHarness(t)
	plain := tarOf(t, tar.Header{Name: "a", Uname: "1"})
	pack := func(to func(io.Writer) (io.WriteCloser, error)) []byte {
		var b bytes.Buffer
		packer, err := to(&b)
		if err != nil {
			t.Fatal(err)
		}
		packer.Write(plain)
		packer.Close()
		return b.Bytes()
	}
	bz, err := base64.StdEncoding.DecodeString(bzipped)
	if err != nil {
		t.Fatal(err)
	}
	packed := map[string][]byte{
		"tar": plain, "gz": gzipped(plain), "bz2": bz,
		"xz":  pack(func(to io.Writer) (io.WriteCloser, error) { return xz.NewWriter(to) }),
		"zst": pack(func(to io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(to) }),
	}
	for _, kind := range archiveTypes {
		codec, isTar := splitArchiveType(kind)
		if !isTar {
			continue
		}
		w.files["/x."+kind] = packed[cmp.Or(codec, "tar")]
		if err := w.fetch("/x."+kind, "file", "local/"+kind); err != nil {
			t.Error(err)
		} else if text, _ := os.ReadFile(filepath.Join(w.place.Root, "web/local", kind)); string(text) != "1" {
			t.Errorf("got %s has %q, want \"1\"", kind, text)
		}
	}
}

func TestArchiveEntryValidation(t *testing.T) {
	file := func(name, text string) tar.Header { return tar.Header{Name: name, Uname: text} }
	link := func(name, to string) tar.Header {
		return tar.Header{Name: name, Linkname: to, Typeflag: tar.TypeSymlink}
	}
	other := func(kind byte, name, to string) tar.Header {
		return tar.Header{Name: name, Linkname: to, Typeflag: kind}
	}
	var many []tar.Header
	for i := range 30 {
		many = append(many, file(fmt.Sprint(i), ""))
	}
	for name, c := range map[string]struct {
		entries []tar.Header
		want    string // the files, or part of the error
	}{
		"nothing":                                {nil, ""},
		"an absolute name":                       {[]tar.Header{file("/etc/x", "1")}, "local/etc/x=1"},
		"the root directory":                     {[]tar.Header{other(tar.TypeDir, "./", ""), file("./x", "1")}, "local/x=1"},
		"one name twice":                         {[]tar.Header{file("x", "1"), file("x", "2")}, "local/x=2"},
		"internal symlinks":                      {[]tar.Header{file("lib/a", "1"), link("lib64", "lib"), file("lib64/b", "2"), link("bin/a", "../lib/a")}, "local/bin/a->../lib/a local/lib/a=1 local/lib/b=2 local/lib64->lib"},
		"a hard link":                            {[]tar.Header{file("a", "1"), other(tar.TypeLink, "b", "a")}, "local/a=1 local/b=1"},
		"a link instead of a file":               {[]tar.Header{file("a", "1"), link("b", "a"), file("b", "2")}, "local/a=1 local/b=2"},
		"a name outside":                         {[]tar.Header{file("../x", "1")}, `!"../x" escapes the archive`},
		"a name outside, hidden":                 {[]tar.Header{file("a/../../x", "1")}, "!escapes the archive"},
		"a link outside":                         {[]tar.Header{link("x", "../y")}, `!"x" is a link to "../y", which is outside the artifact`},
		"an absolute link":                       {[]tar.Header{link("x", "/y")}, "local/x->/y"},
		"a file behind a link":                   {[]tar.Header{link("x", "/"), file("x/y", "1")}, `!"x" is a directory, but an earlier entry with that name is not`},
		"a symlink that escapes through another": {[]tar.Header{link("a/b/top", "../.."), link("a/b/out", "top/../y")}, "!which is outside the artifact"},
		"a link behind a link":                   {[]tar.Header{link("a/b/top", "../.."), link("a/b/top/out", "../../y")}, "!which is outside the artifact"},
		"a hard link outside":                    {[]tar.Header{other(tar.TypeLink, "b", "../../secrets/a")}, "!escapes the archive"},
		"a hard link to a symlink":               {[]tar.Header{link("a", "/y"), other(tar.TypeLink, "b", "a")}, "!which is not a file in the archive"},
		"a device":                               {[]tar.Header{other(tar.TypeChar, "null", "")}, `!"null" is a device or other special file`},
		"a pipe":                                 {[]tar.Header{other(tar.TypeFifo, "p", "")}, "!is a device or other special file"},
		"a directory in place of a file":         {[]tar.Header{file("a", "1"), file("a/b", "2")}, "!an earlier entry with that name is not"},
		"many files":                             {many, "!more than 20 files and directories"},
		"unlimited directory depth":              {[]tar.Header{file(strings.Repeat("a/", 200)+"a", "")}, "!more than 100 directories deep"},
		"directories count as files":             {[]tar.Header{file(strings.Repeat("a/", 30)+"a", "")}, "!more than 20 files and directories"},
		"much":                                   {[]tar.Header{file("a", strings.Repeat("0", 800)), file("b", strings.Repeat("0", 300))}, "!unpacked size exceeds the limit of 1 KB"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newHarness(t)
			w.config.MaxFiles, w.config.MaxUnpacked = 20, 1000
			w.files["/x.tar"] = tarOf(t, c.entries...)
			err := w.fetch("/x.tar", "any", "")
			if text, fails := strings.CutPrefix(c.want, "!"); fails {
				w.expectError(err, text, `archive = "false"`)
				w.expectFiles()
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			w.expectFiles(strings.Fields(c.want)...)
		})
	}
}

// The bombs include a tiny tar archive with a sparse file of one exabyte, endless headers, and a
// zip file with an oversized central directory.
func TestDecompressionBombIsRejected(t *testing.T) {
	testhost.Slow(t)
	w := newHarness(t)
	w.config.MaxFiles, w.config.MaxUnpacked = 20, 1000
	w.files["/zeros.gz"] = gzipped(make([]byte, 1<<20))
	w.expectError(w.fetch("/zeros.gz", "any", ""), "unpacked size exceeds the limit of 1 KB")

	hole := tar.Header{Typeflag: tar.TypeReg, Name: "hole", Mode: 0o644, PAXRecords: map[string]string{
		"GNU.sparse.major": "0", "GNU.sparse.minor": "1", "GNU.sparse.size": "1000000000000000000", "GNU.sparse.numblocks": "1", "GNU.sparse.map": "0,0"}}
	w.files["/hole.tar"] = sparseTar(hole)
	w.expectError(w.fetch("/hole.tar", "any", ""), "unpacked size exceeds the limit of 1 KB")

	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	for i := range 40_000 {
		archive.Create(fmt.Sprint(i))
	}
	archive.Close()
	w.files["/list.zip"] = b.Bytes()
	w.expectError(w.fetch("/list.zip", "any", ""), "more than 20 files and directories")
}

// sparseTar returns a tar archive with one header, whose PAX records archive/tar refuses to write.
func sparseTar(h tar.Header) []byte {
	var records strings.Builder
	for key, value := range h.PAXRecords {
		text := " " + key + "=" + value + "\n"
		size := len(text) + 2
		if len(fmt.Sprint(size)) != 2 {
			panic("a record of another length")
		}
		fmt.Fprintf(&records, "%d%s", size, text)
	}
	block := func(kind byte, size int) []byte {
		b := make([]byte, 512)
		copy(b, h.Name)
		copy(b[100:], "0000644\x000000000\x000000000\x00")
		copy(b[124:], fmt.Sprintf("%011o\x0000000000000\x00        ", size))
		b[156] = kind
		copy(b[257:], "ustar\x0000")
		sum := 0
		for _, c := range b {
			sum += int(c)
		}
		copy(b[148:], fmt.Sprintf("%06o\x00 ", sum))
		return b
	}
	out := append(block('x', records.Len()), records.String()...)
	out = append(out, make([]byte, 512-records.Len()%512)...)
	return append(append(out, block('0', 0)...), make([]byte, 1024)...)
}

func TestInvalidArchivesAreExplained(t *testing.T) {
	w := newHarness(t)
	whole := gzipped(tarOf(t, tar.Header{Name: "a", Uname: "1"}))
	w.files["/page.tgz"] = []byte("\n<!DOCTYPE html><title>Sign in</title>")
	w.files["/half.tgz"] = whole[:len(whole)-20]
	w.files["/empty.zip"] = nil
	w.expectError(w.fetch("/page.tgz", "any", ""), "the server returned a web page instead")
	w.expectError(w.fetch("/half.tgz", "any", ""), "not a valid tgz archive")
	w.expectError(w.fetch("/empty.zip", "any", ""), "not a valid zip archive")
	w.expectFiles()
}

func TestPermissions(t *testing.T) {
	w := newHarness(t)
	dir := tar.Header{Name: "keys", Mode: 0o500, Typeflag: tar.TypeDir}
	w.files["/x.tar"] = tarOf(t, dir, tar.Header{Name: "tmp", Mode: 0o1777, Typeflag: tar.TypeDir}, tar.Header{Name: "run", Mode: 0o6777}, tar.Header{Name: "keys/a", Mode: 0o600}, tar.Header{Name: "caf\xe9/a"})
	w.files["/y.zip"] = zipOf(t, map[string]string{"zipped": "\x7fELF…", "zipped.txt": "…"})
	w.files["/packed.gz"] = gzipped([]byte("#!/bin/sh"))
	w.files["/tool"] = []byte("\x7fELF…")
	w.files["/text"] = []byte("…")
	for path := range w.files {
		if err := w.fetch(path, "any", ""); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]fs.FileMode{
		"run": 0o777, "tmp": 0o777 | fs.ModeSticky | fs.ModeDir, "keys": 0o700 | fs.ModeDir, "keys/a": 0o600, "caf\xe9/a": 0o644, "zipped": 0o755, "zipped.txt": 0o644, "packed": 0o755, "tool": 0o755, "text": 0o644,
	} {
		if info, err := os.Stat(filepath.Join(w.place.Root, "web/local", name)); err != nil || info.Mode() != want {
			t.Errorf("%s: %v, %v, want %v", name, info, err, want)
		}
	}
}

func TestAbsoluteLinkIsNeverFollowed(t *testing.T) {
	w, outside := newHarness(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(outside, "kept"), []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	link := tar.Header{Name: "out", Linkname: outside, Typeflag: tar.TypeSymlink}
	w.files["/link.tar"] = tarOf(t, link)
	w.files["/write.tar"] = tarOf(t, link, tar.Header{Name: "out/new"})
	w.files["/hard.tar"] = tarOf(t, link, tar.Header{Name: "h", Linkname: "out/kept", Typeflag: tar.TypeLink})
	w.files["/merge.tar"] = tarOf(t, tar.Header{Name: "out/new", Uname: "2"})
	w.expectError(w.fetch("/write.tar", "any", ""), "an earlier entry with that name is not")
	w.expectError(w.fetch("/hard.tar", "any", ""), "is not a file in the archive")
	w.expectError(w.fetch("/link.tar//out", "any", ""), "outside the artifact")
	w.expectError(w.fetch("/link.tar//out/kept", "any", ""), "not found in the artifact")
	if err := w.fetch("/link.tar", "any", ""); err != nil {
		t.Fatal(err)
	}
	if err := w.fetch("/merge.tar", "any", "local/out"); err == nil || !strings.Contains(err.Error(), "web/local/out is a link") {
		t.Errorf("destination behind the symlink: error = %v, want a refusal", err)
	}
	if err := w.fetch("/merge.tar", "any", ""); err != nil {
		t.Error(err)
	}
	w.expectFiles("local/out/new=2")
	if entries, _ := os.ReadDir(outside); len(entries) != 1 {
		t.Errorf("entries outside the destination = %v, want 1", entries)
	}
}

// The agent mounts these directories into containers, and writes logs as root.
func TestLinkCannotReplaceTaskDirectory(t *testing.T) {
	for _, c := range []struct{ name, destination string }{
		{"tmp", "."}, {"other", ".."}, {"other/local", ".."}, {"web.stdout.0", "../alloc/logs"}, {"tmp", "local/up"},
	} {
		w := newHarness(t)
		if err := errors.Join(os.MkdirAll(w.place.Root+"/web/local", 0o755), os.Symlink("..", w.place.Root+"/web/local/up")); err != nil {
			t.Fatal(err)
		}
		w.files["/x.tar"] = tarOf(t, tar.Header{Name: c.name, Linkname: t.TempDir(), Typeflag: tar.TypeSymlink})
		w.expectError(w.fetch("/x.tar", "any", c.destination), "the agent uses that path")
		w.expectFiles("local/up->..")
	}
}

// FuzzUnpack checks that extraction stays within the limits and inside the directory.
func FuzzUnpack(f *testing.F) {
	plain := tarOf(f, tar.Header{Name: "a/b", Uname: "1"}, tar.Header{Name: "l", Linkname: "../x", Typeflag: tar.TypeSymlink}, tar.Header{Name: "l/x"}, tar.Header{Name: "h", Linkname: "a/b", Typeflag: tar.TypeLink})
	f.Add("tar", plain)
	f.Add("tgz", gzipped(plain))
	f.Add("zip", zipOf(f, map[string]string{"a": "1", "../b": "2", `c\d`: "3"}))
	f.Add("xz", []byte("\xfd7zXZ\x00"))
	f.Add("zst", []byte("\x28\xb5\x2f\xfd"))
	f.Add("bz2", []byte("BZh9"))
	f.Fuzz(func(t *testing.T, kind string, content []byte) {
		if !slices.Contains(archiveTypes, kind) {
			return
		}
		parent := t.TempDir()
		if err := os.Mkdir(filepath.Join(parent, "in"), 0o755); err != nil {
			t.Fatal(err)
		}
		into, err := os.OpenRoot(filepath.Join(parent, "in"))
		if err != nil {
			t.Fatal(err)
		}
		defer into.Close()
		file, err := os.Create(filepath.Join(parent, "raw"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		file.Write(content)
		fetcher := New(Config{MaxUnpacked: 1 << 16, MaxFiles: 50})
		fetcher.unpack(t.Context(), source{name: "x", archive: kind}, file, into)
		if entries, _ := os.ReadDir(parent); len(entries) != 2 {
			t.Errorf("entries outside the destination = %v, want 2", entries)
		}
		var bytes, files int64
		fs.WalkDir(into.FS(), ".", func(name string, e fs.DirEntry, err error) error {
			if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
				bytes += info.Size()
			}
			files++
			return err
		})
		if bytes > 1<<16+1+50 || files > 51 {
			t.Errorf("unpacked %d bytes in %d files, want both within the limits", bytes, files)
		}
	})
}
