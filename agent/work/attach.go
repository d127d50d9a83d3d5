// This file connects a client to the standard streams of a task's main process.

package work

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/attach"
	"github.com/cluster/cluster/internal/execstream"
)

const (
	// attachTimeout is how long a task waits for a client to attach.
	attachTimeout = 2 * time.Minute
	// attachKillTimeout limits killing a task whose client is lost.
	attachKillTimeout = 10 * time.Second
)

// attachment is the result of starting a task for a client, which then owns the streams.
type attachment struct {
	id      string
	streams attach.Streams // nil if the start failed
}

// attachQueue is where clients wait for a task to start. The start takes one client's channel,
// and always sends it a result.
type attachQueue chan chan<- attachment

// newAttachQueues returns a queue for each task.
func newAttachQueues(tasks int) (all []attachQueue) {
	for range tasks {
		all = append(all, make(attachQueue))
	}
	return all
}

// waitsForClient reports whether the task has attach.Option, and its driver supports that.
func waitsForClient(d driver.Driver, spec *cluster.Task) bool {
	_, supported := d.(attach.Driver)
	return supported && spec.Config[attach.Option] == true
}

// startFunc returns the function that starts the task: the driver's Start, unless it needs a client.
func (q attachQueue) startFunc(d driver.Driver, spec *cluster.Task) func(context.Context, driver.Task, func(string)) error {
	if !waitsForClient(d, spec) {
		return d.Start
	}
	return func(ctx context.Context, t driver.Task, notice func(string)) error {
		select {
		case client := <-q:
			streams, err := d.(attach.Driver).StartAttached(ctx, t, notice)
			client <- attachment{t.ID, streams}
			return err
		case <-time.After(attachTimeout):
			return driver.Invalidf("start task %q: no client attached within %v: option %q is for `cluster compose run`", t.Name, attachTimeout, attach.Option)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// serveAttach carries the streams of a task from its start to its exit. The status that it sends is
// always 0: the allocation has the task's result, including a failure to start.
func (n *Node) serveAttach(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	rec, name := run.record(), r.URL.Query().Get("task")
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == name })
	if i < 0 {
		return cluster.Errorf(cluster.CodeInvalid, "unknown task name %.128q", name)
	}
	d := run.driver(rec.spec(i))
	refusal := cluster.Errorf(cluster.CodeRejected, "attach to task %q: it is not waiting for a client: use `cluster alloc logs` or `cluster alloc exec`", name)
	if !waitsForClient(d, rec.spec(i)) || rec.Tasks[i].Stage == stageRunning {
		return refusal
	}
	return n.serveStreams(w, r, false, func(ctx context.Context, client execstream.Streams) (int, error) {
		result := make(chan attachment, 1)
		select {
		case run.attachQueues[i] <- result:
			if a := <-result; a.streams != nil {
				return 0, a.relay(ctx, d, client)
			}
		case <-run.done:
			if rec := run.record(); !rec.isDone() || rec.Tasks[i].StartedAt != 0 { // another client got the output
				return 0, refusal
			}
		case <-ctx.Done():
		}
		return 0, nil
	})
}

// relay copies the streams until the task has exited and its output is sent. After a failure it
// kills the task before it closes the input, so that incomplete input does not look complete.
func (a attachment) relay(ctx context.Context, d driver.Driver, client execstream.Streams) (err error) {
	var copying sync.WaitGroup
	defer copying.Wait()
	defer client.Stdin.Close()
	defer a.streams.Close()
	copying.Go(func() {
		if _, err := io.Copy(a.streams, client.Stdin); err == nil { // otherwise the task stopped reading
			a.streams.CloseWrite()
		}
	})
	copied := make(chan error, 1)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stdout, stderr := drainingWriter{client.Stdout, fail}, drainingWriter{client.Stderr, fail}
	copying.Go(func() { copied <- a.streams.CopyOutput(stdout, stderr) })
	select {
	case err = <-copied:
	case <-ctx.Done():
	}
	if err = cmp.Or(err, context.Cause(ctx)); err == nil { // a process can close its output and keep reading
		if _, err = d.Wait(ctx, a.id); err == nil || errors.Is(err, driver.ErrUnknown) {
			return nil
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), attachKillTimeout)
	defer cancel()
	if d.Signal(ctx, a.id, "SIGKILL") == nil {
		d.Wait(ctx, a.id) // the allocation records the exit
	}
	return err
}

// drainingWriter passes errors to fail instead of returning them, so that the output is still read.
// Docker Engine does not report a container's exit while its output is blocked.
type drainingWriter struct {
	to   io.Writer
	fail func(error)
}

func (w drainingWriter) Write(p []byte) (int, error) {
	if _, err := w.to.Write(p); err != nil {
		w.fail(err)
	}
	return len(p), nil
}
