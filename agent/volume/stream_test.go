package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/testhost"
)

// writeSampleTree fills dir with one of each kind of file that a stream preserves.
func writeSampleTree(t testing.TB, dir string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at := func(name string) string { return filepath.Join(dir, name) }
	must(os.MkdirAll(at("deep/er"), 0o755))
	must(os.WriteFile(at("deep/er/rows"), []byte("one\ntwo\n"), 0o640))
	must(os.WriteFile(at("empty"), nil, 0o600))
	must(os.WriteFile(at(strings.Repeat("long", 50)+" ü\n"), []byte("x"), 0o600))
	must(os.Mkdir(at("deep/caf\xe9"), 0o700))
	must(os.WriteFile(at("deep/caf\xe9/\xfc"), []byte("names that are no UTF-8"), 0o600))
	must(os.Link(at("deep/er/rows"), at("same")))
	must(os.Symlink("deep/er", at("short")))
	must(os.Symlink("/etc/passwd", at("out")))
	must(syscall.Mkfifo(at("pipe"), 0o620))
	must(os.Chmod(at("empty"), 0o4755))
	if err := unix.Setxattr(at("empty"), "user.note", []byte("a\x00b"), 0); err != nil {
		t.Logf("no extended attributes: %v", err)
	}
	holes, err := os.Create(at("holes"))
	must(err)
	_, err = holes.WriteAt([]byte("middle"), 5<<20)
	must(err)
	must(holes.Truncate(20 << 20))
	must(holes.Close())
	must(os.WriteFile(at("deep/large"), bytes.Repeat([]byte("0123456789abcdef"), 1<<17), 0o600))
	if os.Geteuid() == 0 {
		must(os.Lchown(at("deep/er/rows"), 999, 998))
		must(os.Lchown(at("short"), 3_000_000_000, 7))
		must(os.Lchown(at("deep/er"), 999, 998))
	}
	must(os.Chtimes(at("deep/er/rows"), time.Unix(7, 123456789), time.Unix(7, 123456789)))
	must(os.Chtimes(at("empty"), time.Unix(-5, 250_000_000), time.Unix(-5, 250_000_000)))
	must(os.Chmod(at("deep/er"), 0o500))
	must(os.Chtimes(at("deep/er"), time.Unix(9, 0), time.Unix(9, 0)))
	must(os.Chmod(dir, 0o710))
}

// describeTree returns a text with every property of a tree that a copy must preserve.
func describeTree(t testing.TB, dir string) string {
	t.Helper()
	var all strings.Builder
	first := map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		s := info.Sys().(*syscall.Stat_t)
		fmt.Fprintf(&all, "%q %v %d:%d", name, info.Mode(), s.Uid, s.Gid)
		switch {
		case info.Mode()&fs.ModeSymlink != 0:
			target, _ := os.Readlink(path)
			fmt.Fprintf(&all, " -> %s", target)
		case info.Mode().IsRegular():
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			note := make([]byte, 10)
			n, _ := unix.Getxattr(path, "user.note", note)
			fmt.Fprintf(&all, " %d %x %q %v", len(text), text[:min(9, len(text))], note[:max(n, 0)], bytes.Count(text, []byte{0}))
			if known := first[s.Ino]; known != "" {
				fmt.Fprintf(&all, " = %s", known)
			}
			first[s.Ino] = name
		}
		if info.Mode()&fs.ModeSymlink == 0 && name != "." {
			fmt.Fprintf(&all, " %d", info.ModTime().UnixNano())
		}
		all.WriteString("\n")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

func TestStreamRoundTrip(t *testing.T) {
	from, to := tempDir(t), tempDir(t)
	writeSampleTree(t, from)
	var stream bytes.Buffer
	wrote, err := Write(t.Context(), &stream, from)
	if err != nil {
		t.Fatal(err)
	}
	if stream.Len() > 4<<20 || wrote.Bytes != int64(stream.Len()) {
		t.Errorf("the stream has %d bytes and reports %d, want them equal and at most 4 MiB", stream.Len(), wrote.Bytes)
	}
	if sum, err := Verify(t.Context(), bytes.NewReader(stream.Bytes())); err != nil || sum != wrote {
		t.Errorf("verified %+v, %v; want %+v", sum, err, wrote)
	}
	read, err := Read(t.Context(), &stream, to)
	if err != nil || read != wrote {
		t.Fatalf("read %+v, %v; want %+v", read, err, wrote)
	}
	if got, want := describeTree(t, to), describeTree(t, from); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	info, err := os.Stat(filepath.Join(to, "holes"))
	if err != nil || info.Sys().(*syscall.Stat_t).Blocks > 100 {
		t.Errorf("the restored file is not sparse: %v, %v", info, err)
	}
}

// A backup must be usable without a cluster.
func TestTarExtractsStream(t *testing.T) {
	testhost.NeedsRoot(t)
	program, err := exec.LookPath("tar")
	if err != nil {
		t.Skip("needs tar")
	}
	from, to := t.TempDir(), t.TempDir()
	writeSampleTree(t, from)
	file := filepath.Join(t.TempDir(), "data.tar")
	out, err := os.Create(file)
	if err == nil {
		_, err = Write(t.Context(), out, from)
	}
	if err != nil {
		t.Fatal(err)
	}
	out.Close()
	if output, err := exec.Command(program, "-C", to, "--xattrs", "--same-owner", "--warning=no-timestamp", "-xpf", file).CombinedOutput(); err != nil || len(output) > 0 {
		t.Errorf("tar: %v: %s", err, output)
	}
	if got, want := describeTree(t, to), describeTree(t, from); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// Readers reject a file whose sparse map is too long.
func TestSparseMapIsLimited(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	disk, err := os.Create(filepath.Join(from, "disk"))
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	for i := range int64(100) {
		if _, err := disk.WriteAt([]byte("data"), i*i<<12); err != nil { // the holes get longer
			t.Fatal(err)
		}
	}
	root, err := os.OpenRoot(from)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	var stream bytes.Buffer
	w := newStreamWriter(&stream)
	w.MaxSparseMap = 1 << 10
	err = errors.Join(w.writeMagic(Info{}), w.WriteEntry(root, "disk"))
	if _, endErr := w.writeTrailer(); errors.Join(err, endErr) != nil {
		t.Fatal(err, endErr)
	}
	if stream.Len() > 10<<20 {
		t.Errorf("the stream has %d bytes, want at most 10 MiB", stream.Len())
	}
	if _, err := Read(t.Context(), bytes.NewReader(stream.Bytes()), to); err != nil {
		t.Fatal(err)
	}
	want, _ := os.ReadFile(filepath.Join(from, "disk"))
	if got, err := os.ReadFile(filepath.Join(to, "disk")); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the %d restored bytes differ from the %d original ones: %v", len(got), len(want), err)
	}
}

// The test truncates the stream at every offset, and modifies every byte.
func TestTruncatedOrModifiedStreamIsRejected(t *testing.T) {
	from := t.TempDir()
	if err := os.WriteFile(filepath.Join(from, "rows"), []byte("one\ntwo\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	if _, err := Write(t.Context(), &stream, from); err != nil {
		t.Fatal(err)
	}
	whole := stream.Bytes()
	for n := range whole {
		if _, err := Verify(t.Context(), bytes.NewReader(whole[:n])); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Fatalf("truncated to %d of %d bytes: error = %v, want CodeInvalid", n, len(whole), err)
		}
	}
	for n := range whole {
		other := bytes.Clone(whole)
		other[n] ^= 0x10
		if _, err := Verify(t.Context(), bytes.NewReader(other)); err == nil {
			t.Fatalf("changed byte %d of %d: error = %v, want one", n, len(whole), err)
		}
	}
}

// Links in a stream must not lead outside the directory.
func TestExtractionStaysInsideDirectory(t *testing.T) {
	outside := t.TempDir()
	for name, write := range map[string]func(w *streamWriter) error{
		"above": func(w *streamWriter) error { return w.WriteHeader(&treecopy.Entry{Path: "../rows", Kind: '0'}, nil) },
		"through link": func(w *streamWriter) error {
			w.WriteHeader(&treecopy.Entry{Path: "a", Kind: '2', Target: outside}, nil)
			return w.WriteHeader(&treecopy.Entry{Path: "a/rows", Kind: '0'}, nil)
		},
		"hard link": func(w *streamWriter) error {
			return w.WriteHeader(&treecopy.Entry{Path: "a", Kind: '1', Target: "../../etc/passwd"}, nil)
		},
	} {
		var stream bytes.Buffer
		w := newStreamWriter(&stream)
		if err := w.writeMagic(Info{}); err != nil {
			t.Fatal(err)
		}
		if err := write(w); err != nil {
			t.Fatal(err)
		}
		if _, err := w.writeTrailer(); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(t.Context(), &stream, t.TempDir()); err == nil {
			t.Errorf("%s: accepted, want an error", name)
		}
	}
	if left, _ := os.ReadDir(outside); len(left) > 0 {
		t.Errorf("files outside the directory = %v, want none", left)
	}
}

// Randomly damaged streams must fail cleanly and never pass as complete.
func TestCorruptStreamsAreRejected(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(from, "rows"), []byte("one\ntwo\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("rows", filepath.Join(from, "link")); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(from, "rows"), 1<<16); err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	if _, err := Write(t.Context(), &stream, from); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range 1000 {
		text := bytes.Clone(stream.Bytes())
		for range 1 + rng.IntN(4) {
			at := rng.IntN(len(text))
			switch rng.IntN(4) {
			case 0: // duplicate or overwrite a block
				copy(text[at/blockSize*blockSize:], text[rng.IntN(len(text))/blockSize*blockSize:][:blockSize])
			case 1:
				text = slices.Insert(text, at, text[at:min(len(text), at+rng.IntN(2*blockSize))]...)
			default:
				text[at] = byte(rng.Uint32())
			}
		}
		if bytes.Equal(text, stream.Bytes()) {
			continue
		}
		dir := filepath.Join(to, strconv.Itoa(i))
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		r := newStreamReader(bytes.NewReader(text))
		r.maxSize, r.skipSync = 1<<20, true
		if sum, err := r.extractTo(t.Context(), dir); err == nil && !bytes.HasPrefix(text, stream.Bytes()) {
			t.Errorf("corrupt stream %d was accepted as %+v", i, sum)
		}
	}
}
