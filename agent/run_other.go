//go:build !linux

// This file has stubs for platforms on which the agent does not run.

package agent

import (
	"context"
	"errors"
	"time"
)

// Run returns an error, because task supervision requires Linux.
func Run(context.Context, Start) error {
	return errors.New("run agent: agents run only on Linux; to use a remote agent, set CLUSTER_ADDR")
}

// WatchUpgrade returns an error, because agents run only on Linux.
func WatchUpgrade(context.Context, string, func(string, ...any)) error {
	return errors.New("watch upgrade: agents run only on Linux")
}

// DelayRestart does nothing, because it is only needed under systemd.
func DelayRestart(time.Duration) {}

// Repair returns an error, because agents run only on Linux.
func Repair(context.Context, RepairOptions) (*RepairPlan, error) {
	return nil, errors.New("repair node: agents run only on Linux: run this command on the node")
}
