package volume

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// beginLiveBackup returns a backup of a sample tree in which all files count as settled, after its
// first step. The other steps can spool spoolLimit bytes.
func beginLiveBackup(t *testing.T, spoolLimit int64) (b *LiveBackup, stream *bytes.Buffer, at func(string) string) {
	dir, stream := tempDir(t), &bytes.Buffer{}
	at = func(name string) string { return filepath.Join(dir, name) }
	writeSampleTree(t, dir)
	noErrors(t, os.Truncate(at("holes"), 6<<20), os.Chmod(at("deep/er"), 0o700))
	b, err := openManager(t, t.TempDir()).NewLiveBackup(stream, cluster.Volume{HostPath: dir})
	noErrors(t, err)
	t.Cleanup(b.Close)
	b.now, b.spoolLimit = time.Now().Add(time.Hour), func() int64 { return 0 }
	noErrors(t, b.WriteSettled(t.Context()))
	b.spoolLimit = func() int64 { return spoolLimit }
	return b, stream, at
}

func TestLiveBackupHasTheStateOfThePause(t *testing.T) {
	for name, c := range map[string]struct {
		limit, maxSentInPause int64
		spoolFails            bool
	}{
		"no free space":   {limit: 0, maxSentInPause: 1 << 20},
		"some free space": {limit: 400 << 10, maxSentInPause: 400 << 10},
		"enough space":    {limit: 1 << 20},
		"disk fills up":   {limit: 1 << 20, maxSentInPause: 1 << 20, spoolFails: true},
	} {
		t.Run(name, func(t *testing.T) {
			b, stream, at := beginLiveBackup(t, c.limit)
			if c.spoolFails {
				b.out.file.Close()
			}
			table := bytes.Repeat([]byte("row\n"), 64<<10)
			noErrors(t, os.WriteFile(at("same"), table, 0), os.WriteFile(at("next"), table, 0o600), os.Rename(at("next"), at("empty")),
				os.Mkdir(at("added"), 0o750), os.Link(at("same"), at("added/link")), os.Remove(at("short")), os.Chmod(at("deep"), 0o751))
			want, before := describeTree(t, at(".")), stream.Len()
			noErrors(t, b.WriteRest(t.Context()))
			if sent := int64(stream.Len() - before); sent > c.maxSentInPause {
				t.Errorf("sent %d bytes during the pause, want at most %d", sent, c.maxSentInPause)
			}
			noErrors(t, os.WriteFile(at("same"), []byte("after the pause"), 0), b.Finish(t.Context()))

			restored, extracted := tempDir(t), tempDir(t)
			_, err := Read(t.Context(), bytes.NewReader(stream.Bytes()), restored)
			noErrors(t, err)
			tar := exec.Command("tar", "-xpf", "-", "-C", extracted)
			tar.Stdin = stream
			if out, err := tar.CombinedOutput(); err != nil {
				t.Fatalf("tar: %v: %s", err, out)
			}
			for tool, dir := range map[string]string{"Read": restored, "tar": extracted} {
				if got := describeTree(t, dir); got != want {
					t.Errorf("%s restored:\n%s\nwant:\n%s", tool, got, want)
				}
			}
		})
	}
}

func TestLiveBackupFailsIfWrittenFileIsRemoved(t *testing.T) {
	for name, change := range map[string]func(path string) error{
		"removed":           os.Remove,
		"now a directory":   func(path string) error { return errors.Join(os.Remove(path), os.Mkdir(path, 0o700)) },
		"directory renamed": func(path string) error { return os.Rename(filepath.Dir(path), filepath.Dir(path)+"2") },
	} {
		b, _, at := beginLiveBackup(t, 0)
		noErrors(t, change(at("deep/large")))
		if err := b.WriteRest(t.Context()); !errors.Is(err, ErrRemovedEarly) {
			t.Errorf("%s: error = %v, want ErrRemovedEarly", name, err)
		}
	}
}

func TestLiveBackupFailsIfFileChangesDuringPause(t *testing.T) {
	b, _, at := beginLiveBackup(t, 0)
	log, err := os.Create(at("log"))
	noErrors(t, err)
	defer log.Close()
	b.out.to = log
	if err := b.WriteRest(t.Context()); err == nil || !strings.Contains(err.Error(), `"log" changed`) {
		t.Errorf("error = %v, want one about the changed file", err)
	}
}

func TestChooseSettledLeavesVolatileFilesForThePause(t *testing.T) {
	now := time.Unix(1e9, 0)
	dir := func(name string, age time.Duration) scannedFile {
		return scannedFile{name: name, stamp: treecopy.Stamp{IsDir: true}, changed: now.Add(-age)}
	}
	file := func(name string, age time.Duration, mib int64) scannedFile {
		return scannedFile{name: name, regular: true, changed: now.Add(-age), bytes: mib << 20}
	}
	files := []scannedFile{
		dir("base", 100*time.Hour), file("base/busy", time.Minute, 900), file("base/future", -time.Hour, 900),
		file("base/large", time.Hour, 900), file("base/old", 50*time.Hour, 16), file("base/pid", 50*time.Hour, 0),
		dir("wal", time.Minute), file("wal/segment", 60*time.Hour, 16),
	}
	var got []string
	for _, f := range chooseSettled(files, now, 20<<20) {
		got = append(got, f.name)
	}
	if want := []string{"base/large", "base/old"}; !slices.Equal(got, want) {
		t.Errorf("settled files = %v, want %v", got, want)
	}
}
