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

// engineShelf is where an engine has the volumes that stay.
type engineShelf interface {
	Busy(context.Context) (tasks []string, err error)
	NamedVolumes(context.Context) ([]docker.NamedVolume, error)
	MakeVolume(ctx context.Context, name string) (folder string, err error)
	RemoveVolume(ctx context.Context, name string) error
}

var _, _ engineShelf = (*docker.Driver)(nil), (*builtin.Driver)(nil)

// engineMove is a change of engines as the disk has it.
type engineMove struct {
	From, To string // engines, as docker.Options calls them
	Whole    bool   // To has all volumes, and what From has of them is to go
	Volumes  []volumeMove
}

type volumeMove struct {
	Name     string
	From, To string // folders; To is "" until there is one
	Shared   string `json:",omitempty"` // a container of somebody else that has it too: then the old one stays
}

// engineChange changes who runs a node's containers.
type engineChange struct {
	file    string // of the record
	shelves map[string]engineShelf
	// elsewhere tells the node's own engine which volumes it must not begin anew, and why.
	elsewhere func(map[string]string) error
	log       *slog.Logger
	step      func(string) // for tests: is called before each change of the disk
}

func (c *engineChange) at(step string) {
	if c.step != nil {
		c.step(step)
	}
}

// errStays wraps why a node keeps the engine that it has.
var errStays = errors.New("this node's containers keep their engine")

func keeps(from, to string, err error) error {
	return fmt.Errorf("%w (engine = %q, not %q): %w", errStays, from, to, err)
}

// begun takes up what an agent before this one has begun. It returns who runs containers, "" if nothing was begun.
func (c *engineChange) begun(ctx context.Context) (string, error) {
	text, err := os.ReadFile(c.file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	var m engineMove
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	if err != nil {
		return "", fmt.Errorf("read the progress of the container volume migration: %w", err)
	}
	if m.Whole {
		return m.To, nil
	}
	return m.From, c.back(ctx, m)
}

// errAstray says that no engine finds a volume where it looks: containers that started now would begin with an empty one.
var errAstray = errors.New("a container volume is not where the engine expects it")

// back gives the engine that there was all that it had. All volumes return before the other engine is asked for anything, as that may not answer.
func (c *engineChange) back(ctx context.Context, m engineMove) error {
	for _, v := range m.Volumes {
		if err := c.giveBack(v); err != nil {
			return fmt.Errorf("%w: move %s to %s, and restart the agent: %w", errAstray, v.To, v.From, err)
		}
	}
	for _, v := range m.Volumes {
		if v.To == "" { // if there is any, it may be somebody else's
			if _, err := c.shelves[m.To].MakeVolume(ctx, v.Name); err != nil {
				continue
			}
		}
		c.at("drop")
		if err := c.shelves[m.To].RemoveVolume(ctx, v.Name); err != nil {
			return err
		}
	}
	c.at("forget")
	return os.Remove(c.file)
}

// giveBack has a volume be where it was. What is at its new place after that is to go.
func (c *engineChange) giveBack(v volumeMove) error {
	if v.To == "" {
		return nil
	}
	if _, err := os.Lstat(v.From); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Lstat(v.To); errors.Is(err, fs.ErrNotExist) { // somebody has removed it since
		return nil
	}
	c.at("return")
	return syscall.Rename(v.To, v.From)
}

// begin moves what moves at once. rest is what must be copied. With an error, which is an errStays, all is as it was.
func (c *engineChange) begin(ctx context.Context, from, to string) (m engineMove, rest []volumeMove, err error) {
	stays := func(err error) (engineMove, []volumeMove, error) {
		return engineMove{}, nil, keeps(from, to, err)
	}
	busy, err := c.shelves[from].Busy(ctx)
	if err != nil {
		return stays(err)
	}
	if len(busy) > 0 {
		return stays(fmt.Errorf("tasks still run on the current engine (%d): run `cluster node drain -enable -self`, then restart the agent", len(busy)))
	}
	found, err := c.shelves[from].NamedVolumes(ctx)
	if err != nil {
		return stays(err)
	}
	m, left := engineMove{From: from, To: to}, map[string]string{}
	for _, v := range found {
		if v.Stays != "" {
			left[v.Name] = v.Stays
			c.log.Warn("container volume is not migrated to the new engine", "volume", v.Name, "why", v.Stays)
			continue
		}
		m.Volumes = append(m.Volumes, volumeMove{Name: v.Name, From: v.Folder, Shared: v.Shared})
	}
	if to == docker.EngineBuiltIn {
		if err := c.elsewhere(left); err != nil {
			return stays(err)
		}
	}
	if err := c.write(m); err != nil {
		return stays(err)
	}
	ready := m
	ready.Volumes = slices.Clone(m.Volumes)
	for i, v := range m.Volumes {
		c.at("make")
		if ready.Volumes[i].To, err = c.shelves[to].MakeVolume(ctx, v.Name); err != nil {
			return stays(errors.Join(err, c.back(ctx, m)))
		}
	}
	if err := c.write(ready); err != nil {
		return stays(errors.Join(err, c.back(ctx, m)))
	}
	m = ready
	if rest, err = c.shift(m); err != nil {
		return stays(errors.Join(err, c.back(ctx, m)))
	}
	return m, rest, nil
}

// shift moves all volumes that can have another name, and says which are on another disk, or somebody else's too. These have room there.
func (c *engineChange) shift(m engineMove) (rest []volumeMove, err error) {
	need, free := int64(0), int64(-1)
	for _, v := range m.Volumes {
		err := error(syscall.EXDEV)
		if v.Shared == "" {
			c.at("shift")
			err = syscall.Rename(v.From, v.To) // which takes the place of an empty folder
		}
		if err == nil {
			continue
		}
		if !errors.Is(err, syscall.EXDEV) {
			return nil, fmt.Errorf("move volume %q: %w", v.Name, err)
		}
		need, free, rest = need+volume.Size(v.From), volume.Free(v.To), append(rest, v)
	}
	if free >= 0 && free < need+need/10 {
		return nil, fmt.Errorf("the volumes need %d MB in %s, but only %d MB are free: free up disk space and restart the agent", need>>20, rest[0].To, free>>20)
	}
	return rest, nil
}

// copy copies the rest. It takes as long as that does.
func (c *engineChange) copy(ctx context.Context, rest []volumeMove) error {
	for _, v := range rest {
		c.at("copy")
		left, err := volume.Carry(ctx, v.From, v.To)
		if err != nil {
			return fmt.Errorf("move volume %q: %w", v.Name, err)
		}
		if len(left) > 0 {
			c.log.Warn("migrating volume without its device files: the agent lacks CAP_MKNOD", "volume", v.Name, "file", left)
		}
	}
	return nil
}

// arrive notes that all volumes have come: from here on there is no way back.
func (c *engineChange) arrive(m engineMove) error {
	for _, v := range m.Volumes {
		if err := volume.Settle(v.To); err != nil {
			return fmt.Errorf("move volume %q: %w", v.Name, err)
		}
	}
	m.Whole = true
	if err := c.write(m); err != nil {
		return err
	}
	return volume.Settle(filepath.Dir(c.file)) // before anything is removed, perhaps on another disk
}

func (c *engineChange) write(m engineMove) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	c.at("note")
	return datadir.WriteFile(c.file, string(text)+"\n")
}

// finish removes what the engine that was left has of the volumes, once it is on record who runs containers. What cannot be removed is said, and stays.
func (c *engineChange) finish() error {
	ctx, cancel := context.WithTimeout(context.Background(), engineWithin)
	defer cancel()
	text, err := os.ReadFile(c.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var m engineMove
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	if err != nil || !m.Whole {
		return err
	}
	for _, v := range m.Volumes {
		if v.Shared != "" {
			c.log.Warn("volume copied; the original is kept because a container that this node does not manage uses it", "volume", v.Name, "container", v.Shared, "path", v.To)
			continue
		}
		c.at("remove")
		if err := c.shelves[m.From].RemoveVolume(ctx, v.Name); err != nil {
			c.log.Warn("volume migrated, but the engine still has an old volume with the same name", "volume", v.Name, "err", err)
			continue
		}
		c.log.Info("container volume migrated", "volume", v.Name, "path", v.To)
	}
	c.at("forget")
	return os.Remove(c.file)
}

// Migration stands for the driver of containers while their volumes are copied. It starts none; about those that have ended it knows what the old one does.
type Migration struct {
	driver.Driver
	change *engineChange
	move   engineMove
	rest   []volumeMove
}

// why says for how long no containers start.
func (e *Migration) why() string {
	var names []string
	for _, v := range e.rest {
		names = append(names, v.Name)
	}
	return fmt.Sprintf("containers start once their volumes have been migrated from engine %q to %q: %s", e.move.From, e.move.To, strings.Join(names, ", "))
}

// Fingerprint implements driver.Driver.
func (e *Migration) Fingerprint(context.Context) cluster.DriverState {
	return cluster.DriverState{Detected: true, HealthDescription: e.why()}
}

// Start implements driver.Driver.
func (e *Migration) Start(_ context.Context, t driver.Task, _ func(string)) error {
	return fmt.Errorf("start task %q: %s", t.Name, e.why())
}

// Run copies the volumes, and ends with ErrEngineChanged when all have come. What stands in the way is said, and tried again.
func (e *Migration) Run(ctx context.Context) error {
	const pause = time.Minute
	e.change.log.Info("containers cannot start yet", "why", e.why())
	for {
		err := e.change.copy(ctx, e.rest)
		if err == nil {
			err = e.change.arrive(e.move)
		}
		if err == nil {
			return ErrEngineChanged
		}
		if ctx.Err() != nil {
			return nil // the next agent begins again
		}
		e.change.log.Error("cannot migrate container volumes", "delay", pause, "err", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}
