package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestBrowsingStaysInTheVolume(t *testing.T) {
	m, _, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	v, err := m.Create(cluster.Volume{ID: cluster.ID{1}, Name: "data", Namespace: "default"})
	if err != nil {
		t.Fatal(err)
	}
	outside, in := t.TempDir(), func(name string) string { return filepath.Join(v.HostPath, name) }
	if err := errors.Join(os.WriteFile(filepath.Join(outside, "other"), nil, 0o600), os.WriteFile(in("../other"), nil, 0o600),
		os.Mkdir(in("db"), 0o700), os.WriteFile(in("db/rows\xff"), []byte("1,2"), 0o600), syscall.Mkfifo(in("pipe"), 0o600),
		os.Symlink(outside, in("out")), os.Symlink("..", in("up")), os.Symlink(filepath.Join(outside, "other"), in("link"))); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name          string
		offset, limit int
		want          string
	}{
		{"", 0, 9, "5: db 5 0, link 2 0, out 2 0, pipe 6 0, up 2 0,"},
		{"/..", 1, 2, "5: link 2 0, out 2 0,"},
		{"/", 9, 2, "5:"},
		{"db/", 0, 9, "1: db/rows\xff 0 3,"},
		{"out", 0, 9, "not a directory"},
		{"pipe", 0, 9, "not a directory"},
		{"up/.", 0, 9, "not a directory"},
		{"gone", 0, 9, `no file "/gone"`},
	} {
		files, total, err := m.ReadDir(t.Context(), v.ID, c.name, c.offset, c.limit)
		got := fmt.Sprint(total, ":")
		for _, f := range files {
			got += fmt.Sprintf(" %s %c %d,", f.Name, f.Type, f.Size)
		}
		if err == nil && got != c.want || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("ReadDir(%q, %d, %d) = %q, %v; want %q", c.name, c.offset, c.limit, got, err, c.want)
		}
	}
	for name, want := range map[string]string{"/db/rows\xff": "1,2 3", "../other": "no file", "out/other": "escapes", "up/other": "escapes",
		"link": "not a regular file", "pipe": "not a regular file", "db": "not a regular file", "db/rows\xff/x": "no file"} {
		got := ""
		err := m.ReadFile(v.ID, name, func(file *os.File, size int64) error {
			content, err := io.ReadAll(file)
			got = fmt.Sprintf("%s %d", content, size)
			return err
		})
		if got != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("ReadFile(%q) = %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestLargeDirectoryIsPagedInBoundedMemory(t *testing.T) {
	const count, limit = 3000, 2
	path := t.TempDir()
	var all []string
	for i := range count {
		all = append(all, fmt.Sprintf("%04d", i))
		if err := os.WriteFile(filepath.Join(path, all[i]), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	const pass = pagesPerPass * limit
	for _, offset := range []int{0, 1, pass - 1, pass, pass + 1, 2 * pass, count - 1, count, count + pass, 1 << 30} {
		names, total, err := pageOfNames(t.Context(), dir, offset, limit)
		if want := all[min(offset, count):min(offset+limit, count)]; err != nil || total != count || !slices.Equal(names, want) {
			t.Errorf("from %d: %q of %d, %v; want %q of %d", offset, names, total, err, want, count)
		}
		if cap(names) > count*2/3 {
			t.Errorf("from %d: it has kept up to %d of %d names", offset, cap(names), count)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := pageOfNames(ctx, dir, 0, limit); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v, want the cancellation", err)
	}
}
