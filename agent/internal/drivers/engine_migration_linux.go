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
)

// A node that is told to have its containers run by another engine takes their named volumes along. Each is whole in one place all the time, which the record
// knows: until all have come, the node goes back to the engine that it had, and from then on forward to the new one, whenever it is killed. On one disk a volume
// moves by its name; to another it is copied, beside everything else that the node does, and the agent begins anew when that is done.

// ErrEngineChanged says that the agent must begin anew, because another engine has all that its containers need.
var ErrEngineChanged = errors.New("this node's containers use another engine")

// volumeStore is where an engine has the volumes that stay.
type volumeStore interface {
	Busy(context.Context) (tasks []string, err error)
	NamedVolumes(context.Context) ([]docker.NamedVolume, error)
	MakeVolume(ctx context.Context, name string) (dir string, err error)
	RemoveVolume(ctx context.Context, name string) error
}

var _, _ volumeStore = (*docker.Driver)(nil), (*builtin.Driver)(nil)

// migrationState is a change of engines as the disk has it.
type migrationState struct {
	From, To string // engines, as docker.Options calls them
	Whole    bool   // To has all volumes, and what From has of them is to go
	Volumes  []volumeMigration
}

type volumeMigration struct {
	Name     string
	From, To string // folders; To is "" until there is one
	Shared   string `json:",omitempty"` // a container of somebody else that has it too: then the old one stays
}

// migrator changes who runs a node's containers.
type migrator struct {
	file   string // of the record
	stores map[string]volumeStore
	// setUnmigrated tells the node's own engine which volumes it must not begin anew, and why.
	setUnmigrated func(map[string]string) error
	log           *slog.Logger
	onStep        func(string) // for tests: is called before each change of the disk
}

func (mg *migrator) step(step string) {
	if mg.onStep != nil {
		mg.onStep(step)
	}
}

// errEngineUnchanged wraps why a node keeps the engine that it has.
var errEngineUnchanged = errors.New("this node's containers keep their engine")

func unchangedError(from, to string, err error) error {
	return fmt.Errorf("%w (engine = %q, not %q): %w", errEngineUnchanged, from, to, err)
}

// resume takes up what an agent before this one has begun. It returns who runs containers, "" if nothing was begun.
func (mg *migrator) resume(ctx context.Context) (string, error) {
	text, err := os.ReadFile(mg.file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	var m migrationState
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	if err != nil {
		return "", fmt.Errorf("read the progress of the container volume migration: %w", err)
	}
	if m.Whole {
		return m.To, nil
	}
	return m.From, mg.rollBack(ctx, m)
}

// errVolumeMisplaced says that no engine finds a volume where it looks: containers that started now would begin with an empty one.
var errVolumeMisplaced = errors.New("a container volume is not where the engine expects it")

// rollBack gives the engine that there was all that it had. All volumes return before the other engine is asked for anything, as that may not answer.
func (mg *migrator) rollBack(ctx context.Context, m migrationState) error {
	for _, v := range m.Volumes {
		if err := mg.restoreVolume(v); err != nil {
			return fmt.Errorf("%w: move %s to %s, and restart the agent: %w", errVolumeMisplaced, v.To, v.From, err)
		}
	}
	for _, v := range m.Volumes {
		if v.To == "" { // if there is any, it may be somebody else's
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

// restoreVolume has a volume be where it was. What is at its new place after that is to go.
func (mg *migrator) restoreVolume(v volumeMigration) error {
	if v.To == "" {
		return nil
	}
	if _, err := os.Lstat(v.From); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Lstat(v.To); errors.Is(err, fs.ErrNotExist) { // somebody has removed it since
		return nil
	}
	mg.step("return")
	return syscall.Rename(v.To, v.From)
}

// begin moves what moves at once. rest is what must be copied. With an error, which is an errEngineUnchanged, all is as it was.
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

// renameVolumes moves all volumes that can have another name, and says which are on another disk, or somebody else's too. These have room there.
func (mg *migrator) renameVolumes(m migrationState) (toCopy []volumeMigration, err error) {
	need, free := int64(0), int64(-1)
	for _, v := range m.Volumes {
		err := error(syscall.EXDEV)
		if v.Shared == "" {
			mg.step("shift")
			err = syscall.Rename(v.From, v.To) // which takes the place of an empty folder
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

// copyVolumes copies the rest. It takes as long as that does.
func (mg *migrator) copyVolumes(ctx context.Context, toCopy []volumeMigration) error {
	for _, v := range toCopy {
		mg.step("copy")
		skipped, err := volume.Carry(ctx, v.From, v.To)
		if err != nil {
			return fmt.Errorf("move volume %q: %w", v.Name, err)
		}
		if len(skipped) > 0 {
			mg.log.Warn("migrating volume without its device files: the agent lacks CAP_MKNOD", "volume", v.Name, "file", skipped)
		}
	}
	return nil
}

// commit notes that all volumes have come: from here on there is no way back.
func (mg *migrator) commit(m migrationState) error {
	for _, v := range m.Volumes {
		if err := volume.Settle(v.To); err != nil {
			return fmt.Errorf("move volume %q: %w", v.Name, err)
		}
	}
	m.Whole = true
	if err := mg.saveState(m); err != nil {
		return err
	}
	return volume.Settle(filepath.Dir(mg.file)) // before anything is removed, perhaps on another disk
}

func (mg *migrator) saveState(m migrationState) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	mg.step("note")
	return datadir.WriteFile(mg.file, string(text)+"\n")
}

// finish removes what the engine that was left has of the volumes, once it is on record who runs containers. What cannot be removed is said, and stays.
func (mg *migrator) finish() error {
	ctx, cancel := context.WithTimeout(context.Background(), engineTimeout)
	defer cancel()
	text, err := os.ReadFile(mg.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var m migrationState
	if err == nil {
		err = json.Unmarshal(text, &m)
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

// Migration stands for the driver of containers while their volumes are copied. It starts none; about those that have ended it knows what the old one does.
type Migration struct {
	driver.Driver
	migrator *migrator
	state    migrationState
	toCopy   []volumeMigration
}

// description says for how long no containers start.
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

// Run copies the volumes, and ends with ErrEngineChanged when all have come. What stands in the way is said, and tried again.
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
			return nil // the next agent begins again
		}
		m.migrator.log.Error("cannot migrate container volumes", "delay", delay, "err", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(delay):
		}
	}
}
