// This file implements the client's end of an exec stream.

package execstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
)

// Streams are the standard streams of a command. For [Run], each may be nil.
type Streams struct {
	Stdin          io.ReadCloser // Run does not close it, or await a Read in progress
	Stdout, Stderr io.Writer
	Terminal       <-chan cluster.TerminalSize
}

// Run copies the streams until the command exits, and returns its status once all output is
// written. It closes ws. If a stream fails or ctx is done, the node kills the command without
// ending its input.
func Run(ctx context.Context, ws *websocket.Conn, s Streams) (status int, err error) {
	var loops sync.WaitGroup
	defer loops.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c := client{newEndpoint(ws)}
	select { // the initial size comes first
	case size := <-s.Terminal:
		c.send(ctx, cluster.ExecInput{TTYSize: &size})
	default:
	}
	loops.Go(func() { c.sendControl(ctx, s.Terminal) })
	go func() { // exits at the first read after the connection closes
		if err := c.sendInput(ctx, s.Stdin); err != nil {
			cancel(fmt.Errorf("read standard input: %w: the command was terminated", err))
		}
	}()
	queue := make(chan cluster.ExecOutput, c.queueSize())
	var exit int
	var failure error
	loops.Go(func() {
		defer close(queue)
		defer ws.CloseNow()
		exit, failure = c.receive(ctx, queue)
	})
	for out := range queue {
		if ctx.Err() != nil {
			break
		}
		if err := errors.Join(writeOutput(s.Stdout, out.Stdout), writeOutput(s.Stderr, out.Stderr)); err != nil {
			return 0, err
		}
		c.acknowledge(ctx)
	}
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	return exit, failure
}

func writeOutput(to io.Writer, b *cluster.ExecBytes) (err error) {
	if to != nil && hasData(b) {
		_, err = to.Write(b.Data)
	}
	return err
}

// client ignores failures to send: the exit status may have arrived, and receive reports the rest.
type client struct{ *endpoint }

// sendControl sends terminal sizes and heartbeats until ctx is done.
func (c client) sendControl(ctx context.Context, sizes <-chan cluster.TerminalSize) {
	for heartbeat := time.Tick(heartbeatInterval); ; {
		select {
		case size := <-sizes:
			c.send(ctx, cluster.ExecInput{TTYSize: &size})
		case <-heartbeat:
			c.send(ctx, control{})
		case <-ctx.Done():
			return
		}
	}
}

// sendInput forwards the input and its end. It returns only read errors.
func (c client) sendInput(ctx context.Context, from io.Reader) error {
	for buffer := make([]byte, maxData); from != nil; {
		n, err := from.Read(buffer)
		if n > 0 && c.sendData(ctx, cluster.ExecInput{Stdin: &cluster.ExecBytes{Data: buffer[:n]}}) != nil {
			return nil
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
	}
	c.send(ctx, cluster.ExecInput{Stdin: &cluster.ExecBytes{Close: true}})
	return nil
}

// receive queues the output until the command exits.
func (c client) receive(ctx context.Context, queue chan<- cluster.ExecOutput) (status int, err error) {
	for {
		var out struct {
			cluster.ExecOutput
			control
		}
		err := c.read(ctx, &out)
		switch closed := (websocket.CloseError{}); {
		case errors.As(err, &closed) && closed.Reason != "":
			return 0, cluster.Errorf(cluster.CodeRejected, "%s", closed.Reason)
		case err != nil:
			return 0, cluster.Errorf(cluster.CodeUnavailable, "the connection was lost, so the command was terminated: %w", err)
		case out.Error != nil:
			return 0, cluster.Errorf(out.Error.Code, "%s", out.Error.Text)
		case out.Exited && out.Result != nil:
			return out.Result.ExitCode, nil
		case hasData(out.Stdout) || hasData(out.Stderr):
			select {
			case queue <- out.ExecOutput:
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		}
		c.openWindow(out.control)
	}
}

func (c client) read(ctx context.Context, message any) error {
	if c.windowed { // other nodes send no heartbeats
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, idleTimeout, errIdle)
		defer cancel()
	}
	_, text, err := c.ws.Read(ctx)
	switch {
	case err == nil:
		return json.Unmarshal(text, message)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return err
}
