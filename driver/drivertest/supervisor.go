//go:build unix

// This file implements a fake supervisor for drivers based on package rawexec.

package drivertest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/rawexec"
)

// fakeSupervisor implements rawexec.Processes with real child processes. It finds their descendants
// by an environment variable.
type fakeSupervisor struct {
	t testing.TB

	mu      sync.Mutex
	drivers []*rawexec.Driver
	tasks   map[string]*process
}

type process struct {
	spec rawexec.Process
	cmd  *exec.Cmd
	exit *driver.Exit
	done chan struct{} // closed when the exit is known
}

// Processes simulates a node that runs real processes until the test ends. The returned function
// creates a rawexec driver, with Config.Processes set. Calling it again simulates an agent restart.
func Processes(t testing.TB) func(rawexec.Config) *rawexec.Driver {
	s := &fakeSupervisor{t: t, tasks: map[string]*process{}}
	t.Cleanup(func() {
		for id, p := range s.tasks {
			s.Kill(context.Background(), id)
			<-p.done
		}
	})
	return s.open
}

// open returns a driver that is notified of process exits. Each call simulates a new agent.
func (s *fakeSupervisor) open(c rawexec.Config) *rawexec.Driver {
	c.Processes = s
	d := rawexec.New(c)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drivers = append(s.drivers, d)
	return d
}

// The environment variables that mark the processes of a task and of an exec command.
const taskMarker, execMarker = "TEST_TASK=", "TEST_ERRAND="

func (s *fakeSupervisor) Start(_ context.Context, p rawexec.Process) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tasks[p.ID] != nil {
		return nil
	}
	cmd := exec.Command(p.Command, p.Args...)
	cmd.Dir, cmd.Env = p.Dir, append(slices.Clone(p.Env), taskMarker+p.ID)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var copying sync.WaitGroup
	var writeEnds []*os.File
	pipe := func(o rawexec.Output) (*os.File, error) {
		r, end, err := os.Pipe()
		if err != nil {
			return nil, err
		}
		l, err := driver.OpenLog(o.Dir, o.Name, cluster.LogConfig{
			MaxFiles: o.MaxFiles, MaxFileSizeMB: int(o.MaxBytes >> 20), Disabled: o.Name == "",
		})
		if err != nil {
			return nil, err
		}
		copying.Go(func() {
			io.Copy(l, r)
			l.Close()
			r.Close()
		})
		writeEnds = append(writeEnds, end)
		return end, nil
	}
	out, err := pipe(p.Stdout)
	if err != nil {
		return err
	}
	errs, err := pipe(p.Stderr)
	if err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr = out, errs
	if err := startInNetwork(p.Network, cmd); err != nil {
		return err
	}
	for _, end := range writeEnds {
		end.Close()
	}
	running := &process{spec: p, cmd: cmd, done: make(chan struct{})}
	s.tasks[p.ID] = running
	go func() {
		cmd.Wait()
		s.killMarked(taskMarker + p.ID)
		copying.Wait()
		s.reportExit(running)
	}()
	return nil
}

// errNoTerminal makes the suite skip the TTY test.
var errNoTerminal = errors.New("terminals are not supported")

// Run implements rawexec.Executor, without terminals.
func (s *fakeSupervisor) Run(ctx context.Context, p rawexec.Process, e driver.ExecRequest) (driver.Exit, error) {
	if e.Terminal != nil {
		return driver.Exit{}, errNoTerminal
	}
	parent, err := s.find(p.ID)
	if err != nil {
		return driver.Exit{}, err
	}
	select {
	case <-parent.done:
		return driver.Exit{}, driver.ErrUnknown
	default:
	}
	id := rand.Text()
	cmd := exec.Command(p.Command, p.Args...)
	cmd.Dir, cmd.Env = p.Dir, append(slices.Clone(p.Env), execMarker+id, taskMarker+p.ID)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Stdout, cmd.Stderr = e.Stdout, e.Stderr
	var typing sync.WaitGroup
	if e.Stdin != nil {
		in, err := cmd.StdinPipe()
		if err != nil {
			return driver.Exit{}, err
		}
		typing.Go(func() {
			io.Copy(in, e.Stdin)
			in.Close()
		})
	}
	if err := startInTask(parent, cmd); err != nil {
		return driver.Exit{}, err
	}
	defer context.AfterFunc(ctx, func() { s.killMarked(execMarker + id) })()
	state, err := cmd.Process.Wait()
	if err != nil {
		return driver.Exit{}, err
	}
	s.killMarked(execMarker + id)
	cmd.Wait() // only waits for the output
	if e.Stdin != nil {
		e.Stdin.Close()
	}
	typing.Wait()
	return exitOf(state), ctx.Err()
}

func (s *fakeSupervisor) reportExit(p *process) {
	exit := exitOf(p.cmd.ProcessState)
	s.mu.Lock()
	defer s.mu.Unlock()
	p.exit = &exit
	close(p.done)
	for _, d := range s.drivers {
		d.Ended(p.spec.ID, exit)
		d.Ended(p.spec.ID, exit)
	}
}

func exitOf(state *os.ProcessState) driver.Exit {
	status := state.Sys().(syscall.WaitStatus)
	exit := driver.Exit{At: time.Now()}
	if status.Signaled() {
		exit.Signal = int(status.Signal())
	} else {
		exit.Code = status.ExitStatus()
	}
	return exit
}

// findMarked returns the PIDs of the processes that have variable in their environment.
func findMarked(variable string) []int {
	paths, _ := filepath.Glob("/proc/[0-9]*/environ")
	var out []int
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err == nil && slices.Contains(strings.Split(string(content), "\x00"), variable) {
			var pid int
			fmt.Sscanf(path, "/proc/%d/", &pid)
			out = append(out, pid)
		}
	}
	return out
}

func (s *fakeSupervisor) killMarked(variable string) {
	for {
		pids := findMarked(variable)
		if len(pids) == 0 {
			return
		}
		for _, pid := range pids {
			syscall.Kill(pid, syscall.SIGKILL)
		}
		for _, pid := range pids { // a dying process loses its environment before it closes its files
			Await(s.t, "the process is dead", func() bool { return isDead(pid) })
		}
	}
}

// isDead reports whether a process has closed all its files. Its main thread can exit before the
// others.
func isDead(pid int) bool {
	content, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, state, _ := strings.Cut(string(content), ") ")
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	return err != nil || len(threads) <= 1 && (strings.HasPrefix(state, "Z") || strings.HasPrefix(state, "X"))
}

func (s *fakeSupervisor) find(id string) (*process, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.tasks[id]; p != nil {
		return p, nil
	}
	return nil, driver.ErrUnknown
}

func (s *fakeSupervisor) Signal(_ context.Context, id string, signal syscall.Signal) error {
	p, err := s.find(id)
	if err != nil {
		return err
	}
	if err := p.cmd.Process.Signal(signal); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

func (s *fakeSupervisor) Kill(_ context.Context, id string) error {
	p, err := s.find(id)
	if err != nil {
		return err
	}
	p.cmd.Process.Kill()
	return nil // the exit is reported later
}

func (s *fakeSupervisor) Forget(_ context.Context, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.tasks[id]; p != nil && p.exit == nil {
		return fmt.Errorf("remove record of task %s: it is still running", id)
	}
	delete(s.tasks, id)
	return nil
}

func (s *fakeSupervisor) List(context.Context) ([]rawexec.Status, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []rawexec.Status
	for id, p := range s.tasks {
		out = append(out, rawexec.Status{ID: id, Exit: p.exit})
	}
	return out, nil
}

func (s *fakeSupervisor) Stats(_ context.Context, id string) (driver.Stats, error) {
	p, err := s.find(id)
	if err != nil {
		return driver.Stats{}, err
	}
	content, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
	if err != nil {
		return driver.Stats{}, driver.ErrUnknown
	}
	fields := strings.Fields(string(content[strings.LastIndexByte(string(content), ')')+1:]))
	var user, system, pages uint64
	fmt.Sscan(fields[11], &user)
	fmt.Sscan(fields[12], &system)
	fmt.Sscan(fields[21], &pages)
	return driver.Stats{
		CPUTime: time.Duration(user+system) * 10 * time.Millisecond, MemoryBytes: pages * 4096, Pids: len(findMarked(taskMarker + id)),
	}, nil
}
