// This file implements exec: running a command inside a task.

package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Exec is a command to execute inside a running task. It runs only as long as its caller waits
// for it.
type Exec struct {
	// Spec describes the command; its ID names the task. The task's limits apply, and output goes
	// only to the streams below.
	Spec Spec
	// Stdin is closed when the command exits, which must interrupt a pending Read. Nil means no
	// input.
	Stdin io.ReadCloser
	// Stdout and Stderr receive the output; nil discards it. Write must return once the context is
	// done.
	Stdout, Stderr io.Writer
	// Terminal, if not nil, gives the command a terminal and delivers its sizes. All output then
	// goes to Stdout.
	Terminal <-chan cluster.TerminalSize
	// KeepBackground lets the processes that the command leaves behind run until the task exits.
	// Their later output is not read.
	KeepBackground bool
}

// Exec executes a command in a running task, and returns when it and, without KeepBackground, its
// descendants have exited and its output is written. The command is killed when ctx is done, or when
// the task, this process or the supervisor exits. The error is ErrUnknownTask or [ErrExited] if the
// task is not running.
func (c *Client) Exec(ctx context.Context, e Exec) (Exit, error) {
	pid := 0
	if e.Terminal != nil {
		pid = c.mainPID(ctx, e.Spec.ID)
	}
	s, err := openExecStreams(e, pid)
	if err != nil {
		return Exit{}, &TaskError{"exec in", e.Spec.ID, err}
	}
	defer s.close()
	if e.Terminal == nil {
		if s.held, err = c.holdInput(s, ""); err != nil {
			return Exit{}, &TaskError{"exec in", e.Spec.ID, err}
		}
		defer s.held.release()
	}
	done := make(chan Exit, 1)
	c.mu.Lock()
	c.lastID++
	id := c.lastID
	c.execs[id] = done
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.execs, id)
		c.mu.Unlock()
	}()
	// Ignore cancellation here: the command can be killed only once it is known to have started.
	_, err = c.call(context.WithoutCancel(ctx), request{Verb: verbExec, Spec: &e.Spec, ExecID: id, Files: s.paths(e.Terminal != nil), Terminal: e.Terminal != nil,
		KeepBackground: e.KeepBackground})
	s.closeChildEnds()
	if err != nil {
		return Exit{}, err
	}
	s.startCopying(e)
	if e.Terminal != nil {
		stop := make(chan struct{})
		s.in.Go(func() { s.forwardResizes(e.Terminal, stop) })
		defer close(stop)
	}
	var exit Exit
	select {
	case exit = <-done:
	case <-ctx.Done():
		if _, err = c.call(context.WithoutCancel(ctx), request{Verb: verbCancelExec, ExecID: id}); err == nil {
			select {
			case <-done:
			case <-c.done:
			}
		}
		return Exit{}, &TaskError{"exec in", e.Spec.ID, context.Cause(ctx)}
	case <-c.done:
		return Exit{}, &TaskError{"exec in", e.Spec.ID, ErrGone}
	}
	// The command may have passed its descriptors to another process. Closing them any earlier
	// would look like the end of its input.
	defer context.AfterFunc(ctx, s.closeParentEnds)()
	if e.KeepBackground {
		s.stopOutput()
	}
	s.out.Wait()
	if ctx.Err() != nil {
		return Exit{}, &TaskError{"exec in", e.Spec.ID, context.Cause(ctx)}
	}
	return exit, nil
}

// mainPID returns the PID of a task's main process, or 0, in which case a host terminal is used.
func (c *Client) mainPID(ctx context.Context, id string) int {
	all, _ := c.List(ctx) // the exec request reports any error
	i := slices.IndexFunc(all, func(s Status) bool { return s.ID == id && s.Exit == nil })
	if i < 0 {
		return 0
	}
	return all[i].PID
}

// execStreams holds the pipes or the terminal between a command and its caller.
type execStreams struct {
	child, parent [3]*os.File // nil for unused streams
	stdin         io.Closer
	held          heldInput
	in, out       sync.WaitGroup
}

func openExecStreams(e Exec, pid int) (s *execStreams, err error) {
	s = &execStreams{}
	if e.Terminal != nil {
		if e.Stdin != nil {
			s.stdin = e.Stdin
		}
		if s.parent[0], s.child[0], err = openTerminal(pid); err != nil {
			return nil, err
		}
		select { // the command may query the size immediately
		case size := <-e.Terminal:
			resizeTerminal(s.parent[0], size)
		default:
		}
		return s, nil
	}
	if e.Stdin != nil {
		s.stdin = e.Stdin
		s.child[0], s.parent[0], err = os.Pipe()
	}
	for i, w := range []io.Writer{e.Stdout, e.Stderr} {
		if w != nil && err == nil {
			s.parent[i+1], s.child[i+1], err = os.Pipe()
		}
	}
	if err != nil {
		s.close()
		return nil, fmt.Errorf("create pipes: %w", err)
	}
	return s, nil
}

// paths returns the paths at which the supervisor can open the child's ends.
func (s *execStreams) paths(terminal bool) (all [3]string) {
	for i, f := range s.child {
		all[i] = os.DevNull
		if terminal && i > 0 {
			f = s.child[0]
		}
		if f != nil {
			all[i] = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd())
		}
	}
	return all
}

func (s *execStreams) closeChildEnds() {
	for _, f := range s.child {
		if f != nil {
			f.Close()
		}
	}
}

// ctrlD signals the end of input on a terminal.
const ctrlD = 4

// startCopying copies each stream in the background until either side closes it.
func (s *execStreams) startCopying(e Exec) {
	if e.Terminal != nil {
		if e.Stdin != nil {
			s.in.Go(func() {
				if _, err := io.Copy(s.parent[0], e.Stdin); err == nil {
					s.parent[0].Write([]byte{ctrlD})
				}
			})
		}
		s.out.Go(func() { copyOutput(cmp.Or(e.Stdout, io.Discard), s.parent[0], outputGrace) }) // fails once the terminal's other side is closed
		return
	}
	if e.Stdin != nil {
		s.in.Go(func() {
			io.Copy(s.parent[0], e.Stdin) // an error means that the command stopped reading
			s.parent[0].Close()
			s.held.end()
		})
	}
	for i, w := range []io.Writer{e.Stdout, e.Stderr} {
		if w != nil {
			s.out.Go(func() {
				copyOutput(w, s.parent[i+1], outputGrace)
				s.parent[i+1].Close() // passes a write error on to the command
			})
		}
	}
}

// stopOutput makes copyOutput return soon, even if a background process keeps a stream open.
func (s *execStreams) stopOutput() {
	for _, f := range s.parent {
		if f != nil {
			f.SetReadDeadline(time.Now()) // fails harmlessly if it is closed
		}
	}
}

// outputGrace is how long background processes may be silent before their output is cut off.
const outputGrace = 250 * time.Millisecond

// copyOutput copies a stream until it ends, or until stopOutput is called and the stream is silent
// for grace. What the command wrote before that is still copied, however slow the writer is.
func copyOutput(to io.Writer, from *os.File, grace time.Duration) {
	if _, err := io.Copy(to, from); !errors.Is(err, os.ErrDeadlineExceeded) {
		return
	}
	// A pipe returns its whole buffer at once, and a terminal 4 KiB of at most 68.
	const maxReads = 32
	buffer := make([]byte, 64<<10)
	for range maxReads {
		from.SetReadDeadline(time.Now().Add(grace))
		n, err := from.Read(buffer)
		if errors.Is(err, os.ErrDeadlineExceeded) { // it may have passed before Read was called
			n, err = readBuffered(from, buffer)
		}
		if err != nil || n == 0 {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// close stops all copying and waits for it.
func (s *execStreams) close() {
	s.closeChildEnds()
	if s.stdin != nil {
		s.stdin.Close()
	}
	s.closeParentEnds()
	s.in.Wait()
	s.out.Wait()
}

// forwardResizes applies terminal size changes until stop is closed.
func (s *execStreams) forwardResizes(sizes <-chan cluster.TerminalSize, stop <-chan struct{}) {
	for {
		select {
		case size, more := <-sizes:
			if !more {
				return
			}
			resizeTerminal(s.parent[0], size)
		case <-stop:
			return
		}
	}
}

func (s *execStreams) closeParentEnds() {
	for _, f := range s.parent {
		if f != nil {
			f.Close()
		}
	}
}
