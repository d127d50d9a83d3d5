package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// processTree is a task's main process and all its descendants.
type processTree struct {
	cgroup *cgroupGroup // nil without cgroups
	id     string
	pid    int    // of the main process; 0 if unknown
	start  uint64 // start time of the main process
	// marker is the "KEY=value" in the environment of all its processes; "" means MarkerEnv with
	// the ID.
	marker string
	// forkMu is held during a fork into the task, when a supervisor thread may be in its cgroups.
	// It is nil if there are no such forks.
	forkMu *sync.Mutex
}

// kill kills all processes and returns when none is left, or when ctx is done.
func (t processTree) kill(ctx context.Context) error {
	pause := time.Millisecond
	for {
		left, err := t.killOnce()
		if err != nil {
			return fmt.Errorf("kill task %q: %w", t.id, err)
		}
		if left == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("kill task %q: %d of its processes are still running: %w", t.id, left, context.Cause(ctx))
		case <-time.After(pause):
			pause = min(pause*2, 50*time.Millisecond)
		}
	}
}

// killOnce kills the current processes and returns how many it found.
func (t processTree) killOnce() (int, error) {
	if t.forkMu != nil {
		t.forkMu.Lock()
		defer t.forkMu.Unlock()
	}
	if t.cgroup != nil {
		return t.cgroup.kill()
	}
	found, err := t.scanProcesses()
	for _, s := range found {
		unix.Kill(s.pid, unix.SIGSTOP) // so that it cannot fork while the others are killed
	}
	for _, s := range found {
		unix.Kill(s.pid, unix.SIGKILL)
	}
	return len(found), err
}

// freezeTimeout is how long a task's processes may take to stop. One in disk I/O stops only after
// that completes.
const freezeTimeout = 10 * time.Second

// setFrozen stops or continues all processes with signals. The cgroup freezer would also stop a
// thread that forks an exec command into the task.
func (t processTree) setFrozen(frozen bool) error {
	signal := unix.SIGCONT
	if frozen {
		signal = unix.SIGSTOP
	}
	for deadline := time.Now().Add(freezeTimeout); ; time.Sleep(time.Millisecond) {
		found, err := t.liveProcesses()
		if err != nil {
			return fmt.Errorf("freeze task %q: %w", t.id, err)
		}
		running := 0
		for _, s := range found {
			if s.state != 'T' {
				running++
			}
			if frozen != (s.state == 'T') {
				unix.Kill(s.pid, signal)
			}
		}
		if running == 0 || !frozen { // stopped processes cannot fork, so none was missed
			return nil
		}
		if time.Now().After(deadline) {
			return errors.Join(fmt.Errorf("freeze task %q: %d of its processes did not stop", t.id, running), t.setFrozen(false))
		}
	}
}

func (t processTree) liveProcesses() ([]procStat, error) {
	if t.cgroup == nil {
		return t.scanProcesses()
	}
	pids, err := t.cgroup.pids()
	var all []procStat
	for _, pid := range pids {
		if s, err := readStat(pid); err == nil && s.isAlive() {
			all = append(all, s)
		}
	}
	return all, err
}

// scanProcesses finds the live processes of a task without a cgroup: its session and process group,
// processes with its marker, and their descendants.
func (t processTree) scanProcesses() ([]procStat, error) {
	all, err := listProcesses()
	if err != nil {
		return nil, err
	}
	mark := cmp.Or(t.marker, MarkerEnv+"="+t.id)
	in := map[int]bool{}
	for _, s := range all {
		same := t.pid > 0 && (s.pid == t.pid && s.start == t.start ||
			s.start >= t.start && (s.session == t.pid || s.pgrp == t.pid))
		if same || s.isAlive() && hasEnv(s.pid, mark) {
			in[s.pid] = true
		}
	}
	for grown := true; grown; {
		grown = false
		for _, s := range all {
			if in[s.ppid] && !in[s.pid] {
				in[s.pid], grown = true, true
			}
		}
	}
	return slices.DeleteFunc(all, func(s procStat) bool { return !in[s.pid] || !s.isAlive() }), nil
}

// kill kills the cgroup's current processes and returns how many it found. It uses cgroup.kill
// (Linux 5.14), or else freezes the cgroup so that nothing can fork in the meantime.
func (g *cgroupGroup) kill() (int, error) {
	pids, err := g.pids()
	if err != nil || len(pids) == 0 {
		// An exiting process is no longer listed, but may still hold files and ports. The cgroup
		// stays populated until it has released them.
		return int(readTable(g.unifiedDir(), "cgroup.events")["populated"]), err
	}
	if g.manager.unified != "" {
		kill := filepath.Join(g.unifiedDir(), "cgroup.kill")
		if _, err := os.Stat(kill); err == nil {
			return len(pids), g.manager.write(kill, "1")
		}
	}
	if err := g.freeze(true); err == nil {
		if frozen, err := g.pids(); err == nil {
			pids = frozen
		}
	}
	for _, pid := range pids {
		unix.Kill(pid, unix.SIGKILL)
	}
	return len(pids), g.freeze(false)
}

// freeze freezes or thaws the cgroup. Signals take effect only after the thaw.
func (g *cgroupGroup) freeze(frozen bool) error {
	if g.manager.unified != "" {
		value := "0"
		if frozen {
			value = "1"
		}
		err := g.manager.write(filepath.Join(g.unifiedDir(), "cgroup.freeze"), value)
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

// procsDir returns the directory that tracks the cgroup's processes.
func (g *cgroupGroup) procsDir() string {
	if g.manager.unified == "" {
		return g.v1Dir("freezer")
	}
	return g.unifiedDir()
}

// subgroup returns a child cgroup that only tracks processes. Limits and accounting remain with the
// parent.
func (g *cgroupGroup) subgroup(name string) *cgroupGroup {
	part := *g.manager
	part.v1 = nil
	if part.unified == "" {
		part.v1 = slices.DeleteFunc(slices.Clone(g.manager.v1), func(h v1Hierarchy) bool { return !h.hasController("freezer") })
	}
	return &cgroupGroup{manager: &part, name: filepath.Join(g.name, name)}
}

// pids returns the processes of the cgroup and its descendants. A removed cgroup has none.
func (g *cgroupGroup) pids() ([]int, error) {
	var all []int
	err := filepath.WalkDir(g.procsDir(), func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return ignoreGone(err)
		}
		if d.Name() != "cgroup.procs" {
			return nil
		}
		b, err := os.ReadFile(path)
		for _, f := range strings.Fields(string(b)) {
			if pid, err := strconv.Atoi(f); err == nil {
				all = append(all, pid)
			}
		}
		return ignoreGone(err)
	})
	return all, err
}

func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	return err
}

// remove removes the cgroup and its descendants from all hierarchies. It retries while exiting
// processes keep it busy, until ctx is done.
func (g *cgroupGroup) remove(ctx context.Context) error {
	for _, dir := range g.dirs() {
		for {
			err := removeDirTree(dir)
			if err == nil {
				break
			}
			if !errors.Is(err, unix.EBUSY) {
				return fmt.Errorf("remove cgroup: %w", err)
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("remove cgroup: %w", err)
			case <-time.After(5 * time.Millisecond):
			}
		}
	}
	return nil
}

// dirs returns the cgroup's directories in all hierarchies.
func (g *cgroupGroup) dirs() (all []string) {
	if g.manager.unified != "" {
		all = append(all, g.unifiedDir())
	}
	for _, h := range g.manager.v1 {
		all = append(all, filepath.Join(h.parent, g.name))
	}
	return all
}

// removeDirTree removes a cgroup directory and its subdirectories. The kernel removes the control
// files.
func removeDirTree(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return ignoreGone(err)
	}
	for _, e := range entries {
		if e.IsDir() {
			if err := removeDirTree(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	err = unix.Rmdir(dir)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}
