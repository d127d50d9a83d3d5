// This file wires up shared volumes.

package agent

import (
	"context"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/storage/shares"
	"github.com/cluster/cluster/agent/work"
)

// openShares returns nil for a simulated agent, which must not mount anything.
func (a *agent) openShares() work.Shares {
	if a.simulated {
		return nil
	}
	c := shares.Config{Self: a.id, Dir: filepath.Join(a.dir.Client(), "shares"), Servers: a.serverClient.API(), Logger: a.logger}
	if s, ok := a.supervisor.(drivers.Supervisor); ok {
		c.Supervisor = s.Client
	}
	if w := a.cfg.Client.Watchdog; w.Enabled && c.Supervisor != nil {
		c.Watchdog = shares.WatchdogConfig{Device: w.Device, Timeout: w.Timeout}
		if _, err := os.Stat(w.Device); err != nil {
			a.logger.Error("the watchdog is missing, so shared volumes will not fail over by themselves; load its driver, or the module softdog", "err", err)
		}
	}
	a.shares = shares.New(c)
	return a.shares
}

// runTasks runs the client, and around it the storage that its tasks use.
func (a *agent) runTasks(ctx context.Context) error {
	if a.simulated {
		return a.client.Run(ctx)
	}
	return a.replicas.RunAround(ctx, func(ctx context.Context) error { return a.shares.RunAround(ctx, a.client.Run) })
}
