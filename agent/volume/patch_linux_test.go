package volume

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

func TestPatch(t *testing.T) {
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	fill := func(dir, content string, names ...string) {
		for _, name := range names {
			file := filepath.Join(dir, name)
			check(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644))
		}
	}
	m, _, err := Open(t.TempDir())
	check(err)
	v, err := m.Create(cluster.Volume{ID: cluster.ID{1}, Name: "data", Namespace: "default"})
	check(err)
	local := t.TempDir()
	fill(v.HostPath, "old", "db/rows", "db/rows-wal", "kept", "tree/file")
	fill(local, "new", "db/rows", "tree", "new/a", "unnamed")
	check(os.Link(filepath.Join(local, "new/a"), filepath.Join(local, "new/b")), os.Truncate(filepath.Join(local, "db/rows"), 64<<20),
		os.Symlink("..", filepath.Join(v.HostPath, "up")))
	patch := func(p filetree.Patch, beforeCommit error) error {
		var stream bytes.Buffer
		if err := WriteFiles(t.Context(), &stream, local, p.Copy, func() error { return beforeCommit }); err != beforeCommit {
			t.Fatal(err)
		}
		_, err := m.Patch(t.Context(), v.ID, p, &stream)
		return err
	}
	list := func(names ...filetree.Name) (files map[filetree.Name]filetree.File, text string) {
		files = map[filetree.Name]filetree.File{}
		check(m.ListFiles(t.Context(), v.ID, names, func(f filetree.File) error {
			files[f.Name], text = f, strings.TrimSpace(text+" "+string(f.Name))
			return nil
		}))
		return files, text
	}

	p := filetree.Patch{Remove: []filetree.Name{"db/rows-wal", "tree"}, Copy: []filetree.Name{"db/rows", "new", "tree"},
		Attributes: map[filetree.Name]filetree.Attributes{"kept": {Mode: 0o600, UID: os.Getuid(), GID: os.Getgid()}}}
	_, before := list()
	if err := patch(p, errors.New("the lock is lost")); err == nil {
		t.Error("an incomplete stream is accepted")
	}
	fill(local, "{}", "up/"+metadataFile)
	if err := patch(filetree.Patch{Copy: []filetree.Name{"up/" + metadataFile}}, nil); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("a copy through a symlink returns %v, want a refusal", err)
	}
	for _, top := range []filetree.Name{".", ""} { // a JSON null becomes ""
		if err := patch(filetree.Patch{Remove: []filetree.Name{"kept", top}}, nil); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("removing %q returns %v, want a refusal", top, err)
		}
	}
	if _, after := list(); after != before {
		t.Errorf("failed patches leave %s, want %s", after, before)
	}

	check(patch(p, nil))
	files, got := list()
	if want := ". db db/rows kept new new/a new/b tree up"; got != want || files["kept"].Mode != 0o600 {
		t.Errorf("the volume has %s with %+v, want %s with the mode 0600", got, files["kept"], want)
	}
	var linked, sparse syscall.Stat_t
	check(syscall.Stat(filepath.Join(v.HostPath, "new/a"), &linked), syscall.Stat(filepath.Join(v.HostPath, "db/rows"), &sparse))
	if linked.Nlink != 2 || sparse.Size != 64<<20 || sparse.Blocks > 2048 {
		t.Errorf("got %d links, and %d bytes in %d blocks, want a hard link and a sparse file", linked.Nlink, sparse.Size, sparse.Blocks)
	}
	files, _ = list("tree", "gone")
	if want, err := (filetree.Source{Path: local, Name: "."}).Digest(files["tree"]); len(files) != 1 || files["tree"].Digest != want {
		t.Errorf("digests = %+v, want only %s (%v)", files, want, err)
	}
}
