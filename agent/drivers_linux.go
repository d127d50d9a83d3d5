// This file wires up the task drivers.

package agent

import (
	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
)

// openDrivers creates the task drivers. They are reused when the agent restarts within this
// process, unless the container engine has changed.
func (o *options) openDrivers(client *supervise.Client) error {
	o.containerDNS, o.images = &nodedns.ContainerResolver{}, &imagedist.Distributor{}
	set, err := drivers.Open(drivers.Config{
		Agent: &o.cfg, Dir: o.dir, Supervisor: client, Resolvers: o.containerDNS.Addresses, ShareDNSPort: o.containerDNS.SharePort, Images: o.images, Logger: o.logger,
		Fetcher: artifact.New(artifactConfig(o.cfg.Client.Artifact)),
	})
	if err != nil {
		return err
	}
	o.drivers, o.driverAliases, o.engineMigration, o.supervisor = set.Drivers, set.Aliases, set.Migration, set.Supervisor
	o.builder, o.projects, o.standby = set.Builder, set.Projects, set.Standby
	return nil
}

// fenceOf returns the fence that s provides, or nil if s is a test double.
func fenceOf(s supervisor) work.Fence {
	if s, ok := s.(drivers.Supervisor); ok {
		return s.Fence()
	}
	return nil
}

// stopPoliciesOf returns nil unless the supervisor stops tasks at a host shutdown.
func stopPoliciesOf(s supervisor) work.StopPolicies {
	if s, ok := s.(drivers.Supervisor); ok && s.Client.UsesStopPolicies() {
		return drivers.Processes{Client: s.Client}
	}
	return nil
}
