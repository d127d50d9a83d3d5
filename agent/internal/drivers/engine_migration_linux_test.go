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

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/internal/testhost"
)

// fakeVolumeStore keeps volumes as subdirectories.
type fakeVolumeStore struct {
	dir         string
	busy        []string
	unreachable bool // the engine does not respond
}

func (s *fakeVolumeStore) Busy(context.Context) ([]string, error) { return s.busy, nil }

func (s *fakeVolumeStore) NamedVolumes(context.Context) (all []docker.NamedVolume, err error) {
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		all = append(all, docker.NamedVolume{Name: e.Name(), Folder: filepath.Join(s.dir, e.Name())})
	}
	return all, err
}

func (s *fakeVolumeStore) MakeVolume(_ context.Context, name string) (string, error) {
	dir := filepath.Join(s.dir, name)
	if content, _ := os.ReadDir(dir); len(content) > 0 {
		return "", errors.New("there is one with content")
	}
	return dir, os.MkdirAll(dir, 0o755)
}

func (s *fakeVolumeStore) RemoveVolume(_ context.Context, name string) error {
	if s.unreachable {
		return errors.New("the engine does not answer")
	}
	return os.RemoveAll(filepath.Join(s.dir, name))
}

// describeTree lists the contents and metadata of a directory tree, for comparison.
func describeTree(t *testing.T, dir string) string {
	t.Helper()
	var text strings.Builder
	names := map[uint64]string{}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Lstat(path)
		if err != nil {
			return err
		}
		s := info.Sys().(*syscall.Stat_t)
		name, _ := filepath.Rel(dir, path)
		if name == "." {
			return nil
		}
		content, _ := os.ReadFile(path)
		target, _ := os.Readlink(path)
		value := make([]byte, 100)
		n, _ := unix.Lgetxattr(path, "trusted.note", value)
		if info.Mode().IsRegular() && names[s.Ino] == "" {
			names[s.Ino] = name
		}
		fmt.Fprintln(&text, name, info.Mode(), s.Uid, s.Gid, info.ModTime().UnixNano(), string(content), target, string(value[:max(n, 0)]), names[s.Ino])
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return text.String()
}

// createVolumes creates two volumes with links, a device file, owners and extended attributes.
func createVolumes(t *testing.T, dir string) {
	t.Helper()
	past := time.Date(2020, 2, 3, 4, 5, 6, 789, time.UTC)
	for _, name := range []string{"data", "more"} {
		at := func(file string) string { return filepath.Join(dir, name, file) }
		err := errors.Join(os.MkdirAll(at("sub"), 0o755), os.WriteFile(at("sub/file"), []byte("written to "+name), 0o640), os.Link(at("sub/file"), at("again")),
			os.Symlink("sub/file", at("link")), unix.Mknod(at("null"), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))), os.Chown(at("sub/file"), 999, 998), os.Chmod(at("sub"), 0o2750), unix.Setxattr(at("sub/file"), "trusted.note", []byte("x"), 0),
			os.Chtimes(at("sub/file"), past, past), os.Chtimes(at("sub"), past, past), os.Chown(at(""), 70, 70), os.Chmod(at(""), 0o700), os.Chtimes(at(""), past, past))
		if err != nil {
			t.Fatal(err)
		}
	}
}

// The node is killed at every step of a migration. After the next start, the configured engine, old
// or new, must have all volumes.
func TestMigrationSurvivesCrashAtEveryStep(t *testing.T) {
	testhost.NeedsRoot(t)
	shared, err := os.MkdirTemp("/dev/shm", "volumes-")
	if err != nil {
		t.Skip("needs a second file system: ", err)
	}
	t.Cleanup(func() { os.RemoveAll(shared) })
	for where, disk := range map[string]string{"one disk": "", "two disks": shared} {
		for _, next := range []string{docker.EngineDocker, docker.EngineBuiltIn} {
			t.Run(where+", then "+next, func(t *testing.T) {
				killed := true
				for step := 1; killed; step++ {
					killed = migrateWithCrashAt(t, step, disk, next)
				}
			})
		}
	}
}

// migrateWithCrashAt kills the migration at the given step, and reports whether it got that far.
func migrateWithCrashAt(t *testing.T, kill int, disk, next string) (killed bool) {
	old, dir := t.TempDir(), t.TempDir()
	if disk == "" {
		disk = t.TempDir()
	}
	target, err := os.MkdirTemp(disk, "engine-")
	if err != nil {
		t.Fatal(err)
	}
	createVolumes(t, old)
	want := describeTree(t, old)
	stores := map[string]*fakeVolumeStore{docker.EngineBuiltIn: {dir: old}, docker.EngineDocker: {dir: target}}
	steps, last := 0, ""
	start := func(configured string) (engineName string) {
		defer func() {
			if reason := recover(); reason != nil && reason != "killed" {
				panic(reason)
			} else if reason != nil {
				killed = true
			}
		}()
		mg := &migrator{log: slog.New(slog.DiscardHandler), setUnmigrated: func(map[string]string) error { return nil },
			stores: map[string]volumeStore{}, onStep: func(what string) {
				if steps++; steps == kill {
					last = what
					panic("killed")
				}
			}}
		for name, s := range stores {
			mg.stores[name] = s
		}
		set := &Set{cfg: Config{Dir: datadir.Dir(dir)}}
		mg.file = set.cfg.Dir.EngineMigration()
		for {
			engineName, err := set.chooseEngine(configured, nil, func() (*migrator, error) { return mg, nil })
			if err != nil {
				t.Fatalf("killed at step %d, %q: %v", kill, last, err)
			}
			if set.Migration == nil {
				return engineName
			}
			if err := set.Migration.Run(t.Context()); !errors.Is(err, ErrEngineChanged) {
				t.Fatal(err)
			}
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "engine"), []byte("built-in\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	engineName := start(docker.EngineDocker)
	if killed {
		engineName = start(next)
	} else {
		next = docker.EngineDocker
	}
	if engineName != next {
		t.Errorf("killed at step %d, %q: engine = %q, want %q", kill, last, engineName, next)
	}
	if got := describeTree(t, stores[engineName].dir); got != want {
		t.Errorf("killed at step %d, %q: the volumes are\n%s\nwant\n%s", kill, last, got, want)
	}
	for name, s := range stores {
		if left, _ := os.ReadDir(s.dir); name != engineName && len(left) > 0 {
			t.Errorf("killed at step %d, %q: %q has %v left; want nothing", kill, last, name, left)
		}
	}
	return killed
}

// The host loses power during a migration, and the target engine starts after the agent.
func TestRollbackWorksWithoutTargetEngine(t *testing.T) {
	disk := t.TempDir()
	old, target := &fakeVolumeStore{dir: filepath.Join(disk, "old")}, &fakeVolumeStore{dir: filepath.Join(disk, "target")}
	names := []string{"data", "more", "rest"}
	for _, name := range names {
		if err := errors.Join(os.MkdirAll(filepath.Join(old.dir, name), 0o755), os.WriteFile(filepath.Join(old.dir, name, "file"), []byte(name), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	mg := &migrator{file: filepath.Join(disk, "move"), log: slog.New(slog.DiscardHandler), stores: map[string]volumeStore{"built-in": old, "docker": target}}
	if _, toCopy, err := mg.begin(t.Context(), "built-in", "docker"); err != nil || len(toCopy) > 0 {
		t.Fatal(toCopy, err)
	}
	for _, target.unreachable = range []bool{true, false} {
		engineName, err := mg.resume(t.Context())
		if engineName != "built-in" || (err != nil) != target.unreachable {
			t.Errorf("target unreachable = %v: engine = %q, %v; want built-in, with an error only if unreachable", target.unreachable, engineName, err)
		}
		for _, name := range names {
			if text, err := os.ReadFile(filepath.Join(old.dir, name, "file")); string(text) != name {
				t.Errorf("target unreachable = %v: volume %q contains %q, %v; want its name", target.unreachable, name, text, err)
			}
		}
	}
	if left, err := os.ReadDir(target.dir); len(left) > 0 || err != nil {
		t.Error(left, err)
	}
}

// The error names the obstacle, and the volumes are untouched.
func TestBlockedMigrationChangesNothing(t *testing.T) {
	old, target := &fakeVolumeStore{dir: t.TempDir(), busy: []string{"one"}}, &fakeVolumeStore{dir: t.TempDir()}
	write := func(path string) {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(old.dir, "data/mine"))
	mg := &migrator{file: filepath.Join(t.TempDir(), "move"), log: slog.New(slog.DiscardHandler), stores: map[string]volumeStore{"built-in": old, "docker": target}}
	try := func(want string) {
		t.Helper()
		engineName, err := new(Set).changeEngine(mg, "built-in", "docker")
		if engineName != "built-in" || !errors.Is(err, errEngineUnchanged) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s, %v; want %q", engineName, err, want)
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
