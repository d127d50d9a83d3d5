package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/internal/timeutil"
)

// processTree is a task's main process and all its descendants.
type processTree struct {
	cgroup *cgroup.Group // nil without cgroups
	id     string
	pid    int    // of the main process; 0 if unknown
	start  uint64 // start time of the main process
	// marker is the "KEY=value" in the environment of all its processes; "" means MarkerEnv with
	// the ID.
	marker string
	// within, if not nil, is a cgroup that the processes share with others.
	within *cgroup.Group
	// forkMu is held during a fork into the task, when a supervisor thread may be in its cgroups.
	// It is nil if there are no such forks.
	forkMu *sync.Mutex
}

// kill kills all processes and returns when none is left, or when ctx is done.
func (t processTree) kill(ctx context.Context) error {
	backoff := timeutil.Backoff{Min: time.Millisecond, Max: 50 * time.Millisecond}
	pause := backoff.Min
	for {
		left, err := t.killOnce()
		if err != nil {
			return fmt.Errorf("kill task %q: %w", t.id, err)
		}
		if left == 0 {
			return nil
		}
		if !timeutil.Sleep(ctx, pause) {
			return fmt.Errorf("kill task %q: %d of its processes are still running: %w", t.id, left, context.Cause(ctx))
		}
		pause = backoff.Next(pause)
	}
}

// killOnce kills the current processes and returns how many it found.
func (t processTree) killOnce() (int, error) {
	if t.forkMu != nil {
		t.forkMu.Lock()
		defer t.forkMu.Unlock()
	}
	if t.cgroup != nil {
		return t.cgroup.Kill()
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
	for deadline := time.Now().Add(freezeTimeout); ; time.Sleep(time.Millisecond) {
		found, err := t.liveProcesses()
		if err != nil {
			return fmt.Errorf("freeze task %q: %w", t.id, err)
		}
		// After vfork, a parent cannot stop until its child has called exec, so that child must run.
		uninterruptible := map[int]bool{}
		for _, s := range found {
			uninterruptible[s.pid] = s.state == 'D'
		}
		running := 0
		for _, s := range found {
			if s.state != 'T' {
				running++
			}
			switch stop := frozen && !uninterruptible[s.ppid]; {
			case stop && s.state != 'T':
				unix.Kill(s.pid, unix.SIGSTOP)
			case !stop && (s.state == 'T' || s.state == 'D'): // the latter can have a pending SIGSTOP
				unix.Kill(s.pid, unix.SIGCONT)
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
	return cgroupProcesses(t.cgroup)
}

func cgroupProcesses(g *cgroup.Group) ([]procStat, error) {
	pids, err := g.PIDs()
	var all []procStat
	for _, pid := range pids {
		if s, err := readStat(pid); err == nil && s.isAlive() {
			all = append(all, s)
		}
	}
	return all, err
}

// candidates returns the processes that scanProcesses examines.
func (t processTree) candidates() ([]procStat, error) {
	if t.within != nil {
		return cgroupProcesses(t.within)
	}
	return listProcesses()
}

// scanProcesses finds the live processes of a task without a cgroup: its session and process group,
// processes with its marker, and their descendants.
func (t processTree) scanProcesses() ([]procStat, error) {
	all, err := t.candidates()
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
