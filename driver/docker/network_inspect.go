// This file describes a container's network, for port forwarding.

package docker

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/cluster/cluster/driver"
)

var _ driver.NetworkInspector = (*Driver)(nil)

// InspectNetwork implements driver.NetworkInspector. It reports nothing for an engine on another
// host.
func (d *Driver) InspectNetwork(ctx context.Context, id string) (n driver.TaskNetwork, err error) {
	found, err := d.findContainer(ctx, id)
	if err != nil {
		return n, wrap(err, "inspect task %s", id)
	}
	c, err := d.inspect(ctx, found.ID)
	switch {
	case err != nil:
		return n, wrap(err, "inspect task %s", id)
	case !isLocalEngine(d.engine.api().DaemonHost()) || c.HostConfig == nil || c.NetworkSettings == nil || c.HostConfig.NetworkMode.IsContainer():
		return n, nil
	case c.HostConfig.NetworkMode == "host":
		return driver.TaskNetwork{Host: true}, nil
	}
	// The engine's own path is hidden if it has a mount namespace. The PID is another process's if
	// the agent has a PID namespace, which the cgroup shows.
	n.Namespace = c.NetworkSettings.SandboxKey
	if cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", c.State.Pid)); err == nil && strings.Contains(string(cgroups), found.ID) {
		n.Namespace = netnsPath(c)
	}
	for _, endpoint := range c.NetworkSettings.Networks {
		if endpoint != nil {
			n.Addresses = append(n.Addresses, endpoint.IPAddress, endpoint.GlobalIPv6Address)
		}
	}
	n.Addresses = slices.DeleteFunc(n.Addresses, func(a netip.Addr) bool { return !a.IsValid() })
	for port, bindings := range c.NetworkSettings.Ports {
		for _, b := range bindings {
			if number, err := strconv.ParseUint(b.HostPort, 10, 16); err == nil && port.Proto() == network.TCP {
				n.Published = append(n.Published, driver.PublishedPort{Host: netip.AddrPortFrom(b.HostIP, uint16(number)), Port: port.Num()})
			}
		}
	}
	return n, nil
}
