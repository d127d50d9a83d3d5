// This file implements script health checks.

package work

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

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
		var output headBuffer
		exit, err := p.exec(ctx, driver.ExecRequest{Command: command, Stdout: &output, Stderr: &output})
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return cluster.CheckFailure, 0, fmt.Sprintf("nomad: %s timed out after %v", p.redactor.Text(command[0]), c.Timeout)
		case err != nil:
			return cluster.CheckFailure, 0, "nomad: " + err.Error()
		}
		status, ending := cluster.CheckFailure, fmt.Sprintf("exited with status %d", exit.Code)
		switch {
		case exit.Successful():
			status, ending = cluster.CheckSuccess, "script ok"
		case exit.Signal != 0:
			ending = fmt.Sprintf("killed by signal %d", exit.Signal)
		case exit.Code == 1 && !images:
			status = cluster.CheckWarning
		}
		if text := output.String(); text != "" {
			return status, 0, text
		}
		return status, 0, "nomad: " + ending
	}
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
