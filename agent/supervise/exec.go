package supervise

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
)

// Errand is a command that runs in a task, for as long as somebody waits for it.
type Errand struct {
	// Spec says what to run, in the task that has its ID. The limits are the task's, and the output goes nowhere but to the streams.
	Spec Spec
	// Stdin is closed when the command has ended, which must end a Read going on; nil is no input.
	Stdin io.ReadCloser
	// Stdout and Stderr get the output; nil throws it away. Once the context has ended a Write must return.
	Stdout, Stderr io.Writer
	// Terminal gives the command a terminal, of the sizes that come, whose output is Stdout's; nil: it has none.
	Terminal <-chan cluster.TerminalSize
}

// Run runs a command in a running task and returns when nothing is left of what it started and its output is written. It ends with ctx,
// with the task, with this process and with the supervisor. The error is ErrUnknownTask or ErrEnded when the task does not run.
func (c *Client) Run(ctx context.Context, e Errand) (Exit, error) {
	pid := 0
	if e.Terminal != nil {
		pid = c.mainPID(ctx, e.Spec.ID)
	}
	s, err := openExecStreams(e, pid)
	if err != nil {
		return Exit{}, &TaskError{"exec in", e.Spec.ID, err}
	}
	defer s.close()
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
	// Without ctx: whether it has begun must be known, for it to be ended.
	_, err = c.call(context.WithoutCancel(ctx), request{Verb: verbExec, Spec: &e.Spec, ExecID: id, Files: s.paths(e.Terminal != nil), Terminal: e.Terminal != nil})
	s.closeChildEnds()
	if err != nil {
		return Exit{}, err
	}
	defer context.AfterFunc(ctx, s.closeParentEnds)() // somebody else may have been given the command's ends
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
	s.out.Wait()
	if ctx.Err() != nil {
		return Exit{}, &TaskError{"exec in", e.Spec.ID, context.Cause(ctx)}
	}
	return exit, nil
}

// mainPID is a task's main process, or 0: then its terminal is one of the machine's.
func (c *Client) mainPID(ctx context.Context, id string) int {
	all, _ := c.List(ctx) // the command's start says what is wrong
	i := slices.IndexFunc(all, func(s Status) bool { return s.ID == id && s.Exit == nil })
	if i < 0 {
		return 0
	}
	return all[i].PID
}

// execStreams are the pipes between a command and whoever waits for it.
type execStreams struct {
	child, parent [3]*os.File // nil where there is nothing to move
	stdin         io.Closer
	in, out       sync.WaitGroup
}

func openExecStreams(e Errand, pid int) (s *execStreams, err error) {
	s = &execStreams{}
	if e.Terminal != nil {
		if e.Stdin != nil {
			s.stdin = e.Stdin
		}
		if s.parent[0], s.child[0], err = openTerminal(pid); err != nil {
			return nil, err
		}
		select { // the command may ask at once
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

// paths are where the supervisor finds the command's ends.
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

// ctrlD is what somebody types who has nothing more to say.
const ctrlD = 4

// startCopying moves what is read and written until either side has ended.
func (s *execStreams) startCopying(e Errand) {
	if e.Terminal != nil {
		if e.Stdin != nil {
			s.in.Go(func() {
				if _, err := io.Copy(s.parent[0], e.Stdin); err == nil {
					s.parent[0].Write([]byte{ctrlD})
				}
			})
		}
		s.out.Go(func() { io.Copy(cmp.Or(e.Stdout, io.Discard), s.parent[0]) }) // which ends with an error when nobody has the terminal any more
		return
	}
	if e.Stdin != nil {
		s.in.Go(func() {
			io.Copy(s.parent[0], e.Stdin) // whoever stopped reading wants no more
			s.parent[0].Close()
		})
	}
	for i, w := range []io.Writer{e.Stdout, e.Stderr} {
		if w != nil {
			s.out.Go(func() {
				io.Copy(w, s.parent[i+1])
				s.parent[i+1].Close() // the command hears of a write that failed
			})
		}
	}
}

// close ends all that is still moved.
func (s *execStreams) close() {
	s.closeChildEnds()
	if s.stdin != nil {
		s.stdin.Close()
	}
	s.closeParentEnds()
	s.in.Wait()
	s.out.Wait()
}

// forwardResizes gives the terminal the sizes that come.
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
