package docker

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// execMarkerEnv is in the environment of a command that runs in a task for somebody, and so of all that it starts. Engines have no way to end
// such a command.
const execMarkerEnv = "CLUSTER_ERRAND"

// ctrlD is what somebody types at a terminal who has nothing more to say.
const ctrlD = 4

// execFailedPrefix begins what the engine writes to the output of a command that it could not start.
const execFailedPrefix = "OCI runtime exec failed: "

// Exec implements driver.Executor. A command that is to end with ctx, and what any command leaves behind, can be killed only where the agent
// sees the container's processes and may: on the engine's own machine, as root. Elsewhere only its streams are closed.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.Errand) (driver.Exit, error) {
	found, err := d.findContainer(ctx, t.ID)
	if err == nil && found.State != container.StateRunning {
		err = fmt.Errorf("it is not running: %w", driver.ErrUnknown)
	}
	if err == nil && len(e.Command) == 0 {
		err = driver.Invalidf("no command given")
	}
	if err != nil {
		return driver.Exit{}, wrap(err, "exec in task %q", t.Name)
	}
	mark := execMarkerEnv + "=" + rand.Text()
	var size cluster.TerminalSize
	select { // the command may ask at once
	case size = <-e.Terminal:
	default:
	}
	var created client.ExecCreateResult
	var attached client.ExecAttachResult
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		created, err = d.engine.api().ExecCreate(ctx, found.ID, client.ExecCreateOptions{
			AttachStdin: e.Stdin != nil, AttachStdout: true, AttachStderr: true, Env: []string{mark}, Cmd: e.Command,
			TTY: e.Terminal != nil,
		})
		if err == nil {
			attached, err = d.engine.api().ExecAttach(ctx, created.ID, client.ExecAttachOptions{TTY: e.Terminal != nil})
		}
		return err
	})
	if err != nil && (isConflict(err) || isNotFound(err)) {
		err = fmt.Errorf("%w: %w", driver.ErrUnknown, err)
	}
	if err != nil {
		return driver.Exit{}, wrap(err, "exec in task %q", t.Name)
	}
	filter := &execErrorFilter{to: e.Stdout}
	stop := make(chan struct{})
	var sizes sync.WaitGroup
	if e.Terminal != nil {
		sizes.Go(func() { d.resizeTTY(ctx, created.ID, size, e.Terminal, stop) })
	}
	streamErr := copyStreams(ctx, attached, e, filter)
	close(stop)
	sizes.Wait()
	exit, started, err := d.waitExec(ctx, created.ID, mark)
	if output := filter.pending(); !started && output != "" {
		return exit, driver.Invalidf("exec %q in task %q: %s", e.Command[0], t.Name, strings.TrimPrefix(output, execFailedPrefix))
	}
	if err == nil {
		err = errors.Join(streamErr, filter.flush())
	}
	return exit, wrap(err, "exec in task %q", t.Name)
}

// copyStreams moves what the command reads and writes, until its output ends or ctx does.
func copyStreams(ctx context.Context, attached client.ExecAttachResult, e driver.Errand, stdout io.Writer) error {
	defer attached.Close()
	defer context.AfterFunc(ctx, attached.Close)()
	var input sync.WaitGroup
	if e.Stdin != nil {
		input.Go(func() {
			io.Copy(attached.Conn, e.Stdin) // whoever stopped reading wants no more
			if e.Terminal != nil {
				attached.Conn.Write([]byte{ctrlD})
				return
			}
			attached.CloseWrite()
		})
	}
	stderr := e.Stderr
	if stderr == nil {
		stderr = io.Discard
	}
	var err error
	if e.Terminal != nil {
		_, err = io.Copy(stdout, attached.Reader)
	} else {
		_, err = stdcopy.StdCopy(stdout, stderr, attached.Reader)
	}
	attached.Close()
	if e.Stdin != nil {
		e.Stdin.Close()
	}
	input.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// resizeTTY gives a command's terminal its first size, and those that come. The first may be too early: older engines take none with the command.
func (d *Driver) resizeTTY(ctx context.Context, id string, size cluster.TerminalSize, sizes <-chan cluster.TerminalSize, stop <-chan struct{}) {
	const attempts, rest = 20, 25 * time.Millisecond
	for left := attempts; ; {
		var again <-chan time.Time
		if left > 0 && size != (cluster.TerminalSize{}) {
			err := d.engine.call(ctx, func(ctx context.Context) error {
				_, err := d.engine.api().ExecResize(ctx, id, client.ExecResizeOptions{Height: uint(max(size.Height, 0)), Width: uint(max(size.Width, 0))})
				return err
			})
			if left--; err == nil {
				left = 0
			} else {
				again = time.After(rest)
			}
		}
		select {
		case now, more := <-sizes:
			if !more {
				sizes = nil
				continue
			}
			size, left = now, attempts
		case <-again:
		case <-stop:
			return
		}
	}
}

// waitExec waits for the end of a command whose streams have ended, kills what is left of it, and returns how it ended; not begun if it
// never did. With ctx it is killed itself.
func (d *Driver) waitExec(ctx context.Context, id, mark string) (exit driver.Exit, started bool, err error) {
	for delay := time.Millisecond; ; delay = min(2*delay, 100*time.Millisecond) {
		var now client.ExecInspectResult
		if ctx.Err() == nil {
			err = d.engine.call(ctx, func(ctx context.Context) (err error) {
				now, err = d.engine.api().ExecInspect(ctx, id, client.ExecInspectOptions{})
				return err
			})
		}
		switch {
		case ctx.Err() != nil || err != nil && !isNotFound(err):
			if killed := killMarked(mark); killed == 0 {
				d.log.Debug("cannot find the process of an exec command to stop it", "container", id)
			}
			return driver.Exit{}, true, errors.Join(err, context.Cause(ctx))
		case err != nil: // the container is gone, and all that was in it
			return driver.Exit{}, true, driver.ErrUnknown
		case !now.Running:
			killMarked(mark)
			return driver.Exit{Code: now.ExitCode, At: time.Now()}, now.PID != 0, nil
		}
		sleepJitter(ctx, delay)
	}
}

// killMarked kills all processes that began with the variable in their environment, and returns when there are none, or after 10 s. It says
// how many it found.
func killMarked(variable string) (killed int) {
	for until := time.Now().Add(10 * time.Second); ; {
		var signaled []int
		entries, _ := os.ReadDir("/proc")
		for _, entry := range entries {
			pid, err := strconv.Atoi(entry.Name())
			if err != nil || !hasEnv(pid, variable) {
				continue
			}
			process, err := os.FindProcess(pid)
			if err != nil || !hasEnv(pid, variable) { // the number may have become another's
				continue
			}
			if process.Kill() == nil {
				signaled = append(signaled, pid)
			}
			process.Release()
		}
		killed += len(signaled)
		for _, pid := range signaled { // a process loses its environment before its files
			for !isDead(pid) && time.Now().Before(until) {
				time.Sleep(time.Millisecond)
			}
		}
		if len(signaled) == 0 || !time.Now().Before(until) {
			return killed
		}
	}
}

// isDead reports whether nothing of a process runs any more, whoever is still to hear of its end.
func isDead(pid int) bool {
	info, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, state, _ := strings.Cut(string(info), ") ")
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	return err != nil || len(threads) <= 1 && (strings.HasPrefix(state, "Z") || strings.HasPrefix(state, "X"))
}

// hasEnv reports whether a process began with the variable. Those that have ended, and those that may not be looked into, did not.
func hasEnv(pid int, variable string) bool {
	env, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ")
	return err == nil && slices.Contains(strings.Split(string(env), "\x00"), variable)
}

// execErrorFilter passes on what is written, but holds back what may be the engine's own words, in place of a command's that never began.
type execErrorFilter struct {
	to          io.Writer // nil throws it away
	buffered    bytes.Buffer
	passthrough bool // the first were not the engine's
}

func (w *execErrorFilter) Write(p []byte) (int, error) {
	if !w.passthrough && w.buffered.Len() < 4096 && strings.HasPrefix(w.buffered.String()+string(p[:min(len(p), len(execFailedPrefix))]), execFailedPrefix) {
		return w.buffered.Write(p)
	}
	if err := w.flush(); err != nil {
		return 0, err
	}
	if w.to == nil {
		return len(p), nil
	}
	return w.to.Write(p)
}

// pending is what was not passed on.
func (w *execErrorFilter) pending() string { return strings.TrimSpace(w.buffered.String()) }

// flush passes it on.
func (w *execErrorFilter) flush() error {
	w.passthrough = true
	if w.to == nil || w.buffered.Len() == 0 {
		return nil
	}
	_, err := w.buffered.WriteTo(w.to)
	return err
}
