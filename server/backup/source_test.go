package backup

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func TestLargeFilesAreCheckedInBoundedMemory(t *testing.T) {
	testhost.Slow(t)
	t.Setenv("TMPDIR", t.TempDir())
	_, small := writeTestBackup(t, "")
	large, err := pack(time.Time{}, mustRead(t, small).about, make([]byte, 160<<20))
	if err != nil {
		t.Fatal(err)
	}
	junk := filepath.Join(t.TempDir(), "volume.tar")
	if err := os.WriteFile(junk, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(junk, 3<<30); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		open func() (*Source, error)
		want error
	}{
		"another file":   {func() (*Source, error) { return OpenSource(junk, 1<<30) }, errNotBackup},
		"endless device": {func() (*Source, error) { return OpenSource("/dev/zero", 1<<30) }, errNotBackup},
		"stream":         {func() (*Source, error) { return Spool(bytes.NewReader(large), 1<<30) }, nil},
		"cut stream":     {func() (*Source, error) { return Spool(bytes.NewReader(large[:150<<20]), 1<<30) }, errCorrupt},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		source, err := c.open()
		if err == nil {
			_, err = ReadSection(source.Reader())
			source.Close()
		}
		runtime.ReadMemStats(&after)
		if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; err != c.want || allocated > 96 { // the race detector doubles what buffers allocate
			t.Errorf("%s: allocated %d MB, got %v, want %v", name, allocated, err, c.want)
		}
	}
	if _, err := Spool(io.MultiReader(bytes.NewReader(large)), 20<<20); cluster.CodeOf(err) != cluster.CodeTooLarge {
		t.Errorf("over the limit: %v, want CodeTooLarge", err)
	}
	if left, _ := os.ReadDir(os.TempDir()); len(left) > 0 {
		t.Errorf("temporary files are left: %v", left)
	}
}

func TestVerifyDetectsReplacedState(t *testing.T) {
	_, file := writeTestBackup(t, "correct horse")
	archive := mustRead(t, file)
	forged, err := pack(time.Time{}, archive.about, make([]byte, 100))
	if err != nil {
		t.Fatal(err)
	}
	if err := mustRead(t, forged).Verify("correct horse"); err != errCorrupt {
		t.Error(err)
	}
}
