// This file has the probers that run a command in a task, or query its driver.

package checks

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/work/internal/probe"
	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Failed returns a Prober for a check that cannot run. It reports the status and the error.
func Failed(status string, err error) Prober {
	return func(context.Context) (string, int, string) { return status, 0, "nomad: " + err.Error() }
}

// Redacted returns a Prober whose output has no secrets.
func (p Prober) Redacted(secrets redact.Redactor) Prober {
	return func(ctx context.Context) (string, int, string) {
		status, code, output := p(ctx)
		return status, code, secrets.Text(output)
	}
}

// DriverProber gets a task's health from its driver. The status "" means that the task has no health
// check. last is the status to report while the driver does not respond.
func DriverProber(d driver.Driver, id, last string) Prober {
	examiner, ok := d.(driver.HealthReporter)
	return func(ctx context.Context) (string, int, string) {
		if !ok {
			return "", 0, ""
		}
		found, err := examiner.Examine(ctx, id)
		if err != nil { // a driver error says nothing about the task
			return last, 0, "nomad: " + err.Error()
		}
		last = found.Status
		return last, 0, found.Output
	}
}

// Command is a check that runs in a task. Its methods are the Probers for the three policies.
type Command struct {
	Args     []string
	Timeout  time.Duration // that of the context, for the error
	Exec     func(context.Context, driver.ExecRequest) (driver.Exit, error)
	Redactor redact.Redactor
}

// ForService takes exit status 1 for a warning.
func (c Command) ForService(ctx context.Context) (string, int, string) {
	status, exit, output, err := c.run(ctx)
	if err == nil && exit.Signal == 0 && exit.Code == 1 {
		status = cluster.CheckWarning
	}
	return status, 0, output
}

// ForContainer has no other status than success and failure.
func (c Command) ForContainer(ctx context.Context) (string, int, string) {
	status, _, output, _ := c.run(ctx)
	return status, 0, output
}

// ForProbe returns cluster.CheckPending if the driver could not run the command, which is not the
// task's failure.
func (c Command) ForProbe(ctx context.Context) (string, int, string) {
	status, _, output, err := c.run(ctx)
	if err != nil && !errors.Is(err, driver.ErrInvalid) && ctx.Err() == nil {
		status = cluster.CheckPending
	}
	return status, 0, output
}

// run runs the command. If it prints nothing, the output says how it exited.
func (c Command) run(ctx context.Context) (status string, exit driver.Exit, output string, err error) {
	var printed headBuffer
	exit, err = c.Exec(ctx, driver.ExecRequest{Command: c.Args, Stdout: &printed, Stderr: &printed})
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("%s timed out after %v", c.Redactor.Text(c.Args[0]), c.Timeout)
	}
	status, ending := cluster.CheckFailure, fmt.Sprintf("exited with status %d", exit.Code)
	switch {
	case err != nil:
		return status, exit, "nomad: " + err.Error(), err
	case exit.Successful():
		status, ending = cluster.CheckSuccess, "script ok"
	case exit.Signal != 0:
		ending = fmt.Sprintf("killed by signal %d", exit.Signal)
	}
	return status, exit, cmp.Or(printed.String(), "nomad: "+ending), nil
}

// headBuffer keeps the first probe.MaxOutput bytes written to it. It is safe for concurrent use.
type headBuffer struct {
	mu   sync.Mutex
	text []byte // guarded by mu
}

// Write implements io.Writer. It never fails.
func (b *headBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text = append(b.text, p[:min(len(p), probe.MaxOutput-len(b.text))]...)
	return len(p), nil
}

// String returns the output, trimmed and as valid UTF-8.
func (b *headBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(bytes.ToValidUTF8(bytes.TrimSpace(b.text), []byte("?")))
}
