package shares

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

func TestMain(m *testing.M) {
	if !RunHelper(context.Background()) {
		m.Run()
	}
}

// largeContent does not fit into a pipe.
var largeContent = strings.Repeat("row\n", 1<<18)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// dirWithTable returns a new directory with the file "table".
func dirWithTable(t *testing.T, content string) string {
	dir := t.TempDir()
	noError(t, os.WriteFile(filepath.Join(dir, "table"), []byte(content), 0o600))
	return dir
}

func checkTable(t *testing.T, dir, want string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(dir, "table")); string(got) != want {
		t.Errorf("the table has %d bytes (%v), want %d", len(got), err, len(want))
	}
}

func largeBackup(t *testing.T) ([]byte, volume.Sum) {
	var stream bytes.Buffer
	sum, err := volume.Write(t.Context(), &stream, dirWithTable(t, largeContent))
	noError(t, err)
	return stream.Bytes(), sum
}

// hookReader is an empty reader that calls a function.
type hookReader func()

func (hook hookReader) Read([]byte) (int, error) { hook(); return 0, io.EOF }

// halfway returns a reader of the stream that also reads from other in its middle.
func halfway(stream []byte, other io.Reader) io.Reader {
	return io.MultiReader(bytes.NewReader(stream[:len(stream)/2]), other, bytes.NewReader(stream[len(stream)/2:]))
}

func TestRestoreOpensNoFileInTheAgent(t *testing.T) {
	t.Parallel()
	local, _, err := volume.Open(t.TempDir())
	noError(t, err)
	m := New(Config{Servers: &world{record: cluster.Volume{Sharing: &cluster.Sharing{}}}, Logger: slog.New(slog.DiscardHandler)})
	m.local = local
	store, dir := m.newController(volumeID).store, t.TempDir()
	store.SetShared(cluster.Volume{ID: volumeID, HostPath: dir, Share: &cluster.Share{}, Sharing: &cluster.Sharing{}})
	stream, want := largeBackup(t)
	got, err := store.Restore(t.Context(), volumeID, halfway(stream, hookReader(func() {
		descriptors, _ := filepath.Glob("/proc/self/fd/*")
		for _, fd := range descriptors {
			if path, _ := os.Readlink(fd); strings.HasPrefix(path, dir+"/") {
				t.Errorf("the agent has %s open", path)
			}
		}
	})), false)
	if err != nil || got != want {
		t.Errorf("Restore = %+v, %v; want %+v", got, err, want)
	}
	checkTable(t, dir, largeContent)
}

func TestCopierKeepsTheCauseOfAFailedRestore(t *testing.T) {
	t.Parallel()
	stream, _ := largeBackup(t)
	cause, writer := errors.New("the cause"), copierWriter{}
	_, err := writer.ExtractBackup(t.Context(), bytes.NewReader(stream), dirWithTable(t, "in the way"))
	if !errors.Is(err, syscall.EEXIST) || !errors.Is(err, fs.ErrExist) || errors.Is(err, syscall.ENOSPC) {
		t.Errorf("with a failing destination: %v", err)
	}
	if _, err = writer.ExtractBackup(t.Context(), halfway(stream, iotest.ErrReader(cause)), t.TempDir()); !errors.Is(err, cause) {
		t.Errorf("with a failing source: %v", err)
	}
	if _, err = writer.ExtractBackup(t.Context(), halfway(stream, strings.NewReader("x")), t.TempDir()); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("with a corrupt stream: %v", err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	if _, err = writer.ExtractBackup(ctx, halfway(stream, hookReader(func() { cancel(cause) })), t.TempDir()); !errors.Is(err, cause) {
		t.Errorf("when canceled: %v", err)
	}
}

func TestCopierExtractsAnUpload(t *testing.T) {
	t.Parallel()
	spool, err := os.CreateTemp(t.TempDir(), "")
	noError(t, err)
	defer spool.Close()
	archive, dir := tar.NewWriter(spool), dirWithTable(t, "old content")
	noError(t, archive.WriteHeader(&tar.Header{Name: ".", Typeflag: tar.TypeDir, Mode: 0o700}))
	noError(t, errors.Join(archive.AddFS(os.DirFS(dirWithTable(t, "new"))), archive.Close()))
	if got, err := (copierWriter{}).ExtractUpload(t.Context(), spool, dir); err != nil || !got.Owned {
		t.Errorf("ExtractUpload = %+v, %v; want Owned", got, err)
	}
	checkTable(t, dir, "new")
}

func TestCopierMovesAVolumeInTwoSteps(t *testing.T) {
	t.Parallel()
	source, target := dirWithTable(t, largeContent), t.TempDir()
	c, err := startCopier(t.Context(), nil)
	noError(t, err)
	defer c.close()
	run := func(step copyStep) (copied int) {
		c.send(copyRequest{step, source, target})
		_, err := c.await(t.Context(), func(bytes int64) { copied += int(bytes) })
		noError(t, err)
		return copied
	}
	if copied := run(copyLive); copied < len(largeContent) {
		t.Errorf("the progress is %d bytes, want at least %d", copied, len(largeContent))
	}
	checkTable(t, target, largeContent)
	noError(t, os.Remove(filepath.Join(source, "table")))
	run(copyFinal)
	checkTable(t, target, "")
}

func TestBusyCopierExitsWithTheAgent(t *testing.T) {
	t.Parallel()
	input, feed, err := os.Pipe() // the stream never ends
	noError(t, err)
	defer input.Close()
	defer feed.Close()
	request, err := json.Marshal(copyRequest{Step: copyBackup, Target: t.TempDir()})
	noError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := helperCommand(ctx, roleCopier)
	cmd.Stdin, cmd.ExtraFiles = bytes.NewReader(request), []*os.File{input}
	noError(t, cmd.Run())
}

func TestKilledCopierReportsItsSignal(t *testing.T) {
	t.Parallel()
	c, err := startCopier(t.Context(), nil)
	noError(t, err)
	defer c.close()
	noError(t, c.cmd.Process.Kill())
	if _, err := c.await(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "signal: killed") {
		t.Errorf("error = %v, want the signal", err)
	}
}
