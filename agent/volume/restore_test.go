package volume

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The snapshot must equal the volume after every update.
func TestSnapshotUpdateMatchesVolume(t *testing.T) {
	m := openManager(t, tempDir(t))
	v, err := m.Create(volumeRequest(1, "data"))
	if err != nil {
		t.Fatal(err)
	}
	writeSampleTree(t, v.HostPath)
	c, err := m.Copy(v)
	if err != nil {
		t.Fatal(err)
	}
	at := func(name string) string { return filepath.Join(v.HostPath, name) }
	for _, change := range []func() error{
		func() error { return nil },
		func() error { return os.WriteFile(at("deep/er/rows"), []byte("ONE\ntwo\n"), 0o640) }, // same size as before
		func() error { return os.Remove(at("same")) },
		func() error { return errors.Join(os.Rename(at("deep"), at("moved")), os.Symlink("moved", at("deep"))) },
		func() error { return os.RemoveAll(at("deep")) },
		func() error { return os.WriteFile(at("deep"), []byte("a file now"), 0o600) },
		func() error { return os.Rename(at("holes"), at("empty")) },
		func() error { return os.Chmod(at("pipe"), 0o600) },
	} {
		if err := change(); err != nil {
			t.Fatal(err)
		}
		if err := c.Update(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got, want := describeTree(t, c.Dir()), describeTree(t, v.HostPath); got != want {
			t.Fatalf("got\n%s\nwant\n%s", got, want)
		}
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if left, _ := os.ReadDir(m.dir); len(left) != 1 {
		t.Errorf("remaining files = %v, want 1", left)
	}
}

// The test covers both created and registered volumes.
func TestRestoreIsAtomic(t *testing.T) {
	from := tempDir(t)
	writeSampleTree(t, from)
	var stream bytes.Buffer
	if _, err := Write(t.Context(), &stream, from); err != nil {
		t.Fatal(err)
	}
	m := openManager(t, tempDir(t))
	for number, registered := range []string{"", tempDir(t)} {
		request := volumeRequest(byte(number+1), "data"+registered)
		request.HostPath = registered
		v, err := m.Create(request)
		if err != nil {
			t.Fatal(err)
		}
		fill := func(length int, replace bool) error {
			_, err := m.Restore(t.Context(), v.ID, bytes.NewReader(stream.Bytes()[:length]), replace)
			return err
		}
		wantError(t, fill(stream.Len()-1, false), cluster.CodeInvalid, "it is truncated")
		if left, _ := os.ReadDir(v.HostPath); len(left) > 0 {
			t.Errorf("a truncated stream left %v, want no files", left)
		}
		if err := fill(stream.Len(), false); err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(filepath.Join(v.HostPath, "same")); err != nil {
			t.Fatal(err)
		}
		wantError(t, fill(stream.Len(), false), cluster.CodeRejected, "it is not empty")
		if err := fill(stream.Len(), true); err != nil {
			t.Fatal(err)
		}
		if got, want := describeTree(t, v.HostPath), describeTree(t, from); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		if _, _, err := m.Find("default", v.Name); err != nil {
			t.Error(err)
		}
	}
}

func TestBackupWithAStagingDirectoryIsRestored(t *testing.T) {
	m, request := openManager(t, t.TempDir()), volumeRequest(1, "data")
	request.HostPath = t.TempDir()
	v, err := m.Create(request)
	for _, name := range []string{"rows", stagingDirName + "/partial"} {
		err = errors.Join(err, os.MkdirAll(filepath.Join(v.HostPath, name), 0o700))
	}
	var stream bytes.Buffer
	if err == nil {
		_, err = Write(t.Context(), &stream, v.HostPath)
	}
	if err != nil {
		t.Fatal(err)
	}
	_, err = m.Restore(t.Context(), v.ID, &stream, true)
	if got, _ := os.ReadDir(v.HostPath); err != nil || len(got) != 1 || got[0].Name() != "rows" {
		t.Errorf("restored %v, %v; want only rows", got, err)
	}
}

// failingReader calls itself on Read and then returns an error.
type failingReader func()

func (f failingReader) Read([]byte) (int, error) {
	f()
	return 0, errors.New("killed")
}

// The staging directory is removed when the agent restarts, unless it may hold the only copy.
func TestInterruptedRestoreIsCleanedUp(t *testing.T) {
	for _, registered := range []string{"", t.TempDir()} {
		m := openManager(t, t.TempDir())
		request := volumeRequest(1, "data")
		request.HostPath = registered
		v, err := m.Create(request)
		if err != nil {
			t.Fatal(err)
		}
		staging, _ := m.stagingDir(v)
		m.Restore(t.Context(), v.ID, failingReader(func() {
			for _, incomplete := range []bool{true, false} {
				if err := m.updateMetadata(v.ID, func(r *volumeMeta) { r.Half = incomplete }); err != nil {
					t.Error(err)
				}
				openManager(t, m.dir)
				if _, err := os.Stat(staging); (err == nil) != incomplete {
					t.Errorf("path %q, incomplete %v: stat of the staging directory = %v, want it kept only if incomplete", registered, incomplete, err)
				}
			}
		}), false)
	}
}
