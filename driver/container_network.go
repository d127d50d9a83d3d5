// This file defines the interface of drivers that create networks for their tasks themselves.

package driver

import (
	"context"
	"net/netip"
)

// NetworkInspector is a driver whose tasks can have a network that is neither the host's nor their
// allocation's. Port forwarding uses it.
type NetworkInspector interface {
	// InspectNetwork describes the network of a running task. It returns ErrUnknown if there is no
	// such task.
	InspectNetwork(ctx context.Context, id string) (TaskNetwork, error)
}

// TaskNetwork is the network of one task. It is zero if the task joins that of another container.
type TaskNetwork struct {
	Host      bool         // the task is on the host's network; the other fields are then empty
	Namespace string       // the path of its network namespace, which the agent may be unable to enter
	Addresses []netip.Addr // its own, in that namespace
	Published []PublishedPort
}

// PublishedPort is a host address that leads to a TCP port of a task.
type PublishedPort struct {
	Host netip.AddrPort // the IP is unspecified or invalid for all of the host's addresses
	Port uint16
}
