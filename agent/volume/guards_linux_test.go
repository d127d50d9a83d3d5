// This file tests the guards before operations that delete or overwrite a volume's data.

package volume

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

// withRows returns a volume with the file "rows", and a function that reports whether that is intact.
func withRows(t *testing.T, edit func(*volumeMeta)) (*Manager, cluster.Volume, func() bool) {
	m := openManager(t, t.TempDir())
	v, err := m.Create(volumeRequest(1, "data"))
	noErrors(t, err, os.WriteFile(v.HostPath+"/rows", []byte("old"), 0o600), m.updateMetadata(v.ID, edit))
	return m, v, func() bool {
		text, _ := os.ReadFile(v.HostPath + "/rows")
		return string(text) == "old"
	}
}

func settled(*volumeMeta) {}

// newRows returns a backup stream and a sync stream of other content for "rows".
func newRows(t *testing.T) (backup, sync []byte) {
	dir := t.TempDir()
	noErrors(t, os.WriteFile(dir+"/rows", []byte("new"), 0o600))
	var one, other bytes.Buffer
	_, backupErr := Write(t.Context(), &one, dir)
	_, syncErr := new(SyncSender).Write(t.Context(), &other, dir, "")
	noErrors(t, backupErr, syncErr)
	return one.Bytes(), other.Bytes()
}

func TestStateOfVolumeDecidesWhatMayReplaceItsData(t *testing.T) {
	backup, sync := newRows(t)
	states := map[string]func(*volumeMeta){
		"settled":   settled,
		"incoming":  func(r *volumeMeta) { r.Coming = true },
		"outgoing":  func(r *volumeMeta) { r.Given = true },
		"unmounted": func(r *volumeMeta) { r.Mount = "/another/disk" },
	}
	ctx, patch := t.Context(), filetree.Patch{Copy: []filetree.Name{"rows"}}
	for _, c := range []struct {
		name, onlyIf string
		run          func(*Manager, cluster.ID)
	}{
		{"CompleteMoveOut", "outgoing", func(m *Manager, id cluster.ID) { m.CompleteMoveOut(id) }},
		{"AbortMoveIn", "incoming", func(m *Manager, id cluster.ID) { m.AbortMoveIn(id) }},
		{"Receive", "incoming", func(m *Manager, id cluster.ID) { m.Receive(ctx, id, bytes.NewReader(sync)) }},
		{"Restore", "settled", func(m *Manager, id cluster.ID) { m.Restore(ctx, id, bytes.NewReader(backup), true) }},
		{"Patch", "settled", func(m *Manager, id cluster.ID) { m.Patch(ctx, id, patch, bytes.NewReader(backup)) }},
		{"CopyIn", "settled", func(m *Manager, id cluster.ID) { m.CopyIn(ctx, id, bytes.NewReader(plainTar(t, "rows=new"))) }},
	} {
		for state, edit := range states {
			m, v, intact := withRows(t, edit)
			c.run(m, v.ID)
			if intact() == (state == c.onlyIf) {
				t.Errorf("%s on a volume that is %s: data intact = %v", c.name, state, intact())
			}
		}
	}
}

func TestRestoreOfMovingVolumeIsNotRetried(t *testing.T) {
	m, v, _ := withRows(t, func(r *volumeMeta) { r.Given = true })
	_, err := m.Restore(t.Context(), v.ID, nil, true)
	wantError(t, err, cluster.CodeRejected, "wait for the move")
}

func TestCopyWithoutItsDevicesIsRefused(t *testing.T) {
	from, to := tempDir(t), tempDir(t)
	writeSpecialFiles(t, from)
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with its reduced capabilities
		result <- errors.Join(dropCapability(unix.CAP_MKNOD), copyVerified(t.Context(), from, to))
	}()
	wantError(t, <-result, cluster.CodeRejected, "may not create the device files")
}

func TestSyncNeedsItsBase(t *testing.T) {
	_, v, intact := withRows(t, settled)
	var stream bytes.Buffer
	w := newStreamWriter(&stream)
	noErrors(t, w.WriteGlobalHeader(map[string]string{"comment": syncMagic, paxBaseID: "one"}),
		w.WriteGlobalHeader(map[string]string{paxRemoved: "rows"}))
	_, err := w.writeTrailer()
	noErrors(t, err)
	if _, _, err := ApplySync(t.Context(), &stream, v.HostPath, "another"); err == nil || !intact() {
		t.Errorf("error %v, data intact = %v; want a refusal", err, intact())
	}
}

func TestPatchRemovesNothingUnlessItHasAllFiles(t *testing.T) {
	backup, _ := newRows(t)
	for name, stream := range map[filetree.Name][]byte{"absent": backup, "rows": backup[:len(backup)-1]} {
		m, v, intact := withRows(t, settled)
		patch := filetree.Patch{Remove: []filetree.Name{"rows"}, Copy: []filetree.Name{name}}
		if _, err := m.Patch(t.Context(), v.ID, patch, bytes.NewReader(stream)); err == nil || !intact() {
			t.Errorf("%s: error %v, data intact = %v; want a refusal", name, err, intact())
		}
	}
}

func TestCopyInNeedsTheVolumeAfterTheUpload(t *testing.T) {
	m, v, intact := withRows(t, settled)
	beginMove := readerFunc(func([]byte) (int, error) {
		noErrors(t, m.BeginMoveOut(v.ID))
		return 0, io.EOF
	})
	err := m.CopyIn(t.Context(), v.ID, io.MultiReader(beginMove, bytes.NewReader(plainTar(t, "rows=new"))))
	if err == nil || !intact() {
		t.Errorf("error %v, data intact = %v; want a refusal", err, intact())
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestOpenRemovesOnlyItsOwnLeftovers(t *testing.T) {
	m, v, _ := withRows(t, settled)
	staging, _ := m.stagingDir(v)
	kept := []string{filepath.Join(m.dir, "lost+found"), filepath.Join(m.dir, cluster.ID{2}.String()), staging}
	for _, dir := range kept {
		noErrors(t, os.Mkdir(dir, 0o700))
	}
	_, _, err := Open(m.dir)
	noErrors(t, err)
	for _, dir := range kept {
		wantEntries(t, dir, 0)
	}
}

func TestStagedFilesOfSharedVolumeStayWhileNeeded(t *testing.T) {
	for _, state := range []string{"incomplete", "held", "unused"} {
		m, v, _ := withRows(t, func(r *volumeMeta) { r.Half = state == "incomplete" })
		staging, _ := m.stagingDir(v)
		noErrors(t, os.Mkdir(staging, 0o700))
		if state == "held" {
			_, err := m.Hold(v.ID, "a backup is being restored into it")
			noErrors(t, err)
		}
		m.CleanUpRestore(v.ID)
		if _, err := os.Stat(staging); (err == nil) == (state == "unused") {
			t.Errorf("%s: stat of the staged files = %v", state, err)
		}
	}
}

// hookedContext calls a function whenever a copy looks for the cause of its cancellation.
type hookedContext struct {
	context.Context
	hook func()
}

func (c hookedContext) Value(key any) any { c.hook(); return c.Context.Value(key) }
func (c hookedContext) Err() error        { c.hook(); return c.Context.Err() }

func TestImportReplacesEarlierCopyOnlyWithVerifiedOne(t *testing.T) {
	for _, fault := range []string{"incomplete", "held", "changed", "none"} {
		to, _, intact := withRows(t, settled)
		from, v, _ := withRows(t, func(r *volumeMeta) { r.Half = fault == "incomplete" })
		noErrors(t, os.WriteFile(v.HostPath+"/rows", []byte("new"), 0o600), os.Mkdir(v.HostPath+"/z", 0o700))
		if fault == "held" {
			_, err := from.Hold(v.ID, "it is being copied")
			noErrors(t, err)
		}
		ctx := hookedContext{t.Context(), func() {
			copied := filepath.Join(to.dir, newPrefix+v.ID.String(), dataDirName, "rows")
			if _, err := os.Stat(copied); err == nil && fault == "changed" {
				noErrors(t, os.WriteFile(copied, []byte("bad"), 0o600))
			}
		}}
		if err := to.Import(ctx, from, v.ID); (err == nil) != (fault == "none") || intact() == (fault == "none") {
			t.Errorf("%s: error %v, earlier copy intact = %v", fault, err, intact())
		}
	}
}

// countingWriter counts the extractions.
type countingWriter struct {
	LocalWriter
	calls *int
}

func (w countingWriter) ExtractBackup(ctx context.Context, from io.Reader, dir string) (Sum, error) {
	*w.calls++
	return Read(ctx, from, dir)
}

func TestRestoreInPlaceKeepsDataUntilBackupIsComplete(t *testing.T) {
	backup, _ := newRows(t)
	truncated := func() io.Reader { return bytes.NewReader(backup[:len(backup)-1]) }
	m, v, intact := withRows(t, settled)
	extractions := 0
	m.writer = countingWriter{calls: &extractions}
	noErrors(t, m.RecoverRestores(t.Context(), v.ID, t.TempDir()))
	if _, err := m.Restore(t.Context(), v.ID, bytes.NewReader(backup), false); err == nil || !intact() {
		t.Fatalf("without replace: error %v, data intact = %v", err, intact())
	}
	if _, err := m.Restore(t.Context(), v.ID, truncated(), true); err == nil || extractions > 0 {
		t.Errorf("a truncated backup: error %v after %d extractions, want none", err, extractions)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := m.restoreInPlace(canceled, v, bytes.NewReader(backup)); err == nil || !intact() {
		t.Fatalf("without a rollback copy: error %v, data intact = %v", err, intact())
	}
	if _, err := m.restoreInPlace(t.Context(), v, truncated()); err == nil || !intact() {
		t.Errorf("after a failed extraction: error %v, data intact = %v", err, intact())
	}
}

func TestRollbackCopyIsUsedAndRemovedOnlyAtTheRightTime(t *testing.T) {
	m, v, intact := withRows(t, settled)
	node, name := t.TempDir(), rollbackPrefix+"1"
	saved, marker := filepath.Join(node, name), filepath.Join(v.HostPath, "..", name)
	noErrors(t, os.Mkdir(saved, 0o700), os.Mkdir(marker, 0o700), os.Mkdir(node+"/unrelated", 0o700))
	noErrors(t, m.RecoverRestores(t.Context(), v.ID, node))
	if !intact() {
		t.Fatal("a finished restore was rolled back")
	}
	wantEntries(t, node+"/unrelated", 0)

	noErrors(t, os.Rename(v.HostPath, saved), os.Mkdir(marker, 0o700))
	if m.RecoverRestores(t.Context(), v.ID, t.TempDir()) == nil || !m.AwaitsRestore(v.ID) {
		t.Error("a node without the rollback copy has made the volume usable")
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if m.RecoverRestores(canceled, v.ID, node) == nil {
		t.Error("an interrupted rollback has succeeded")
	}
	if err := m.RecoverRestores(t.Context(), v.ID, node); err != nil || !intact() {
		t.Errorf("the next rollback: error %v, data intact = %v", err, intact())
	}
}
