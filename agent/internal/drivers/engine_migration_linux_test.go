package drivers

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/driver/docker"
)

// folders is an engine's volumes on a disk.
type folders struct {
	dir  string
	busy []string
	away bool // the engine does not answer
}

func (f *folders) Busy(context.Context) ([]string, error) { return f.busy, nil }

func (f *folders) NamedVolumes(context.Context) (all []docker.NamedVolume, err error) {
	entries, err := os.ReadDir(f.dir)
	for _, e := range entries {
		all = append(all, docker.NamedVolume{Name: e.Name(), Folder: filepath.Join(f.dir, e.Name())})
	}
	return all, err
}

func (f *folders) MakeVolume(_ context.Context, name string) (string, error) {
	folder := filepath.Join(f.dir, name)
	if content, _ := os.ReadDir(folder); len(content) > 0 {
		return "", errors.New("there is one with content")
	}
	return folder, os.MkdirAll(folder, 0o755)
}

func (f *folders) RemoveVolume(_ context.Context, name string) error {
	if f.away {
		return errors.New("the engine does not answer")
	}
	return os.RemoveAll(filepath.Join(f.dir, name))
}

// described is all that is to be said of what a folder has.
func described(t *testing.T, dir string) string {
	t.Helper()
	var text strings.Builder
	names := map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		about, err := os.Lstat(path)
		if err != nil {
			return err
		}
		s := about.Sys().(*syscall.Stat_t)
		name, _ := filepath.Rel(dir, path)
		if name == "." {
			return nil
		}
		content, _ := os.ReadFile(path)
		target, _ := os.Readlink(path)
		value := make([]byte, 100)
		n, _ := unix.Lgetxattr(path, "trusted.note", value)
		if about.Mode().IsRegular() && names[s.Ino] == "" {
			names[s.Ino] = name
		}
		fmt.Fprintln(&text, name, about.Mode(), s.Uid, s.Gid, about.ModTime().UnixNano(), string(content), target, string(value[:max(n, 0)]), names[s.Ino])
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return text.String()
}

// filled has two volumes in a folder.
func filled(t *testing.T, dir string) {
	t.Helper()
	long := time.Date(2020, 2, 3, 4, 5, 6, 789, time.UTC)
	for _, name := range []string{"data", "more"} {
		at := func(file string) string { return filepath.Join(dir, name, file) }
		err := errors.Join(os.MkdirAll(at("sub"), 0o755), os.WriteFile(at("sub/file"), []byte("written to "+name), 0o640), os.Link(at("sub/file"), at("again")),
			os.Symlink("sub/file", at("link")), unix.Mknod(at("null"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))), os.Chown(at("sub/file"), 999, 998), os.Chmod(at("sub"), 0o2750), unix.Setxattr(at("sub/file"), "trusted.note", []byte("x"), 0),
			os.Chtimes(at("sub/file"), long, long), os.Chtimes(at("sub"), long, long), os.Chown(at(""), 70, 70), os.Chmod(at(""), 0o700), os.Chtimes(at(""), long, long))
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestVolumesMoveWholeOrStay kills a node at every step of a change of engines. Whoever runs its containers after the next start has all of their volumes: with the
// same configuration the new engine, with the one of before the old one.
func TestVolumesMoveWholeOrStay(t *testing.T) {
	agenttest.NeedsRoot(t)
	shared, err := os.MkdirTemp("/dev/shm", "volumes-")
	if err != nil {
		t.Skip("optional: there is no other disk: ", err)
	}
	t.Cleanup(func() { os.RemoveAll(shared) })
	for where, disk := range map[string]string{"one disk": "", "two disks": shared} {
		for _, next := range []string{docker.EngineDocker, docker.EngineBuiltIn} {
			t.Run(where+", then "+next, func(t *testing.T) {
				killed := true
				for step := 1; killed; step++ {
					killed = killedAt(t, step, disk, next)
				}
			})
		}
	}
}

// killedAt kills the change at that step, and reports whether it has so many.
func killedAt(t *testing.T, kill int, disk, next string) (killed bool) {
	old, dir := t.TempDir(), t.TempDir()
	if disk == "" {
		disk = t.TempDir()
	}
	target, err := os.MkdirTemp(disk, "engine-")
	if err != nil {
		t.Fatal(err)
	}
	filled(t, old)
	want := described(t, old)
	shelves := map[string]*folders{docker.EngineBuiltIn: {dir: old}, docker.EngineDocker: {dir: target}}
	steps, last := 0, ""
	start := func(said string) (who string) {
		defer func() {
			if reason := recover(); reason != nil && reason != "killed" {
				panic(reason)
			} else if reason != nil {
				killed = true
			}
		}()
		change := &engineChange{log: slog.New(slog.DiscardHandler), elsewhere: func(map[string]string) error { return nil },
			shelves: map[string]engineShelf{}, step: func(what string) {
				if steps++; steps == kill {
					last = what
					panic("killed")
				}
			}}
		for name, s := range shelves {
			change.shelves[name] = s
		}
		set := &Set{cfg: Config{Dir: datadir.Dir(dir)}}
		change.file = set.cfg.Dir.EngineMigration()
		for {
			who, err := set.chooseEngine(said, nil, func() (*engineChange, error) { return change, nil })
			if err != nil {
				t.Fatalf("killed at step %d, %q: %v", kill, last, err)
			}
			if set.Migration == nil {
				return who
			}
			if err := set.Migration.Run(t.Context()); !errors.Is(err, ErrEngineChanged) {
				t.Fatal(err)
			}
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "engine"), []byte("built-in\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	who := start(docker.EngineDocker)
	if killed {
		who = start(next)
	} else {
		next = docker.EngineDocker
	}
	if who != next {
		t.Errorf("killed at step %d, %q: containers are run by %q, want %q", kill, last, who, next)
	}
	if got := described(t, shelves[who].dir); got != want {
		t.Errorf("killed at step %d, %q: the volumes are\n%s\nwant\n%s", kill, last, got, want)
	}
	for name, s := range shelves {
		if left, _ := os.ReadDir(s.dir); name != who && len(left) > 0 {
			t.Errorf("killed at step %d, %q: %q has %v left", kill, last, name, left)
		}
	}
	return killed
}

// TestVolumesReturnWithoutTheOtherEngine: a machine lost its power in the middle of a change, and the engine that was to have the volumes begins after the agent.
func TestVolumesReturnWithoutTheOtherEngine(t *testing.T) {
	disk := t.TempDir()
	old, target := &folders{dir: filepath.Join(disk, "old")}, &folders{dir: filepath.Join(disk, "target")}
	names := []string{"data", "more", "rest"}
	for _, name := range names {
		if err := errors.Join(os.MkdirAll(filepath.Join(old.dir, name), 0o755), os.WriteFile(filepath.Join(old.dir, name, "file"), []byte(name), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	change := &engineChange{file: filepath.Join(disk, "move"), log: slog.New(slog.DiscardHandler), shelves: map[string]engineShelf{"built-in": old, "docker": target}}
	if _, rest, err := change.begin(t.Context(), "built-in", "docker"); err != nil || len(rest) > 0 {
		t.Fatal(rest, err)
	}
	for _, target.away = range []bool{true, false} {
		who, err := change.begun(t.Context())
		if who != "built-in" || (err != nil) != target.away {
			t.Errorf("the engine is away: %v; containers are run by %q, %v", target.away, who, err)
		}
		for _, name := range names {
			if text, err := os.ReadFile(filepath.Join(old.dir, name, "file")); string(text) != name {
				t.Errorf("the engine is away: %v; volume %q has %q, %v", target.away, name, text, err)
			}
		}
	}
	if left, err := os.ReadDir(target.dir); len(left) > 0 || err != nil {
		t.Error(left, err)
	}
}

// TestChangesOfEnginesWait: what stands in the way is said, and nothing is touched.
func TestChangesOfEnginesWait(t *testing.T) {
	old, target := &folders{dir: t.TempDir(), busy: []string{"one"}}, &folders{dir: t.TempDir()}
	write := func(path string) {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(old.dir, "data/mine"))
	change := &engineChange{file: filepath.Join(t.TempDir(), "move"), log: slog.New(slog.DiscardHandler), shelves: map[string]engineShelf{"built-in": old, "docker": target}}
	try := func(want string) {
		t.Helper()
		who, err := new(Set).changeEngine(change, "built-in", "docker")
		if who != "built-in" || !errors.Is(err, errStays) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s, %v; want %q", who, err, want)
		}
		if _, err := os.Stat(filepath.Join(old.dir, "data/mine")); err != nil {
			t.Error(err)
		}
	}
	try("cluster node drain -enable -self")
	old.busy = nil
	write(filepath.Join(target.dir, "data/theirs"))
	try("there is one with content")
}
