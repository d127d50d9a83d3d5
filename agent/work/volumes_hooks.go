// This file runs the actions of a task before and after a backup.

package work

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/driver"
)

// backupHookTimeout limits each action.
const backupHookTimeout = 5 * time.Minute

// runBackupHook runs an action of the i-th task, with a timeout.
func (r *allocRunner) runBackupHook(ctx context.Context, rec *allocRecord, i int, action string) error {
	errTimeout := fmt.Errorf("timed out after %v", backupHookTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, backupHookTimeout, errTimeout)
	defer cancel()
	p, err := r.setupForExec(ctx, rec, i, r.cachedValues(ctx, rec, i))
	if err != nil {
		return err
	}
	line, err := execRequest{action: action}.commandLine(p)
	if err != nil {
		return err
	}
	var stderr outputTail
	exit, err := p.exec(ctx, driver.ExecRequest{Command: line, Stderr: &stderr})
	switch {
	case errors.Is(context.Cause(ctx), errTimeout):
		return errTimeout
	case err != nil:
		return err
	case !exit.Successful():
		return fmt.Errorf("exited with status %d: %s", exit.Code, outputSummary(p.redactor.Text(stderr.String())))
	}
	return nil
}
