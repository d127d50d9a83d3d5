// This file lists, freezes and kills the processes of a cgroup, and removes it.

package cgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil"
)

// Kill kills the cgroup's current processes and returns how many it found. It uses cgroup.kill
// (Linux 5.14), or else freezes the cgroup so that nothing can fork in the meantime.
func (g *Group) Kill() (int, error) {
	pids, err := g.PIDs()
	if err != nil || len(pids) == 0 {
		// An exiting process is no longer listed, but may still hold files and ports. The cgroup
		// stays populated until it has released them.
		return int(ReadTable(g.UnifiedDir(), "cgroup.events")["populated"]), err
	}
	if g.manager.unified != "" {
		kill := filepath.Join(g.UnifiedDir(), "cgroup.kill")
		if _, err := os.Stat(kill); err == nil {
			return len(pids), g.manager.write(kill, "1")
		}
	}
	if err := g.freeze(true); err == nil {
		if frozen, err := g.PIDs(); err == nil {
			pids = frozen
		}
	}
	for _, pid := range pids {
		unix.Kill(pid, unix.SIGKILL)
	}
	return len(pids), g.freeze(false)
}

// freeze freezes or thaws the cgroup. Signals take effect only after the thaw.
func (g *Group) freeze(frozen bool) error {
	if g.manager.unified != "" {
		value := "0"
		if frozen {
			value = "1"
		}
		err := g.manager.write(filepath.Join(g.UnifiedDir(), "cgroup.freeze"), value)
		if errors.Is(err, fs.ErrNotExist) { // before Linux 5.2
			return nil
		}
		return err
	}
	state := filepath.Join(g.v1Dir("freezer"), "freezer.state")
	if !frozen {
		return g.manager.write(state, "THAWED")
	}
	// Writing again also freezes processes that were forked during the previous write.
	deadline := time.Now().Add(time.Second)
	for time.Now().Before(deadline) {
		if err := g.manager.write(state, "FROZEN"); err != nil {
			return err
		}
		if b, err := os.ReadFile(state); err != nil || strings.TrimSpace(string(b)) == "FROZEN" {
			return err
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}

// ProcsDir returns the directory that tracks the cgroup's processes.
func (g *Group) ProcsDir() string {
	if g.manager.unified == "" {
		return g.v1Dir("freezer")
	}
	return g.UnifiedDir()
}

// Subgroup returns a child cgroup that only tracks processes. Limits and accounting remain with the
// parent.
func (g *Group) Subgroup(name string) *Group {
	part := *g.manager
	part.v1, part.devices = nil, v1Hierarchy{}
	if part.unified == "" {
		part.v1 = slices.DeleteFunc(slices.Clone(g.manager.v1), func(h v1Hierarchy) bool { return !h.hasController("freezer") })
	}
	return &Group{manager: &part, name: filepath.Join(g.name, name)}
}

// HidesLimitsFromSubgroups reports whether a process in a [Group.Subgroup] would find no limit
// files in its own cgroup. In cgroup v2, a cgroup with processes cannot enable controllers for its
// children. If a task has enabled some, as systemd in a container does, no process can join it.
func (g *Group) HidesLimitsFromSubgroups() bool {
	if len(g.manager.enabled) == 0 {
		return false
	}
	delegated, err := os.ReadFile(filepath.Join(g.UnifiedDir(), "cgroup.subtree_control"))
	return err == nil && strings.TrimSpace(string(delegated)) == ""
}

// MoveProcessesTo moves the processes of a [Group.Subgroup] to another cgroup.
func (g *Group) MoveProcessesTo(to *Group) error {
	for range 10 { // a process may fork while it is being moved
		pids, err := g.PIDs()
		if err != nil || len(pids) == 0 {
			return err
		}
		for _, pid := range pids {
			if err := g.manager.write(filepath.Join(to.ProcsDir(), "cgroup.procs"), strconv.Itoa(pid)); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}

// PIDs returns the processes of the cgroup and its descendants. A removed cgroup has none.
func (g *Group) PIDs() ([]int, error) { return appendPIDs(nil, g.ProcsDir()) }

func appendPIDs(pids []int, dir string) ([]int, error) {
	if dir == "" {
		return pids, nil
	}
	text, err := readControlFile(filepath.Join(dir, "cgroup.procs"))
	if err = ignoreGone(err); err != nil {
		return pids, err
	}
	for field := range strings.FieldsSeq(text) {
		if pid, err := strconv.Atoi(field); err == nil {
			pids = append(pids, pid)
		}
	}
	children, err := childDirs(dir)
	for _, child := range children {
		if err == nil {
			pids, err = appendPIDs(pids, child)
		}
	}
	return pids, err
}

func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	return err
}

// Remove removes the cgroup and its descendants from all hierarchies. It retries while exiting
// processes keep it busy, until ctx is done.
func (g *Group) Remove(ctx context.Context) error {
	for _, dir := range g.Dirs() {
		for {
			err := removeDirTree(dir)
			if err == nil {
				break
			}
			if !errors.Is(err, unix.EBUSY) {
				return fmt.Errorf("remove cgroup: %w", err)
			}
			if !timeutil.Sleep(ctx, 5*time.Millisecond) {
				return fmt.Errorf("remove cgroup: %w", err)
			}
		}
	}
	return nil
}

// Dirs returns the cgroup's directories in all hierarchies.
func (g *Group) Dirs() (all []string) {
	if g.manager.unified != "" {
		all = append(all, g.UnifiedDir())
	}
	for _, h := range g.v1Hierarchies() {
		all = append(all, filepath.Join(h.parent, g.name))
	}
	return all
}

// removeDirTree removes a cgroup directory and its subdirectories. The kernel removes the control
// files.
func removeDirTree(dir string) error {
	children, err := childDirs(dir)
	if err != nil {
		return err
	}
	for _, child := range children {
		if err := removeDirTree(child); err != nil {
			return err
		}
	}
	return ignoreGone(unix.Rmdir(dir))
}

// WasUsed reports whether the v2 cgroup has ever had a process, judging by its CPU time. A missing
// cgroup was never created, because a task's exit is journaled before its cgroup is removed.
func (g *Group) WasUsed() bool {
	if _, err := os.Stat(g.UnifiedDir()); os.IsNotExist(err) {
		return false
	}
	pids, err := g.PIDs()
	if err != nil || len(pids) > 0 || ReadTable(g.UnifiedDir(), "cgroup.events")["populated"] != 0 {
		return true
	}
	time, known := ReadTable(g.UnifiedDir(), "cpu.stat")["usage_usec"]
	return !known || time != 0
}
