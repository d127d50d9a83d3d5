// This file wires up replicated volumes.

package agent

import (
	"github.com/cluster/cluster/agent/internal/storage/replica"
	"github.com/cluster/cluster/agent/work"
)

// openReplicas returns nil for a simulated agent, which must not configure the kernel.
func (a *agent) openReplicas() work.Replicas {
	if a.simulated {
		return nil
	}
	settings := a.cfg.Client.Replication
	a.replicas = replica.New(replica.Config{
		Self: a.id, Dir: replica.Dir(a.dir.Volumes()), API: a.serverClient.API(), Tunnel: a.overlay,
		ResyncRate: settings.ResyncBytes(), CompareInterval: settings.CompareInterval, SupervisorPID: a.supervisorPID,
		StopOnExit: func() bool { return a.cfg.Dev || a.hasLeft() }, Logger: a.logger,
	})
	return a.replicas
}
