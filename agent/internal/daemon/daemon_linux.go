package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/internal/timeutil"
)

// Start has the supervisor run this binary with args. The process is listed among the tasks, with
// an ID that starts with idPrefix, and logs to dir. Exited processes with that prefix are forgotten
// first.
func Start(ctx context.Context, client *supervise.Client, idPrefix, dir string, args []string) error {
	all, err := client.List(ctx)
	if err != nil {
		return err
	}
	for _, s := range all {
		if strings.HasPrefix(s.ID, idPrefix) && s.Exit != nil {
			if err := client.Forget(ctx, s.ID); err != nil && !errors.Is(err, supervise.ErrUnknownTask) {
				return err
			}
		}
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	_, err = client.Start(ctx, supervise.Spec{ID: fmt.Sprintf("%s%d", idPrefix, time.Now().UnixNano()), Command: strings.TrimSuffix(self, " (deleted)"), // the binary may have been replaced
		Args: args, Stderr: supervise.Output{Dir: dir, Name: "log", MaxBytes: 1 << 20, MaxFiles: 2}})
	return err
}

// Stop sends SIGTERM to all processes whose ID starts with idPrefix.
func Stop(ctx context.Context, client *supervise.Client, idPrefix string) error {
	all, err := client.List(ctx)
	if err != nil {
		return err
	}
	for _, s := range all {
		if strings.HasPrefix(s.ID, idPrefix) && s.Exit == nil {
			if signalErr := client.Signal(ctx, s.ID, syscall.SIGTERM); signalErr != nil && !errors.Is(signalErr, supervise.ErrExited) && !errors.Is(signalErr, supervise.ErrUnknownTask) {
				err = errors.Join(err, signalErr)
			}
		}
	}
	return err
}

// AwaitExit returns when no process with that prefix runs, or with an error when ctx is done.
func AwaitExit(ctx context.Context, client *supervise.Client, idPrefix string) error {
	const pollInterval = 50 * time.Millisecond
	for {
		all, err := client.List(ctx)
		if err != nil || !slices.ContainsFunc(all, func(s supervise.Status) bool { return strings.HasPrefix(s.ID, idPrefix) && s.Exit == nil }) {
			return err
		}
		if !timeutil.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}
