// This file implements script health checks.

package work

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/work/internal/probe"
	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// prober runs a check once. It returns the status, the HTTP status code if any, and the output to
// display.
type prober func(ctx context.Context) (status string, code int, output string)

// scriptProber returns a prober that runs the check's command in its task. given is what that task
// was started with.
func (r *allocRunner) scriptProber(ctx context.Context, rec *allocRecord, c allocCheck, given *render.Result) prober {
	i := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == c.task })
	if i < 0 {
		return func(context.Context) (string, int, string) {
			return cluster.CheckFailure, 0, "nomad: the check does not specify a task to run its command in"
		}
	}
	if given == nil { // a previous agent started the task
		given = &render.Result{Given: r.cachedValues(ctx, rec, i)}
	}
	p, err := r.setupForExec(ctx, rec, i, given.Given)
	if err != nil {
		return func(context.Context) (string, int, string) { return cluster.CheckFailure, 0, "nomad: " + err.Error() }
	}
	command, images := append([]string{c.Command}, c.Args...), c.serviceBit == noService // image checks have no interpolation and no warning status
	for i, word := range command {
		if !images {
			command[i] = p.scope.Interpolate(word)
		}
	}
	return func(ctx context.Context) (string, int, string) {
		exit, output, err := p.runScript(ctx, command, c.Timeout)
		switch {
		case err != nil:
			return cluster.CheckFailure, 0, "nomad: " + err.Error()
		case exit.Successful():
			return cluster.CheckSuccess, 0, output
		case exit.Signal == 0 && exit.Code == 1 && !images:
			return cluster.CheckWarning, 0, output
		}
		return cluster.CheckFailure, 0, output
	}
}

// runScript runs a check's command in the task. If it prints nothing, the output says how it exited.
// timeout is that of ctx, for the error.
func (s *taskSetup) runScript(ctx context.Context, command []string, timeout time.Duration) (driver.Exit, string, error) {
	var output headBuffer
	exit, err := s.exec(ctx, driver.ExecRequest{Command: command, Stdout: &output, Stderr: &output})
	ending := fmt.Sprintf("exited with status %d", exit.Code)
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return exit, "", fmt.Errorf("%s timed out after %v", s.redactor.Text(command[0]), timeout)
	case err != nil:
		return exit, "", err
	case exit.Successful():
		ending = "script ok"
	case exit.Signal != 0:
		ending = fmt.Sprintf("killed by signal %d", exit.Signal)
	}
	return exit, cmp.Or(output.String(), "nomad: "+ending), nil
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
