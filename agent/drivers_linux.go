package agent

import (
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
)

// openDrivers creates the task drivers. They are reused when the agent restarts within this
// process, unless the container engine has changed.
func (c *machineConfig) openDrivers(client *supervise.Client) error {
	c.resolver, c.pushed = &nodedns.ContainerResolver{}, &imagedist.Distributor{}
	set, err := drivers.Open(drivers.Config{
		Agent: &c.agent, Dir: c.dir, Supervisor: client, Resolvers: c.resolver.Addresses, Images: c.pushed, Logger: c.logger,
	})
	if err != nil {
		return err
	}
	c.drivers, c.otherNames, c.moving, c.supervisor = set.Drivers, set.Aliases, set.Migration, set.Supervisor
	return nil
}

// fenceOf returns the fence that s provides, or nil if s is a test double.
func fenceOf(s supervisor) work.Fence {
	if s, ok := s.(drivers.Supervisor); ok {
		return s.Fence()
	}
	return nil
}
