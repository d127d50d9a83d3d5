//go:build !linux

package agent

import (
	"context"
	"errors"
	"time"
)

// Run refuses: supervising tasks is built on what Linux offers.
func Run(context.Context, Start) error {
	return errors.New("run agent: agents run only on Linux; to use a remote agent, set CLUSTER_ADDR")
}

// WatchUpgrade has nothing to watch where no agent runs.
func WatchUpgrade(context.Context, string, func(string, ...any)) error {
	return errors.New("watch upgrade: agents run only on Linux")
}

// RestFailed is for systemd's sake.
func RestFailed(time.Duration) {}
