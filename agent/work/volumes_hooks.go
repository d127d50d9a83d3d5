// This file runs the actions of a task for backups: its hooks, and its dump and load commands.

package work

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/cluster/cluster/driver"
)

// backupHookTimeout limits the actions before and after a backup.
const backupHookTimeout = 5 * time.Minute

// runBackupHook runs an action of the i-th task, with a timeout.
func (r *allocRunner) runBackupHook(ctx context.Context, rec *allocRecord, i int, action string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, backupHookTimeout, fmt.Errorf("timed out after %v", backupHookTimeout))
	defer cancel()
	return r.runBackupAction(ctx, rec, i, action, nil, nil)
}

// runBackupAction runs an action of the i-th task. stdin and stdout can be nil.
func (r *allocRunner) runBackupAction(ctx context.Context, rec *allocRecord, i int, action string, stdin io.ReadCloser, stdout io.Writer) error {
	p, err := r.setupForExec(ctx, rec, i, r.cachedValues(ctx, rec, i))
	if err != nil {
		return err
	}
	line, err := execRequest{action: action}.commandLine(p)
	if err != nil {
		return err
	}
	var stderr outputTail
	exit, err := p.exec(ctx, driver.ExecRequest{Command: line, Stdin: stdin, Stdout: stdout, Stderr: &stderr})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return err
	case !exit.Successful():
		return errors.New(strings.TrimSuffix(fmt.Sprintf("exited with status %d: %s", exit.Code, outputSummary(p.redactor.Text(stderr.String()))), ": "))
	}
	return nil
}
