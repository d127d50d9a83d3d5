// This file attaches to the standard streams of a container's main process.

package builtin

import (
	"context"
	"fmt"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/container/attach"
)

var _ attach.Driver = (*Driver)(nil)

// attachStarter is a rawexec.Processes that may be able to hand over the streams of a process.
type attachStarter interface {
	AttachesStreams() bool
	// StartAttached is like Start, but writes no logs.
	StartAttached(ctx context.Context, p rawexec.Process) (attach.Streams, error)
}

func (d *Driver) canAttach() bool {
	starter, ok := d.processes.(attachStarter)
	return ok && starter.AttachesStreams()
}

// StartAttached is like Start, and also returns the task's standard streams.
func (d *Driver) StartAttached(ctx context.Context, t driver.Task, notice func(string)) (streams attach.Streams, err error) {
	if !d.canAttach() {
		return nil, driver.Invalidf("attach to task %q: the supervisor is an older version: restart it", t.Name)
	}
	err = d.start(ctx, t, notice, func(ctx context.Context, p rawexec.Process) error {
		plain, err := d.processes.(attachStarter).StartAttached(ctx, p)
		if err == nil {
			streams = loggedStreams{plain, [2]rawexec.Output{p.Stdout, p.Stderr}, t.LogConfig}
		}
		return err
	})
	if err == nil && streams == nil {
		err = fmt.Errorf("attach to task %q: it has already started", t.Name)
	}
	return streams, err
}

// loggedStreams also writes the output to the task's logs. A log that cannot be written, as on a
// full disk, does not affect the streams.
type loggedStreams struct {
	attach.Streams
	logs   [2]rawexec.Output
	config cluster.LogConfig
}

// CopyOutput implements attach.Streams.
func (s loggedStreams) CopyOutput(stdout, stderr io.Writer) error {
	to := [2]io.Writer{stdout, stderr}
	for i, out := range s.logs {
		if out.Name == "" {
			continue
		}
		if log, err := driver.OpenLog(out.Dir, out.Name, s.config); err == nil {
			defer log.Close()
			to[i] = logTee{to[i], log}
		}
	}
	return s.Streams.CopyOutput(to[0], to[1])
}

type logTee struct{ stream, log io.Writer }

func (t logTee) Write(p []byte) (int, error) {
	t.log.Write(p)
	return t.stream.Write(p)
}
