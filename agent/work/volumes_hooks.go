// This file runs the actions of a task before and after a backup.

package work

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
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
	var stderr tailBuffer
	exit, err := p.exec(ctx, driver.ExecRequest{Command: line, Stderr: &stderr})
	switch {
	case errors.Is(context.Cause(ctx), errTimeout):
		return errTimeout
	case err != nil:
		return err
	case !exit.Successful():
		return fmt.Errorf("exited with status %d: %s", exit.Code, stderr.lastLine())
	}
	return nil
}

// tailBuffer keeps the last bytes written to it.
type tailBuffer struct{ text []byte }

// Write implements io.Writer.
func (b *tailBuffer) Write(p []byte) (int, error) {
	const limit = 500
	b.text = append(b.text, p...)
	b.text = bytes.Clone(b.text[max(0, len(b.text)-limit):])
	return len(p), nil
}

func (b *tailBuffer) lastLine() string {
	lines := strings.Split(strings.TrimSpace(string(b.text)), "\n")
	return strings.ToValidUTF8(lines[len(lines)-1], "")
}
