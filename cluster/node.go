// This file defines nodes, with their resources, drain state and capability attributes.

package cluster

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-version"
)

// Node statuses. The leader sets them.
const (
	NodeStatusInitializing = "initializing"
	NodeStatusReady        = "ready"
	NodeStatusDown         = "down"
	NodeStatusDisconnected = "disconnected" // like down, but some of its allocations wait for it to return
)

// Scheduling eligibility: whether new allocations may be placed on a node.
const (
	NodeEligible   = "eligible"
	NodeIneligible = "ineligible"
)

// Node is a cluster member that runs allocations. A stored node is immutable.
type Node struct {
	ID                ID
	Name              string
	Datacenter        string
	NodePool          string
	NodeClass         string
	HTTPAddr          string // host:port of the API, for clients
	TLSEnabled        bool
	Attributes        map[string]string
	Meta              map[string]string
	NodeResources     NodeResources
	ReservedResources NodeReserved
	Drivers           map[string]DriverState
	// why the node itself accepts no new allocations, regardless of eligibility; "" if it does
	Impediment            string
	ComputedClass         string // nodes of one class match the same constraints, except those on `unique.` values
	SchedulingEligibility string
	Status                string
	StatusDescription     string
	StatusUpdatedAt       int64 // unix seconds
	Events                []NodeEvent
	DrainStrategy         *DrainStrategy // nil unless the node is draining, which makes it ineligible
	LastDrain             *LastDrain     // nil if it was never drained
	CreateIndex           uint64
	ModifyIndex           uint64

	// DiskFailure is set, together with Impediment, while a disk of the data directory has failed.
	DiskFailure *DiskFailure `json:",omitempty"`
	// VolumeFailures lists the volumes whose own directory or disk has failed.
	VolumeFailures []VolumeFailure `json:",omitempty"`
	// AnonymousVolumes lists those that a container has written to.
	AnonymousVolumes []AnonymousVolume `json:",omitempty"`
}

// Ready reports whether new allocations may be placed on the node.
func (n *Node) Ready() bool {
	return n.Status == NodeStatusReady && n.SchedulingEligibility == NodeEligible
}

// Version returns the version of the node's binary, or "" if it reports none.
func (n *Node) Version() string { return n.Attributes["cluster.version"] }

// AttributeStandby marks nodes that can prepare an allocation without starting it; see
// [Allocation.IsPrestaged].
const AttributeStandby = "cluster.standby"

// AttributeTemplates marks nodes that support secrets, identity tokens, artifacts and templates.
const AttributeTemplates = "cluster.supplies"

// AttributeChecks marks nodes that support script and grpc checks, and manual deployment health.
const AttributeChecks = "cluster.checks"

// AttributeFirewallWarning is set while a firewall blocks the node's bridge networks. It is a message
// with the remedy.
const AttributeFirewallWarning = "unique.network.firewall_warning"

// AttributeRebootRequired is "true" while the host's package manager asks for a reboot.
const AttributeRebootRequired = "unique.os.reboot_required"

// AttributeLifecycle marks nodes that support lifecycle blocks and leader tasks.
const AttributeLifecycle = "cluster.lifecycle"

// AttributeLimits marks nodes that support the task settings of [TaskGroup.UsesExtendedResources].
const AttributeLimits = "cluster.limits"

// MayBeNewer reports whether the node runs a newer version than the one given, or one that cannot
// be compared with it. That includes two development builds of the same release.
func (n *Node) MayBeNewer(than string) bool {
	switch {
	case n.Version() == than || n.Version() == "":
		return false
	case isCommit(n.Version()) || isCommit(than): // a hash can parse as a very high version
		return isCommit(than)
	}
	nodeVersion, err := version.NewVersion(n.Version())
	reference, err2 := version.NewVersion(than)
	return err != nil || err2 != nil || nodeVersion.GreaterThan(reference) || nodeVersion.Equal(reference) && reference.Prerelease() != ""
}

// isCommit reports whether a version is a commit hash. Only builds up to 0.2.0 report one.
func isCommit(v string) bool {
	v = strings.TrimSuffix(v, "-dirty")
	return len(v) >= 7 && strings.Trim(v, "0123456789abcdef") == ""
}

// DrainSpec holds the parameters of a drain request.
type DrainSpec struct {
	// the remaining allocations are stopped after it; 0: no deadline; negative: immediately
	Deadline         time.Duration
	IgnoreSystemJobs bool // allocations of system jobs keep running
}

// DrainStrategy describes a drain in progress.
type DrainStrategy struct {
	DrainSpec
	ForceDeadline time.Time // when the remaining allocations are stopped; zero if there is no deadline
	StartedAt     time.Time
}

// Forced reports whether the deadline has passed, so that all remaining allocations must stop.
func (d *DrainStrategy) Forced(now time.Time) bool {
	return d.Deadline < 0 || d.Deadline > 0 && !now.Before(d.ForceDeadline)
}

// Values of LastDrain.Status.
const (
	DrainStatusDraining = "draining"
	DrainStatusComplete = "complete"
	DrainStatusCanceled = "canceled"
)

// LastDrain is the status of a node's most recent drain.
type LastDrain struct {
	StartedAt  time.Time
	UpdatedAt  time.Time
	Status     string
	AccessorID string            // of the requesting token; "" without ACL tokens
	Meta       map[string]string // user-defined metadata
}

// NodeEvent is one entry of a node's event history. The ten newest are kept.
type NodeEvent struct {
	Message     string
	Subsystem   string
	Details     map[string]string
	Timestamp   string // RFC 3339
	CreateIndex uint64
}

// DriverState is a node's fingerprint of one driver.
type DriverState struct {
	Attributes        map[string]string
	Detected          bool
	Healthy           bool
	HealthDescription string
	UpdateTime        string // RFC 3339
}

// DriverFailure returns a ready node's reason why a driver is unavailable, or "" if the driver works on
// one of the nodes or none gives a reason.
func DriverFailure(nodes iter.Seq[*Node], driver string) (failure string) {
	for n := range nodes {
		switch state := n.Drivers[driver]; {
		case state.Healthy:
			return ""
		case failure == "" && n.Ready() && state.HealthDescription != "":
			failure = fmt.Sprintf("driver %q is unavailable on node %s: %s", driver, n.Name, state.HealthDescription)
		}
	}
	return failure
}

// NodeResources describes a node's total resources, including those in NodeReserved.
type NodeResources struct {
	Cpu            NodeCPU
	Memory         NodeMemory
	Disk           NodeDisk
	NodeNetworks   []NodeNetwork
	Devices        []NodeDevice `json:",omitempty"` // for API clients only; Node.Devices returns what the node reported
	Networks       []Network    `json:",omitempty"` // for API clients only; see Node.DefaultNetworks
	MinDynamicPort int
	MaxDynamicPort int
}

// NodeReserved is the part of a node's resources that the scheduler may not use.
type NodeReserved struct {
	Cpu      NodeCPU
	Memory   NodeMemory
	Disk     NodeDisk
	Networks NodeReservedPorts
}

// NodeCPU describes processors. CpuShares is the total MHz of all cores.
type NodeCPU struct {
	CpuShares          int
	TotalCpuCores      int `json:",omitempty"`
	ReservableCpuCores []int
}

// NodeMemory is memory in MB.
type NodeMemory struct{ MemoryMB int }

// NodeDisk is disk space in MB.
type NodeDisk struct{ DiskMB int }

// NodeReservedPorts is a port list such as "22,80-90".
type NodeReservedPorts struct{ ReservedHostPorts string }

// NodeNetwork is a network interface of a node, with its addresses.
type NodeNetwork struct {
	Mode      string
	Device    string
	Addresses []NodeAddress
}

// NodeAddress is an address of a node.
type NodeAddress struct {
	Family  string // ipv4 or ipv6
	Alias   string // "default" for the address that ports are published on; otherwise a host network name
	Address string
	// ReservedPorts lists the ports that the scheduler may not use on this address, such as
	// "22,80-90".
	ReservedPorts string `json:",omitempty"`
	// CIDR is the host network's configured range, if any.
	CIDR string `json:",omitempty"`
}

// Address returns the node's default address, on which host ports are published, or "" if it
// reported none.
func (n *Node) Address() string {
	for _, network := range n.NodeResources.NodeNetworks {
		for _, a := range network.Addresses {
			if a.Alias == "default" {
				return a.Address
			}
		}
	}
	return ""
}

// DefaultNetworks returns the node's default addresses in the older of Nomad's two forms.
func (n *Node) DefaultNetworks() []Network {
	var networks []Network
	for _, network := range n.NodeResources.NodeNetworks {
		for _, a := range network.Addresses {
			if ip, err := netip.ParseAddr(a.Address); err == nil && a.Alias == "default" {
				networks = append(networks, Network{Mode: network.Mode, Device: network.Device, IP: a.Address, CIDR: netip.PrefixFrom(ip, ip.BitLen()).String()})
			}
		}
	}
	return networks
}

// hasAddress reports whether the node has the address.
func (n *Node) hasAddress(address string) bool {
	for _, network := range n.NodeResources.NodeNetworks {
		if slices.ContainsFunc(network.Addresses, func(a NodeAddress) bool { return a.Address == address }) {
			return true
		}
	}
	return false
}
