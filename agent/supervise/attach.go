// This file starts tasks whose standard streams belong to the agent, and keeps an agent crash from
// looking like the end of a process's input.

package supervise

import (
	"context"
	"errors"
	"io"
	"sync"
)

// AttachesStreams reports whether the supervisor supports StartAttached.
func (c *Client) AttachesStreams() bool { return c.hello.Streams }

// AttachedTask holds the standard streams of a task. Until Close, the task is killed if this process
// exits.
type AttachedTask struct{ pipes *execStreams }

// StartAttached is like Start for a new task, but its output does not go to log files.
func (c *Client) StartAttached(ctx context.Context, spec Spec) (*AttachedTask, error) {
	if !c.hello.Streams {
		return nil, &TaskError{"start", spec.ID, errors.New("the supervisor is an older version that cannot attach to tasks: restart it")}
	}
	pipes, err := openExecStreams(Exec{Stdin: io.NopCloser(nil), Stdout: io.Discard, Stderr: io.Discard}, 0)
	if err != nil {
		return nil, &TaskError{"start", spec.ID, err}
	}
	defer pipes.closeChildEnds()
	t := &AttachedTask{pipes: pipes}
	spec.Stdout, spec.Stderr = Output{}, Output{}
	if t.pipes.held, err = c.holdInput(pipes, spec.ID); err == nil {
		// The paths must stay valid until the supervisor has responded.
		_, err = c.start(context.WithoutCancel(ctx), spec, pipes.paths(false))
	}
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Write writes to the task's standard input.
func (t *AttachedTask) Write(p []byte) (int, error) { return t.pipes.parent[0].Write(p) }

// CloseWrite ends the task's input.
func (t *AttachedTask) CloseWrite() error {
	t.pipes.held.end()
	return t.pipes.parent[0].Close()
}

// CopyOutput copies both output streams until they end or fail.
func (t *AttachedTask) CopyOutput(stdout, stderr io.Writer) error {
	var copying sync.WaitGroup
	var errs [2]error
	for i, to := range []io.Writer{stdout, stderr} {
		copying.Go(func() { _, errs[i] = io.Copy(to, t.pipes.parent[i+1]) })
	}
	copying.Wait()
	return errors.Join(errs[:]...)
}

// Close closes the streams.
func (t *AttachedTask) Close() error {
	t.pipes.held.release()
	t.pipes.close()
	return nil
}

// heldInput is an input pipe that the supervisor also keeps open. If this process exits, the
// supervisor kills the reader before it closes the pipe. The zero value holds nothing.
type heldInput struct {
	client *Client
	id     uint64
}

// holdInput has the supervisor hold the input pipe, if there is one and it can. task is the ID of
// the reader, or "" for an exec command.
func (c *Client) holdInput(s *execStreams, task string) (heldInput, error) {
	if !c.hello.Streams || s.child[0] == nil {
		return heldInput{}, nil
	}
	c.mu.Lock()
	c.lastID++
	h := heldInput{c, c.lastID}
	c.mu.Unlock()
	_, err := c.call(context.Background(), request{Verb: verbHoldInput, ExecID: h.id, Task: task, Files: s.paths(false)})
	return h, err
}

// end closes the supervisor's end of the pipe.
func (h heldInput) end() { h.send(verbEndInput) }

// release is like end, and also lets the reader outlive this process.
func (h heldInput) release() { h.send(verbReleaseInput) }

func (h heldInput) send(v verb) {
	if h.client != nil {
		h.client.call(context.Background(), request{Verb: v, ExecID: h.id}) // a supervisor that is gone holds nothing
	}
}
