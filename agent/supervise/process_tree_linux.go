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

// processTree is a task's main process and everything it started.
type processTree struct {
	cgroup *cgroupGroup // nil: no cgroups
	id     string
	pid    int    // of the main process, 0 if it is not known
	start  uint64 // of the main process
	// marker is the variable that all of it has in its environment; "" is MarkerEnv with the ID.
	marker string
	// forkMu is held while something is forked into the task, whose groups may have our own thread then; nil: nothing is.
	forkMu *sync.Mutex
}

// kill ends all of it and returns when nothing is left. The bound on its time is ctx.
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

// killOnce kills what is there now, and reports how many it found.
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
		unix.Kill(s.pid, unix.SIGSTOP) // it must not fork while we look for the others
	}
	for _, s := range found {
		unix.Kill(s.pid, unix.SIGKILL)
	}
	return len(found), err
}

// freezeTimeout is how long all of a task may take to stop: a process that waits for a disk does so when it has waited.
const freezeTimeout = 10 * time.Second

// setFrozen stops all of it, or lets it go on, by signals: a group that is frozen would stop whoever forks a command into it, too.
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
		if running == 0 || !frozen { // who was stopped forks nothing, so none is missing
			return nil
		}
		if time.Now().After(deadline) {
			return errors.Join(fmt.Errorf("freeze task %q: %d of its processes did not stop", t.id, running), t.setFrozen(false))
		}
	}
}

// liveProcesses are the processes that have not ended.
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

// scanProcesses finds the living processes of a task without a cgroup: its session and process group,
// what carries its marker, and descendants of these.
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

// kill kills what is in the group now, all at once where the kernel can (cgroup.kill, Linux 5.14),
// else frozen, so that nothing is born meanwhile. It reports how many processes it found.
func (g *cgroupGroup) kill() (int, error) {
	pids, err := g.pids()
	if err != nil || len(pids) == 0 {
		// A process that is just ending is not listed any more, but may still have its files and
		// ports; the group stays populated until it has let go of them.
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

// freeze stops all processes of the group, or lets them go on: only then does a signal end them.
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
	// Writing again takes in what was forked while the first freezing ran.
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

// procsDir is the directory that tells what is in the group.
func (g *cgroupGroup) procsDir() string {
	if g.manager.unified == "" {
		return g.v1Dir("freezer")
	}
	return g.unifiedDir()
}

// subgroup is a place within the group for a part of what is in it. It only tells what that is: all else counts for the whole.
func (g *cgroupGroup) subgroup(name string) *cgroupGroup {
	part := *g.manager
	part.v1 = nil
	if part.unified == "" {
		part.v1 = slices.DeleteFunc(slices.Clone(g.manager.v1), func(h v1Hierarchy) bool { return !h.hasController("freezer") })
	}
	return &cgroupGroup{manager: &part, name: filepath.Join(g.name, name)}
}

// pids returns the processes of the group and of groups made below it. A group that is gone has
// none.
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

// remove drops the group, and groups made below it, from all hierarchies. Processes that are just
// vanishing keep it busy for a moment.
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

// dirs are where the group is in all hierarchies.
func (g *cgroupGroup) dirs() (all []string) {
	if g.manager.unified != "" {
		all = append(all, g.unifiedDir())
	}
	for _, h := range g.manager.v1 {
		all = append(all, filepath.Join(h.parent, g.name))
	}
	return all
}

// removeDirTree removes a directory and those in it; the kernel's files in them vanish with them.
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
