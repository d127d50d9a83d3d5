// This file keeps former names of this package. Most are from version 0.1.0, and moved to package
// work.

package agent

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/server/api"
)

// Node runs a node's allocations.
//
// Deprecated: Use [work.Node].
type Node = work.Node

// Assignments lists a node's allocations.
//
// Deprecated: Use [work.Assignments].
type Assignments = work.Assignments

// Counters holds a node's counters.
//
// Deprecated: Use [work.Counters].
type Counters = work.Counters

// Fence stops tasks when the node loses contact with the servers.
//
// Deprecated: Use [work.Fence].
type Fence = work.Fence

// Guarded describes an allocation that a [Fence] stops.
//
// Deprecated: Use [work.FenceSpec].
type Guarded = work.FenceSpec

// Standing is a node's status on the servers.
//
// Deprecated: Use [work.NodeStatus].
type Standing = work.NodeStatus

// Boottime returns the time since the host booted.
//
// Deprecated: Use [work.Boottime].
func Boottime() time.Duration { return work.Boottime() }

// CoreMHz returns the speed of one CPU core.
//
// Deprecated: Use [work.CoreMHz].
func CoreMHz(total int) int { return work.CoreMHz(total) }

// RouteAddress returns the source address of the default route.
//
// Deprecated: Use [work.RouteAddress].
func RouteAddress() string { return work.RouteAddress() }

// Control is the node's interface to the servers in version 0.1.0. It cannot serve variables or
// services to templates, or migrate an ephemeral disk between nodes.
//
// Deprecated: Use [work.ServerClient].
type Control interface {
	Register(ctx context.Context, node *cluster.Node) error
	Heartbeat(ctx context.Context, node cluster.ID) (work.NodeStatus, error)
	Allocations(ctx context.Context, node cluster.ID, index uint64) (work.Assignments, error)
	Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error
}

// Config has the fields of [work.Config] that existed in version 0.1.0, with the same meanings.
//
// Deprecated: Use [work.Config].
type Config struct {
	Dir, AllocDir                         string
	NodeID                                cluster.ID
	Name, Datacenter, NodePool, NodeClass string
	Meta                                  map[string]string
	HTTPAddr                              string
	TLSEnabled                            bool
	Address                               string
	Total, Reserved                       cluster.Capacity
	ReservedPorts                         string
	MinDynamicPort, MaxDynamicPort        int
	Attributes                            map[string]string
	Drivers                               map[string]driver.Driver
	Control                               Control
	Fence                                 work.Fence
	Heartbeat                             time.Duration
	StopTasks                             bool
	MaxKillTimeout, GCInterval            time.Duration
	GCMaxAllocs                           int
	GCDiskUsage                           float64
	Logger                                *slog.Logger
	BootID                                string
}

// Open opens a node.
//
// Deprecated: Use [work.Open].
func Open(c Config) (*work.Node, error) { return work.Open(c.current()) }

// current converts the configuration to its present form.
func (c Config) current() work.Config {
	config := work.Config{
		Dir: c.Dir, AllocDir: c.AllocDir, NodeID: c.NodeID, Name: c.Name, Datacenter: c.Datacenter,
		NodePool: c.NodePool, NodeClass: c.NodeClass, Meta: c.Meta, HTTPAddr: c.HTTPAddr,
		TLSEnabled: c.TLSEnabled, Address: c.Address, Total: c.Total, Reserved: c.Reserved,
		ReservedPorts: c.ReservedPorts, MinDynamicPort: c.MinDynamicPort,
		MaxDynamicPort: c.MaxDynamicPort, Attributes: c.Attributes, Drivers: c.Drivers,
		Fence: c.Fence, Heartbeat: c.Heartbeat, StopTasks: c.StopTasks,
		MaxKillTimeout: c.MaxKillTimeout, GCInterval: c.GCInterval, GCMaxAllocs: c.GCMaxAllocs,
		GCDiskUsage: c.GCDiskUsage, Logger: c.Logger, BootID: c.BootID,
	}
	if c.Control != nil {
		config.Control = legacyControl{c.Control}
	}
	return config
}

// legacyControl adapts a [Control] to [work.ServerClient]. It refuses the newer requests, as a
// server of version 0.1.0 does.
type legacyControl struct{ Control }

var errLegacyControl = cluster.Errorf(cluster.CodeMethod, "agent.Control does not support this request: use package agent/work")

func (c legacyControl) Allocations(ctx context.Context, node cluster.ID, _, index uint64) (work.Assignments, error) {
	return c.Control.Allocations(ctx, node, index)
}

func (legacyControl) Lookups(context.Context, cluster.ID, uint64, uint64, []cluster.TaskLookups) (work.LookupResults, error) {
	return work.LookupResults{}, errLegacyControl
}

func (legacyControl) Turn(context.Context, cluster.ID, cluster.ID, func(string)) error {
	return errLegacyControl
}

func (legacyControl) Forebears(context.Context, cluster.ID, cluster.ID, uint64) ([]cluster.PreviousAlloc, uint64, error) {
	return nil, 0, errLegacyControl
}

func (legacyControl) Heritage(context.Context, cluster.ID) (io.ReadCloser, error) {
	return nil, errLegacyControl
}

// ListNamesakes is the former name of [FormatDuplicateNames].
//
// Deprecated: Use [FormatDuplicateNames].
func ListNamesakes(list []api.NodeListStub) []string {
	return FormatDuplicateNames(list)
}

// RestFailed is the former name of [DelayRestart].
//
// Deprecated: Use [DelayRestart].
func RestFailed(d time.Duration) {
	DelayRestart(d)
}
