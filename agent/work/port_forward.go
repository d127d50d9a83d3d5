// This file describes where an allocation's tasks listen, for port forwarding.

package work

import (
	"context"
	"errors"
	"net/netip"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// AllocNetworks describes the networks of an allocation's running tasks.
type AllocNetworks struct {
	// Isolated has the allocation's network namespace, if any, and those of its containers.
	Isolated []driver.TaskNetwork
	// Host reports whether a task is on the host's network and can use the allocation's ports there.
	Host bool
	// Ports are the allocation's ports. To is the port in the allocation's network namespace.
	Ports []cluster.AllocatedPort
	// Upstreams are the ports in the allocation's network namespace that lead to other services.
	Upstreams []uint16
}

// AllocNetworks describes an allocation's networks. The error has CodeConflict if none of its tasks
// is running on this node.
func (n *Node) AllocNetworks(ctx context.Context, id cluster.ID) (found AllocNetworks, err error) {
	notRunning := cluster.Errorf(cluster.CodeConflict, "allocation %s has no running task", id.Short())
	run := n.runner(id)
	if run == nil || run.record().group() == nil {
		return found, notRunning
	}
	rec, self := run.record(), n.self.Load()
	group := rec.group()
	inside, _ := n.implicitNetwork(group)
	found.Ports = mapPorts(rec.Alloc.Ports, inside)
	for i, p := range found.Ports {
		if !p.Named && self.Address() != "" { // the node's address may have changed
			found.Ports[i].HostIP = self.Address()
		}
	}
	for _, s := range rec.Alloc.LocalServices(self) {
		found.Upstreams = append(found.Upstreams, s.At.Port())
	}
	if rec.Network != nil {
		own := driver.TaskNetwork{Namespace: rec.Network.Namespace}
		for _, text := range []string{rec.Network.Status.Address, rec.Network.Status.AddressIPv6} {
			if address, err := netip.ParseAddr(text); err == nil {
				own.Addresses = append(own.Addresses, address)
			}
		}
		found.Isolated = append(found.Isolated, own)
	}
	running := false
	for i, t := range rec.Tasks {
		if t.Stage != stageRunning {
			continue
		}
		running = true
		if group.OwnNetwork() && rec.spec(i).NetworkMode() == "" {
			continue
		}
		network, err := n.taskNetwork(ctx, rec, i)
		switch {
		case errors.Is(err, driver.ErrUnknown): // it has just exited
		case err != nil:
			return found, err
		case network.Host:
			found.Host = !group.OwnNetwork()
		case network.Namespace != "" || len(network.Published) > 0:
			found.Isolated = append(found.Isolated, network)
		}
	}
	if !running {
		return found, notRunning
	}
	return found, nil
}

// taskNetwork describes the network of the running i-th task. It is zero for the allocation's own.
func (n *Node) taskNetwork(ctx context.Context, rec *allocRecord, i int) (driver.TaskNetwork, error) {
	spec := rec.spec(i)
	if d, ok := n.config.Drivers[spec.Driver].(driver.NetworkInspector); ok {
		return d.InspectNetwork(ctx, taskID(rec.Alloc.ID, spec.Name, rec.Tasks[i].Attempt))
	}
	if _, joined := n.joinedNetwork(rec.group(), spec); joined != joinsNoTask {
		return driver.TaskNetwork{Host: joined == joinsHost}, nil
	}
	_, implicit := n.taskImplicitNetwork(spec)
	return driver.TaskNetwork{Host: !implicit && spec.NetworkMode() != cluster.NetworkNone}, nil
}
