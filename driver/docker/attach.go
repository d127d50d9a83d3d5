// This file attaches to the standard streams of a container's main process.

package docker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/attach"
)

var _ attach.Driver = (*Driver)(nil)

// StartAttached is like Start, and also returns the task's standard streams.
func (d *Driver) StartAttached(ctx context.Context, t driver.Task, notice func(string)) (attach.Streams, error) {
	var streams *containerStreams
	err := d.start(ctx, t, notice, func(id string) error {
		return d.engine.call(ctx, func(ctx context.Context) error {
			attached, err := d.engine.api().ContainerAttach(ctx, id, client.ContainerAttachOptions{Stream: true, Stdin: true, Stdout: true, Stderr: true})
			if err == nil {
				streams = &containerStreams{attached.HijackedResponse, d, id}
			}
			return err
		})
	})
	switch {
	case streams == nil && err == nil:
		return nil, fmt.Errorf("attach to task %q: it has already started", t.Name)
	case err == nil:
		return streams, nil
	case streams != nil:
		streams.Close()
	}
	return nil, err
}

// containerStreams implements attach.Streams.
type containerStreams struct {
	client.HijackedResponse
	driver *Driver
	id     string
}

func (s *containerStreams) Write(p []byte) (int, error) { return s.Conn.Write(p) }

func (s *containerStreams) Close() error { return s.Conn.Close() }

// CopyOutput implements attach.Streams.
func (s *containerStreams) CopyOutput(stdout, stderr io.Writer) error {
	output := newOutputDrain(s.Reader, s.isRunning, s.checkExited)
	defer output.stop(s.Conn)
	_, err := stdcopy.StdCopy(stdout, stderr, output)
	return err
}

func (s *containerStreams) isRunning(ctx context.Context) bool {
	found, err := s.driver.engine.api().ContainerInspect(ctx, s.id, client.ContainerInspectOptions{})
	return err == nil && found.Container.State != nil && found.Container.State.Running
}

// checkExited fails if the container has outlived its stream, as when the engine restarts.
func (s *containerStreams) checkExited(ctx context.Context) error {
	for streamEnd := time.Now(); ; {
		found, err := s.driver.inspect(ctx, s.id)
		switch {
		case isNotFound(err), err == nil && !found.State.Running:
			return nil
		case err != nil, time.Since(streamEnd) > engineOutputGrace:
			return errors.Join(errors.New("the output is incomplete, because Docker Engine closed the stream early"), err)
		}
		time.Sleep(drainProbeInterval)
	}
}
