// This file migrates named volumes between Docker Engine and the built-in runtime.

package drivers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/builtin"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
)

// When the configured container engine changes, named volumes move to the new engine. Each volume
// is complete in one place at all times, and the state file says where. After a crash, the node
// rolls back to the old engine until all volumes have arrived, and rolls forward from then on.
// Within one file system a volume is renamed. Otherwise it is copied while the node runs, and the
// agent restarts afterwards.

// ErrEngineChanged means that the volume migration is complete, and that the agent must restart
// with new drivers.
var ErrEngineChanged = errors.New("this node's containers use another engine")

// volumeStore gives access to an engine's named volumes.
type volumeStore interface {
	Busy(context.Context) (tasks []string, err error)
	NamedVolumes(context.Context) ([]docker.NamedVolume, error)
	MakeVolume(ctx context.Context, name string) (dir string, err error)
	RemoveVolume(ctx context.Context, name string) error
}

var _, _ volumeStore = (*docker.Driver)(nil), (*builtin.Driver)(nil)

// migrationState is the persisted state of a migration.
type migrationState struct {
	From, To string // engine names, as in docker.Options
	Whole    bool   // To has all volumes; those in From are to be removed
	Volumes  []volumeMigration
}

type volumeMigration struct {
	Name     string
	From, To string // directories; To is empty until it is created
	Shared   string `json:",omitempty"` // an unmanaged container that also uses the volume; the original is then kept
}

// migrator moves volumes between container engines.
type migrator struct {
	file   string // holds the migrationState
	stores map[string]volumeStore
	// setUnmigrated tells the built-in runtime which volumes it must not recreate empty, and why.
	setUnmigrated func(map[string]string) error
	log           *slog.Logger
	onStep        func(string) // for tests: called before each change on disk
}

func (mg *migrator) step(step string) {
	if mg.onStep != nil {
		mg.onStep(step)
	}
}

// errEngineUnchanged wraps the reason why the node keeps its current engine.
var errEngineUnchanged = errors.New("this node's containers keep their engine")

func unchangedError(from, to string, err error) error {
	return fmt.Errorf("%w (engine = %q, not %q): %w", errEngineUnchanged, from, to, err)
}

// resume handles the migration of a previous agent, and rolls it back unless it was committed. It
// returns the engine to use, or "" if there was no migration.
func (mg *migrator) resume(ctx context.Context) (string, error) {
	var m migrationState
	err := atomicfile.ReadJSON(mg.file, &m)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read the progress of the container volume migration: %w", err)
	}
	if m.Whole {
		return m.To, nil
	}
	return m.From, mg.rollBack(ctx, m)
}

// errVolumeMisplaced means that a volume is not where any engine expects it. Containers would start
// with an empty one.
var errVolumeMisplaced = errors.New("a container volume is not where the engine expects it")

// rollBack returns all volumes to the old engine. It moves them before it contacts the new engine,
// which may be down.
func (mg *migrator) rollBack(ctx context.Context, m migrationState) error {
	for _, v := range m.Volumes {
		if err := mg.restoreVolume(v); err != nil {
			return fmt.Errorf("%w: move %s to %s, and restart the agent: %w", errVolumeMisplaced, v.To, v.From, err)
		}
	}
	for _, v := range m.Volumes {
		if v.To == "" { // a volume of that name, if any, may not be the migration's
			if _, err := mg.stores[m.To].MakeVolume(ctx, v.Name); err != nil {
				continue
			}
		}
		mg.step("drop")
		if err := mg.stores[m.To].RemoveVolume(ctx, v.Name); err != nil {
			return err
		}
	}
	mg.step("forget")
	return os.Remove(mg.file)
}

// restoreVolume moves a volume back to its old directory. Anything left at the new one can then be
// removed.
func (mg *migrator) restoreVolume(v volumeMigration) error {
	if v.To == "" {
		return nil
	}
	if _, err := os.Lstat(v.From); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Lstat(v.To); errors.Is(err, fs.ErrNotExist) { // it was deleted in the meantime
		return nil
	}
	mg.step("return")
	return syscall.Rename(v.To, v.From)
}

// begin starts a migration, renames the volumes that it can, and returns those that must be copied.
// Any error wraps errEngineUnchanged, and the changes are then rolled back.
func (mg *migrator) begin(ctx context.Context, from, to string) (m migrationState, toCopy []volumeMigration, err error) {
	unchanged := func(err error) (migrationState, []volumeMigration, error) {
		return migrationState{}, nil, unchangedError(from, to, err)
	}
	busy, err := mg.stores[from].Busy(ctx)
	if err != nil {
		return unchanged(err)
	}
	if len(busy) > 0 {
		return unchanged(fmt.Errorf("tasks still run on the current engine (%d): run `cluster node drain -enable -self`, then restart the agent", len(busy)))
	}
	found, err := mg.stores[from].NamedVolumes(ctx)
	if err != nil {
		return unchanged(err)
	}
	m, skipped := migrationState{From: from, To: to}, map[string]string{}
	for _, v := range found {
		if v.Stays != "" {
			skipped[v.Name] = v.Stays
			mg.log.Warn("container volume is not migrated to the new engine", "volume", v.Name, "why", v.Stays)
			continue
		}
		m.Volumes = append(m.Volumes, volumeMigration{Name: v.Name, From: v.Folder, Shared: v.Shared})
	}
	if to == docker.EngineBuiltIn {
		if err := mg.setUnmigrated(skipped); err != nil {
			return unchanged(err)
		}
	}
	if err := mg.saveState(m); err != nil {
		return unchanged(err)
	}
	ready := m
	ready.Volumes = slices.Clone(m.Volumes)
	for i, v := range m.Volumes {
		mg.step("make")
		if ready.Volumes[i].To, err = mg.stores[to].MakeVolume(ctx, v.Name); err != nil {
			return unchanged(errors.Join(err, mg.rollBack(ctx, m)))
		}
	}
	if err := mg.saveState(ready); err != nil {
		return unchanged(errors.Join(err, mg.rollBack(ctx, m)))
	}
	m = ready
	if toCopy, err = mg.renameVolumes(m); err != nil {
		return unchanged(errors.Join(err, mg.rollBack(ctx, m)))
	}
	return m, toCopy, nil
}

// renameVolumes moves volumes by renaming. It returns those that are on another file system or
// shared with an unmanaged container, after checking that there is space to copy them.
func (mg *migrator) renameVolumes(m migrationState) (toCopy []volumeMigration, err error) {
	need, free := int64(0), int64(-1)
	for _, v := range m.Volumes {
		err := error(syscall.EXDEV)
		if v.Shared == "" {
			mg.step("shift")
			err = syscall.Rename(v.From, v.To) // replaces an empty directory
		}
		if err == nil {
			continue
		}
		if !errors.Is(err, syscall.EXDEV) {
			return nil, fmt.Errorf("move volume %q: %w", v.Name, err)
		}
		need, free, toCopy = need+volume.Size(v.From), volume.Free(v.To), append(toCopy, v)
	}
	if free >= 0 && free < need+need/10 {
		return nil, fmt.Errorf("the volumes need %d MB in %s, but only %d MB are free: free up disk space and restart the agent", need>>20, toCopy[0].To, free>>20)
	}
	return toCopy, nil
}

// copyVolumes copies volumes, without a time limit.
func (mg *migrator) copyVolumes(ctx context.Context, toCopy []volumeMigration) error {
	for _, v := range toCopy {
		mg.step("copy")
		skipped, err := volume.CopyTree(ctx, v.From, v.To)
		if err != nil {
			return fmt.Errorf("move volume %q: %w", v.Name, err)
		}
		if len(skipped) > 0 {
			mg.log.Warn("migrating volume without its device files: the agent lacks CAP_MKNOD", "volume", v.Name, "file", skipped)
		}
	}
	return nil
}

// commit records that all volumes have arrived. After that, the migration cannot be rolled back.
func (mg *migrator) commit(m migrationState) error {
	for _, v := range m.Volumes {
		if err := volume.SyncFilesystem(v.To); err != nil {
			return fmt.Errorf("move volume %q: %w", v.Name, err)
		}
	}
	m.Whole = true
	if err := mg.saveState(m); err != nil {
		return err
	}
	return volume.SyncFilesystem(filepath.Dir(mg.file)) // sync before anything is removed, possibly on another disk
}

func (mg *migrator) saveState(m migrationState) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	mg.step("note")
	return datadir.WriteFile(mg.file, string(text)+"\n")
}

// finish removes the volumes from the old engine, after the new selection has been saved. Volumes
// that cannot be removed are logged and left.
func (mg *migrator) finish() error {
	ctx, cancel := context.WithTimeout(context.Background(), engineTimeout)
	defer cancel()
	var m migrationState
	err := atomicfile.ReadJSON(mg.file, &m)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !m.Whole {
		return err
	}
	for _, v := range m.Volumes {
		if v.Shared != "" {
			mg.log.Warn("volume copied; the original is kept because a container that this node does not manage uses it", "volume", v.Name, "container", v.Shared, "path", v.To)
			continue
		}
		mg.step("remove")
		if err := mg.stores[m.From].RemoveVolume(ctx, v.Name); err != nil {
			mg.log.Warn("volume migrated, but the engine still has an old volume with the same name", "volume", v.Name, "err", err)
			continue
		}
		mg.log.Info("container volume migrated", "volume", v.Name, "path", v.To)
	}
	mg.step("forget")
	return os.Remove(mg.file)
}

// Migration stands in for the container driver while volumes are copied. It starts no tasks, and
// delegates everything else to the old engine's driver.
type Migration struct {
	driver.Driver
	migrator *migrator
	state    migrationState
	toCopy   []volumeMigration
}

// description explains why containers cannot start yet.
func (m *Migration) description() string {
	var names []string
	for _, v := range m.toCopy {
		names = append(names, v.Name)
	}
	return fmt.Sprintf("containers start once their volumes have been migrated from engine %q to %q: %s", m.state.From, m.state.To, strings.Join(names, ", "))
}

// Fingerprint implements driver.Driver.
func (m *Migration) Fingerprint(context.Context) cluster.DriverState {
	return cluster.DriverState{Detected: true, HealthDescription: m.description()}
}

// Start implements driver.Driver.
func (m *Migration) Start(_ context.Context, t driver.Task, _ func(string)) error {
	return fmt.Errorf("start task %q: %s", t.Name, m.description())
}

// Run copies the volumes and returns [ErrEngineChanged] when all have arrived. It logs errors and
// retries, and returns nil when ctx is done.
func (m *Migration) Run(ctx context.Context) error {
	const delay = time.Minute
	m.migrator.log.Info("containers cannot start yet", "why", m.description())
	for {
		err := m.migrator.copyVolumes(ctx, m.toCopy)
		if err == nil {
			err = m.migrator.commit(m.state)
		}
		if err == nil {
			return ErrEngineChanged
		}
		if ctx.Err() != nil {
			return nil // the next agent starts over
		}
		m.migrator.log.Error("cannot migrate container volumes", "delay", delay, "err", err)
		if !timeutil.Sleep(ctx, delay) {
			return nil
		}
	}
}
