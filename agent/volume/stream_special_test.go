package volume

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/testhost"
)

// roundTrip backs up one directory and restores it into a new one.
func roundTrip(t *testing.T, from string) (to string, stream []byte, sum Sum) {
	t.Helper()
	var buffer bytes.Buffer
	to = tempDir(t)
	_, err := Write(t.Context(), &buffer, from)
	if stream = buffer.Bytes(); err == nil {
		sum, err = Read(t.Context(), &buffer, to)
	}
	if err != nil {
		t.Fatal(err)
	}
	return to, stream, sum
}

// streamOf returns a backup of entries without content.
func streamOf(t testing.TB, entries ...*treecopy.Entry) *bytes.Buffer {
	var stream bytes.Buffer
	w := newStreamWriter(&stream)
	err := w.writeMagic(Info{})
	for _, f := range entries {
		err = errors.Join(err, w.WriteHeader(f, nil))
	}
	if _, endErr := w.writeTrailer(); errors.Join(err, endErr) != nil {
		t.Fatal(err, endErr)
	}
	return &stream
}

func TestRestoreNamesDevicesInsteadOfCreatingThem(t *testing.T) {
	to := t.TempDir()
	sum, err := Read(t.Context(), streamOf(t, &treecopy.Entry{Path: "disk", Kind: tar.TypeBlock}, &treecopy.Entry{Path: "null", Kind: tar.TypeChar, Major: 1, Minor: 3},
		&treecopy.Entry{Path: "void", Kind: tar.TypeLink, Target: "null"}), to)
	if left, _ := os.ReadDir(to); err != nil || len(left) > 0 || !strings.Contains(sum.Warning, `"disk" "null" "void"`) {
		t.Errorf("restored %v with the warning %q: %v, want no files and a warning that names the devices", left, sum.Warning, err)
	}
}

func TestBackupHasDevicesAndMoveNamesThem(t *testing.T) {
	from := tempDir(t)
	writeSpecialFiles(t, from)
	if err := unix.Mknod(filepath.Join(from, "whiteout"), unix.S_IFCHR, 0); err != nil {
		t.Skip("the temporary directory cannot hold a whiteout: ", err)
	}
	snapshot := &Copy{dir: tempDir(t)}
	snapshot.mirror = treecopy.NewMirror(from, snapshot.dir)
	if err := snapshot.Update(t.Context()); err != nil {
		t.Fatal(err)
	}
	to, stream, sum := roundTrip(t, snapshot.Dir())
	want := withoutFiles(describeTree(t, from), "socket", "null", "void", "disk")
	if have := describeTree(t, to); have != want || !strings.Contains(sum.Warning, `"disk" "null" "void"`) {
		t.Errorf("restored with the warning %q\n%s\nwant\n%s", sum.Warning, have, want)
	}
	for archive := tar.NewReader(bytes.NewReader(stream)); ; {
		h, err := archive.Next()
		if err != nil {
			t.Fatal("the backup lacks the device: ", err)
		}
		if h.Name == "disk" && h.Devmajor == 300 && h.Devminor == 70_000 {
			break
		}
	}

	if _, err := new(SyncSender).Write(t.Context(), io.Discard, from, ""); err == nil || !strings.Contains(err.Error(), "disk is a device file") {
		t.Errorf("move a device: %v, want an error that names it", err)
	}
	var moving bytes.Buffer
	moved := tempDir(t)
	_, err := new(SyncSender).Write(t.Context(), &moving, to, "")
	if err == nil {
		_, _, err = ApplySync(t.Context(), &moving, moved, "")
	}
	if have := describeTree(t, moved); err != nil || have != want {
		t.Errorf("move a whiteout: %v\n%s\nwant\n%s", err, have, want)
	}
}

func TestRestoreKeepsTimesAfter2262(t *testing.T) {
	late, to := time.Date(2400, 1, 2, 3, 4, 5, 6, time.UTC), t.TempDir()
	stamp, err := unix.TimeToTimespec(late)
	if err == nil {
		err = unix.UtimesNano(to, []unix.Timespec{stamp, stamp})
	}
	if info, _ := os.Stat(to); err != nil || !info.ModTime().Equal(late) {
		t.Skip("the temporary directory cannot store the year 2400")
	}
	entries := []*treecopy.Entry{{Path: "dir", Kind: tar.TypeDir}, {Path: "file", Kind: tar.TypeReg}, {Path: "link", Kind: tar.TypeSymlink, Target: "/x"}}
	for _, f := range entries {
		f.Mode, f.ModTime = 0o700, late
	}
	if _, err := Read(t.Context(), streamOf(t, entries...), to); err != nil {
		t.Fatal(err)
	}
	for _, f := range entries {
		if info, err := os.Lstat(filepath.Join(to, f.Path)); err != nil || !info.ModTime().Equal(late) {
			t.Errorf("%s: %v, %v; want the time %v", f.Path, info, err, late)
		}
	}
}

func TestRestoreKeepsAttributesOfSymlinksAndPipes(t *testing.T) {
	testhost.NeedsRoot(t)
	from := tempDir(t)
	writeSampleTree(t, from)
	for _, name := range []string{"out", "pipe"} {
		if err := unix.Lsetxattr(filepath.Join(from, name), "trusted.note", []byte(name), 0); err != nil {
			t.Skip("the temporary directory has no trusted attributes: ", err)
		}
	}
	to, _, _ := roundTrip(t, from)
	for _, name := range []string{"out", "pipe"} {
		value := make([]byte, 10)
		if n, err := unix.Lgetxattr(filepath.Join(to, name), "trusted.note", value); err != nil || string(value[:n]) != name {
			t.Errorf("%s: %q, %v; want the attribute kept", name, value, err)
		}
	}
}

// Working through the holes would take half an hour, and the test would time out.
func TestRestoreSkipsHoles(t *testing.T) {
	const size = 15 << 40
	from := t.TempDir()
	file, err := os.Create(filepath.Join(from, "map"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteAt([]byte("middle"), size/2); errors.Join(err, file.Truncate(size)) != nil {
		t.Skip("the temporary directory cannot hold a sparse file of 15 TiB")
	}
	to, _, _ := roundTrip(t, from)
	restored, err := os.Open(filepath.Join(to, "map"))
	if err != nil {
		t.Fatal(err)
	}
	defer restored.Close()
	data := make([]byte, 7)
	_, err = restored.ReadAt(data, size/2)
	if info, _ := restored.Stat(); err != nil || string(data) != "middle\x00" || info.Size() != size {
		t.Errorf("%q in %d bytes: %v, want \"middle\" and the original size", data, info.Size(), err)
	}
}

func FuzzSparseMap(f *testing.F) {
	for _, extents := range [][]treecopy.Extent{
		nil,
		{{Length: 10}, {Offset: 4096, Length: 1}},
		{{Offset: 10, Length: 10}, {Length: 1}},
		{{Length: 1 << 62}},
	} {
		var headers bytes.Buffer
		if err := newStreamWriter(&headers).WriteHeader(&treecopy.Entry{Path: "a", Kind: tar.TypeReg, Size: 1 << 20}, extents); err != nil {
			f.Fatal(err)
		}
		f.Add(headers.Bytes())
	}
	f.Fuzz(func(t *testing.T, headers []byte) {
		extents, total, _ := parseSparseMap(headers, 1<<20)
		end := int64(0)
		for _, e := range extents {
			if e.Offset < end || e.Length < 0 {
				t.Fatalf("overlapping extents %v", extents)
			}
			end, total = e.Offset+e.Length, total-e.Length
		}
		if end > 1<<20 || total != 0 {
			t.Errorf("the extents %v do not fit", extents)
		}
	})
}

func TestBackupRecordsSizeAndAccessModes(t *testing.T) {
	dir := tempDir(t)
	writeSampleTree(t, dir)
	modes := []cluster.VolumeCapability{{AttachmentMode: "file-system", AccessMode: "single-node-writer"}, {AttachmentMode: "file-system", AccessMode: "single-node-reader-only"}}
	var stream bytes.Buffer
	if _, err := WriteBackup(t.Context(), &stream, dir, cluster.Volume{RequestedCapabilities: modes}); err != nil {
		t.Fatal(err)
	}
	if info := ParseInfo(stream.Bytes()[:InfoSize]); info.Size == 0 || !slices.Equal(info.Capabilities, modes) {
		t.Errorf("got %+v, want a size and the access modes", info)
	}
}

// The sender can fail anywhere: in a header, in a file's content or in the trailer.
func TestSenderErrorReachesReceiver(t *testing.T) {
	from := t.TempDir()
	if err := os.WriteFile(filepath.Join(from, "rows"), []byte(strings.Repeat("row\n", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	_, whole, _ := roundTrip(t, from)
	for sent := 0; sent < len(whole); sent += 256 {
		stream := bytes.NewBuffer(bytes.Clone(whole[:sent]))
		if err := WriteFailure(stream, errors.New("read "+strings.Repeat("long/", sent)+"rows: the disk fails")); err != nil {
			t.Fatal(err)
		}
		aborted := io.MultiReader(stream, iotest.ErrReader(io.ErrUnexpectedEOF))
		if _, err := Verify(t.Context(), WatchFailure(aborted)); err == nil || !strings.HasPrefix(err.Error(), errPrefix+"the volume's node reported: read ") || !strings.HasSuffix(err.Error(), "rows: the disk fails") {
			t.Fatalf("after %d bytes: %v, want the sender's error", sent, err)
		}
	}
	if err := iotest.TestReader(WatchFailure(iotest.HalfReader(bytes.NewReader(whole))), whole); err != nil {
		t.Error(err)
	}
}
