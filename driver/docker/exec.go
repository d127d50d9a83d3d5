// This file implements exec in running containers.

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
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
)

// execMarkerEnv marks the environment of an exec command and its descendants, so that they can be
// killed. The engine has no API for that.
const execMarkerEnv = "CLUSTER_ERRAND"

// ctrlD signals end of input on a TTY.
const ctrlD = 4

// execFailedPrefix starts the message that the engine writes to the output of a command that it
// could not start.
const execFailedPrefix = "OCI runtime exec failed: "

// Exec implements driver.Executor. Killing a canceled command, or the processes that a command
// leaves behind, requires that the agent runs as root on the engine's host. Otherwise only the
// command's streams are closed.
func (d *Driver) Exec(ctx context.Context, t driver.Task, e driver.ExecRequest) (driver.Exit, error) {
	return d.ExecAs(ctx, t, "", e)
}

// ExecAs implements containerops.Driver.
func (d *Driver) ExecAs(ctx context.Context, t driver.Task, user string, e driver.ExecRequest) (driver.Exit, error) {
	id, err := d.runningContainer(ctx, t)
	if err == nil && len(e.Command) == 0 {
		err = driver.Invalidf("no command given")
	}
	if err != nil {
		return driver.Exit{}, wrap(err, "exec in task %q", t.Name)
	}
	mark := execMarkerEnv + "=" + rand.Text()
	var size cluster.TerminalSize
	select { // the command may query the size immediately
	case size = <-e.Terminal:
	default:
	}
	var created client.ExecCreateResult
	var attached client.ExecAttachResult
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		created, err = d.engine.api().ExecCreate(ctx, id, client.ExecCreateOptions{
			AttachStdin: e.Stdin != nil, AttachStdout: true, AttachStderr: true, Env: append(lists.KeyValues(e.Env), mark), Cmd: e.Command,
			TTY: e.Terminal != nil, User: user, WorkingDir: e.WorkDir,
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
	output := newOutputDrain(attached.Reader, func(ctx context.Context) bool {
		now, err := d.engine.api().ExecInspect(ctx, created.ID, client.ExecInspectOptions{})
		return err == nil && now.Running
	}, nil)
	streamErr := copyStreams(ctx, attached, output, e, filter, mark)
	output.stop(attached.Conn)
	close(stop)
	sizes.Wait()
	exit, started, err := d.waitExec(ctx, created.ID, mark, e.KeepBackground)
	if output := filter.pending(); !started && output != "" {
		return exit, driver.Invalidf("exec %q in task %q: %s", e.Command[0], t.Name, strings.TrimPrefix(output, execFailedPrefix))
	}
	if err == nil {
		err = errors.Join(streamErr, filter.flush())
	}
	return exit, wrap(err, "exec in task %q", t.Name)
}

// copyStreams copies the command's input and output until the output ends or ctx is canceled.
// A canceled command is killed before its input is closed, which would look like the input's end.
func copyStreams(ctx context.Context, attached client.ExecAttachResult, output io.Reader, e driver.ExecRequest, stdout io.Writer, mark string) error {
	disconnect := sync.OnceFunc(func() {
		if ctx.Err() != nil {
			killMarked(mark)
		}
		attached.Close()
	})
	defer context.AfterFunc(ctx, disconnect)()
	var input sync.WaitGroup
	if e.Stdin != nil {
		input.Go(func() {
			io.Copy(attached.Conn, e.Stdin) // an error only means that the command stopped reading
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
		_, err = io.Copy(stdout, output)
	} else {
		_, err = stdcopy.StdCopy(stdout, stderr, output)
	}
	disconnect()
	if e.Stdin != nil {
		e.Stdin.Close()
	}
	input.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// resizeTTY applies the initial TTY size and later changes. It retries, because older engines
// accept no size with the command, and the first resize may come too early.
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

// waitExec waits for a command whose streams have closed, kills its remaining processes unless
// keepBackground is set, and returns its exit. started is false if it never ran. If ctx is canceled,
// the command is killed.
func (d *Driver) waitExec(ctx context.Context, id, mark string, keepBackground bool) (exit driver.Exit, started bool, err error) {
	backoff := timeutil.Backoff{Min: time.Millisecond, Max: 100 * time.Millisecond}
	for delay := backoff.Min; ; delay = backoff.Next(delay) {
		var now client.ExecInspectResult
		if ctx.Err() == nil {
			err = d.engine.call(ctx, func(ctx context.Context) (err error) {
				now, err = d.engine.api().ExecInspect(ctx, id, client.ExecInspectOptions{})
				return err
			})
		}
		switch {
		case ctx.Err() != nil || err != nil && !isNotFound(err):
			killMarked(mark)
			return driver.Exit{}, true, errors.Join(err, context.Cause(ctx))
		case err != nil: // the container is gone, with all its processes
			return driver.Exit{}, true, driver.ErrUnknown
		case !now.Running:
			if !keepBackground {
				killMarked(mark)
			}
			return driver.Exit{Code: now.ExitCode, At: time.Now()}, now.PID != 0, nil
		}
		sleepJitter(ctx, delay)
	}
}

// killMarked kills all processes that started with variable in their environment, and returns how
// many it found. It waits up to 10 s for them to exit.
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
			if err != nil || !hasEnv(pid, variable) { // check again: the PID may have been reused
				continue
			}
			if process.Kill() == nil {
				signaled = append(signaled, pid)
			}
			process.Release()
		}
		killed += len(signaled)
		for _, pid := range signaled { // a dying process loses its environment before it closes its files
			for !isDead(pid) && time.Now().Before(until) {
				time.Sleep(time.Millisecond)
			}
		}
		if len(signaled) == 0 || !time.Now().Before(until) {
			return killed
		}
	}
}

// isDead reports whether all threads of a process have exited, even if it has not been reaped.
func isDead(pid int) bool {
	info, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, state, _ := strings.Cut(string(info), ") ")
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	return err != nil || len(threads) <= 1 && (strings.HasPrefix(state, "Z") || strings.HasPrefix(state, "X"))
}

// hasEnv reports whether a process started with variable in its environment. It returns false if
// the process has exited or is inaccessible.
func hasEnv(pid int, variable string) bool {
	env, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ")
	return err == nil && slices.Contains(strings.Split(string(env), "\x00"), variable)
}

// execErrorFilter forwards a command's output, but holds back a start that looks like the engine's
// error for a command that did not run.
type execErrorFilter struct {
	to          io.Writer // nil discards the output
	buffered    bytes.Buffer
	passthrough bool // the output did not start with the engine's error
}

func (f *execErrorFilter) Write(p []byte) (int, error) {
	if !f.passthrough && f.buffered.Len() < 4096 && strings.HasPrefix(f.buffered.String()+string(p[:min(len(p), len(execFailedPrefix))]), execFailedPrefix) {
		return f.buffered.Write(p)
	}
	if err := f.flush(); err != nil {
		return 0, err
	}
	if f.to == nil {
		return len(p), nil
	}
	return f.to.Write(p)
}

// pending returns the output that was held back.
func (f *execErrorFilter) pending() string { return strings.TrimSpace(f.buffered.String()) }

// flush forwards the output that was held back.
func (f *execErrorFilter) flush() error {
	f.passthrough = true
	if f.to == nil || f.buffered.Len() == 0 {
		return nil
	}
	_, err := f.buffered.WriteTo(f.to)
	return err
}
