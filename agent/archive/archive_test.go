package archive

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// testArchives returns an archive of each kind, with direct access to its files.
func testArchives(t *testing.T) map[string]struct {
	archive *Archive
	put     func(name string, text []byte)
	have    func() map[string][]byte
} {
	s, dir := buckettest.New(t), t.TempDir()
	directory, err := Open(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	remote, err := Open("s3://"+buckettest.Bucket+"/backups/", s.Setting)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(remote.Close)
	return map[string]struct {
		archive *Archive
		put     func(name string, text []byte)
		have    func() map[string][]byte
	}{
		"folder": {directory, func(name string, text []byte) {
			if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
				t.Error(err)
			}
		}, func() map[string][]byte {
			all := map[string][]byte{}
			entries, _ := os.ReadDir(dir)
			for _, e := range entries {
				all[e.Name()], _ = os.ReadFile(filepath.Join(dir, e.Name()))
			}
			return all
		}},
		"bucket": {remote, func(name string, text []byte) { s.Put("backups/"+name, text) }, func() map[string][]byte {
			all := map[string][]byte{}
			for name, text := range s.Objects() {
				all[strings.TrimPrefix(name, "backups/")] = text
			}
			return all
		}},
	}
}

func sampleBackup(t *testing.T) func(io.Writer) error {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "data"), []byte(strings.Repeat("all that we have ", 1000)), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(to io.Writer) error {
		_, err := volume.Write(context.Background(), to, dir)
		return err
	}
}

func TestSaveIsAtomic(t *testing.T) {
	for kind, at := range testArchives(t) {
		t.Run(kind, func(t *testing.T) {
			write := sampleBackup(t)
			for _, name := range []string{"a.tar", "a.tar.zst"} {
				sum, err := at.archive.Save(t.Context(), name, write)
				if err != nil || sum.Files != 2 {
					t.Fatalf("%s: %+v, %v; want 2 files", name, sum, err)
				}
				from, err := at.archive.Read(t.Context(), name)
				if err != nil {
					t.Fatal(err)
				}
				into := t.TempDir()
				if again, err := volume.Read(t.Context(), from, into); err != nil || again != sum {
					t.Errorf("%s: %+v came back, want %+v: %v", name, again, sum, err)
				}
				from.Close()
			}
			before := at.have()
			if compressed, plain := len(before["a.tar.zst"]), len(before["a.tar"]); compressed*10 > plain {
				t.Errorf("got %d bytes were compressed to %d, want at most a tenth", plain, compressed)
			}
			broken := errors.New("the node is gone")
			for name, write := range map[string]func(io.Writer) error{
				"interrupted stream": func(to io.Writer) error {
					_, err := to.Write(make([]byte, 17<<20))
					return errors.Join(err, broken)
				},
				"invalid content": func(to io.Writer) error {
					_, err := io.WriteString(to, "no backup")
					return err
				},
			} {
				if _, err := at.archive.Save(t.Context(), "a.tar", write); err == nil || !strings.HasPrefix(err.Error(), "write backup ") {
					t.Errorf("%s: error = %v, want a write error", name, err)
				}
			}
			if kind == "folder" && !maps.EqualFunc(before, at.have(), slices.Equal) {
				t.Errorf("files after a failed save = %q, want them unchanged", slices.Sorted(maps.Keys(at.have())))
			}
		})
	}
}

// In a bucket, a backup is visible before it is verified.
func TestFailedReadBackKeepsBackup(t *testing.T) {
	s := buckettest.New(t)
	a, err := Open("s3://"+buckettest.Bucket, s.Setting)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	write := sampleBackup(t)
	if _, err := a.Save(t.Context(), "data.tar", write); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"data.tar", "new.tar", "denied.tar", "short.tar"} {
		ctx, cancel := context.WithCancel(t.Context())
		s.Refuse(func(r *http.Request) int {
			switch {
			case r.Method != http.MethodGet:
				return 0
			case name == "denied.tar":
				return http.StatusForbidden
			case name == "short.tar": // a response that ends early without an error
				r.Header.Set("Range", "bytes=0-2000")
				return 0
			}
			cancel()
			return http.StatusServiceUnavailable
		})
		_, err := a.Save(ctx, name, write)
		if err == nil || !strings.Contains(err.Error(), "replacing any previous one, but is not verified") || strings.Contains(err.Error(), "volume backup: it is") {
			t.Errorf("%s: error = %v, want one that calls the backup unverified", name, err)
		}
		s.Refuse(nil)
		if _, err := a.Verify(t.Context(), name); err != nil {
			t.Error(err)
		}
		s.Put(name, nil)
	}
	if _, err := a.Save(t.Context(), "data.tar", func(to io.Writer) error { _, err := io.WriteString(to, "no backup"); return err }); err == nil || len(s.Objects()) > 0 {
		t.Errorf("saving a corrupt backup: error = %v, want an error and no stored object", err)
	}
}

func TestCorruptBackupIsDetected(t *testing.T) {
	for kind, at := range testArchives(t) {
		t.Run(kind, func(t *testing.T) {
			write := sampleBackup(t)
			for _, name := range []string{"a.tar", "a.tar.zst"} {
				if _, err := at.archive.Save(t.Context(), name, write); err != nil {
					t.Fatal(err)
				}
				whole := at.have()[name]
				changed := slices.Clone(whole)
				changed[len(changed)/2] ^= 1
				for what, text := range map[string][]byte{"cut off": whole[:len(whole)-10], "changed": changed, "empty": {}} {
					at.put(name, text)
					from, err := at.archive.Read(t.Context(), name)
					if err == nil {
						_, err = volume.Verify(t.Context(), from)
						from.Close()
					}
					if err == nil || !strings.Contains(err.Error(), "volume backup: ") {
						t.Errorf("%s, %s: error = %v, want a corrupt backup error", name, what, err)
					}
				}
			}
		})
	}
}

func TestBackupsAreListedOldestFirst(t *testing.T) {
	v := &cluster.Volume{Name: "data[0]", ID: cluster.ID{0x12, 0x34, 0x56, 0x78}}
	at := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for kind, place := range testArchives(t) {
		t.Run(kind, func(t *testing.T) {
			for _, name := range []string{NameFor(v, at.Add(time.Hour)), NameFor(v, at), "notes.txt", "data-20260301-120000.tar.zst", "data-12345678-20269901-120000.tar.zst"} {
				place.put(name, []byte("x"))
			}
			backups, err := place.archive.List(t.Context(), func(b Backup) bool { return b.ID == v.ID.Short() })
			if err != nil || len(backups) != 2 || backups[0].At != at || backups[1].Volume != "data[0]" {
				t.Errorf("got %+v, %v; want 2 backups, oldest first", backups, err)
			}
			if err := place.archive.Remove(t.Context(), backups[0].Name); err != nil {
				t.Error(err)
			}
			if backups, _ := place.archive.List(t.Context(), func(Backup) bool { return true }); len(backups) != 1 {
				t.Errorf("backups after removing one = %+v, want 1", backups)
			}
		})
	}
}

// The directory's disk may be unmounted. Both listing and saving must report a remedy.
func TestMissingDirectoryIsNotCreated(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "missing")
	at, err := Open(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, listed := at.List(t.Context(), func(Backup) bool { return true })
	_, saved := at.Save(t.Context(), "a.tar", sampleBackup(t))
	for _, err := range []error{listed, saved} {
		if cluster.CodeOf(err) != cluster.CodeNotFound || !strings.HasSuffix(err.Error(), "directory "+dir+" does not exist: create it, or mount its disk") {
			t.Error(err)
		}
	}
}

func TestSplit(t *testing.T) {
	for at, want := range map[string][2]string{"a.tar": {".", "a.tar"}, "/x/a.tar": {"/x/", "a.tar"}, "/x/": {"/x/", ""}, "s3://b/c/a.tar": {"s3://b/c/", "a.tar"}, "s3://b": {"s3://b", ""}} {
		if place, name := Split(at); place != want[0] || name != want[1] {
			t.Errorf("%s: %q, %q; want %q", at, place, name, want)
		}
	}
}

func TestPartSizeFollowsVolumeSize(t *testing.T) {
	s := buckettest.New(t)
	a, err := Open("s3://"+buckettest.Bucket, s.Setting)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	var firstPart atomic.Int64
	s.Refuse(func(r *http.Request) int {
		if r.Method != http.MethodPut {
			return 0
		}
		firstPart.Store(r.ContentLength)
		return http.StatusForbidden
	})
	_, err = a.Save(t.Context(), "a.tar", func(to io.Writer) error {
		records := map[string]string{"comment": "cluster volume 1", "CLUSTER.size": strconv.FormatInt(80<<30, 10)}
		stream := tar.NewWriter(to)
		err := errors.Join(stream.WriteHeader(&tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: records}), stream.Flush())
		for err == nil {
			_, err = to.Write(make([]byte, 1<<20))
		}
		return err
	})
	if cluster.CodeOf(err) != cluster.CodeForbidden || firstPart.Load() != 21<<20 {
		t.Errorf("first part: %d bytes, %v; want 21 MiB and a permission error", firstPart.Load(), err)
	}
}
