// This file implements the types and client of node maintenance and rolling reboots.

package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of maintenance and reboots. {node} can also be a server without a client.
var (
	MaintenanceRead  = Route{Method: "GET", Path: "/v1/nodes/maintenance", Needs: ReadNode, Global: true}
	MaintenanceStart = Route{Method: "PUT", Path: "/v1/node/{node}/maintenance", Needs: WriteNode, Kind: Write, Global: true}
	MaintenanceEnd   = Route{Method: "DELETE", Path: "/v1/node/{node}/maintenance", Needs: WriteNode, Kind: Write, Global: true}
	RebootStart      = Route{Method: "PUT", Path: "/v1/nodes/reboot", Needs: Trust, Kind: Write, Global: true}
	RebootCancel     = Route{Method: "DELETE", Path: "/v1/nodes/reboot", Needs: Trust, Kind: Write, Global: true}

	// HostBootRead returns a node's HostBoot.
	HostBootRead = Route{Method: "GET", Path: "/v1/client/boot", Needs: ActAsServer, Kind: OnNode, Global: true}
	// HostReboot reboots a node's host if ?boot_id is its current boot, so it is safe to repeat.
	HostReboot = Route{Method: "PUT", Path: "/v1/client/reboot", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func maintenanceRoutes() []Route {
	return []Route{MaintenanceRead, MaintenanceStart, MaintenanceEnd, RebootStart, RebootCancel, HostBootRead, HostReboot}
}

// The defaults and the limit of the timeouts in the requests.
const (
	DefaultMaintenanceTimeout = 30 * time.Minute
	DefaultRebootTimeout      = 15 * time.Minute
	MaxMaintenanceTimeout     = 7 * 24 * time.Hour
)

// MaintenanceRequest starts a node's maintenance, or sets a new timeout.
type MaintenanceRequest struct {
	Timeout time.Duration // how long alerts and rebuilds wait; 0 means the default
	// Force accepts the loss of the quorum, or of a volume's only current replica. Without it, such a
	// request fails with cluster.ErrorConfirmationRequired.
	Force bool
}

// RebootRequest starts a rolling reboot of either Nodes, in that order, or All.
type RebootRequest struct {
	Nodes      []cluster.ID
	All        bool
	IfRequired bool          // skip the hosts whose package manager does not ask for a reboot
	Timeout    time.Duration // for each host to be prepared, and again to return; 0 means the default
	Force      bool          // as in MaintenanceRequest, but only for the risks that exist now
}

// MaintenanceStatus is the response of MaintenanceRead.
type MaintenanceStatus struct {
	Nodes  []Maintenance
	Reboot *Reboot `json:",omitempty"` // the current or last one
}

// Of returns the node's maintenance, or nil.
func (s *MaintenanceStatus) Of(node cluster.ID) *Maintenance {
	for i := range s.Nodes {
		if s.Nodes[i].NodeID == node {
			return &s.Nodes[i]
		}
	}
	return nil
}

// MaintenancePhase is the progress of a maintenance.
type MaintenancePhase string

// The phases, in order. A maintenance is either ready or, in a rolling reboot, rebooting.
const (
	MaintenanceDraining   MaintenancePhase = "draining"
	MaintenanceReady      MaintenancePhase = "ready" // the host can be shut down
	MaintenanceRebooting  MaintenancePhase = "rebooting"
	MaintenanceRecovering MaintenancePhase = "recovering" // it has ended; services and replicas return
)

// Maintenance is the state of one node's maintenance. It is deleted once the node has recovered.
type Maintenance struct {
	NodeID    cluster.ID
	Node      string // its name
	Phase     MaintenancePhase
	Waiting   Obstacle `json:",omitzero"` // to the next phase
	StartedAt time.Time
	Until     time.Time // alerts and rebuilds wait until then
	Expired   bool      `json:",omitempty"` // the leader has seen Until pass
	InReboot  bool      `json:",omitempty"` // it is part of a rolling reboot
	// Services are those that had allocations on the node at the start.
	Services []MaintainedService `json:",omitempty"`

	BootID        string // of the host, at the start
	Rebooted      bool   `json:",omitempty"` // the host has reported another since
	WasIneligible bool   `json:",omitempty"` // the node stays ineligible afterwards
	Index         uint64 // of the last state that is known to precede the reboot
	// Accepted has the IDs of the risks that were confirmed for a maintenance outside a rolling reboot.
	Accepted []string `json:",omitempty"`
}

// Obstacle is what an operation waits for.
type Obstacle struct {
	Text      string // a noun phrase, such as `job "web" to become healthy`
	Namespace string `json:",omitempty"` // set if Text names a job or volume
	JobID     string `json:",omitempty"`
}

// ServiceDowntime is how long a task group has had no allocation that receives traffic.
type ServiceDowntime struct {
	Namespace, JobID, TaskGroup string
	Name                        string // as in ServiceImpact
	Downtime                    time.Duration
	DownSince                   time.Time `json:",omitzero"` // set while it is down; not yet in Downtime
}

// MaintainedService is a task group that a maintenance affects.
type MaintainedService struct {
	ServiceDowntime
	Indexes []int32 // of its allocations on the node, at the start
	Serving int     // its allocations on all nodes that received traffic then
}

// RebootStatus is the status of a rolling reboot, or of one of its hosts.
type RebootStatus string

// The statuses. Only a host can be pending or skipped.
const (
	RebootPending  RebootStatus = "pending"
	RebootRunning  RebootStatus = "running"
	RebootComplete RebootStatus = "complete"
	RebootFailed   RebootStatus = "failed"
	RebootCanceled RebootStatus = "canceled"
	RebootSkipped  RebootStatus = "skipped"
)

// Reboot is a rolling reboot. The leader carries it out.
type Reboot struct {
	ID        cluster.ID
	Status    RebootStatus
	StartedAt time.Time
	EndedAt   time.Time `json:",omitzero"`
	Timeout   time.Duration
	Hosts     []RebootHost
	Services  []ServiceDowntime // the totals, without the running host
	Error     string            `json:",omitempty"` // why it failed
	// Waiting is what the next host's maintenance waits for, at most until Until. After a timeout, it is
	// what the reboot was waiting for.
	Waiting  Obstacle `json:",omitzero"`
	Until    time.Time
	Accepted []string `json:",omitempty"` // identifies the risks that Force has accepted
}

// RebootHost is one host of a rolling reboot.
type RebootHost struct {
	NodeID cluster.ID
	Node   string
	Status RebootStatus
	Reason string        `json:",omitempty"` // why it is skipped
	Took   time.Duration `json:",omitempty"` // from the start of its maintenance to its recovery
}

// HostBoot describes the current boot of a node's host.
type HostBoot struct {
	ID        string
	Required  bool   // its package manager asks for a reboot
	Rebooting bool   // the agent has requested one
	Refusal   string // why the agent cannot reboot the host, or ""
}

// Maintenance reads the nodes in maintenance and the last rolling reboot. It fails with CodeNotFound on
// servers up to version 0.4.0.
func (c *Client) Maintenance(ctx context.Context, q Query) (*MaintenanceStatus, Meta, error) {
	return read[*MaintenanceStatus](ctx, c, MaintenanceRead.Path, q)
}

// StartMaintenance starts a node's maintenance, and returns before the node is ready.
func (c *Client) StartMaintenance(ctx context.Context, node cluster.ID, req MaintenanceRequest) error {
	return c.write(ctx, MaintenanceStart.URL(node.String()), Query{}, req)
}

// EndMaintenance ends a node's maintenance, and returns before its services are back.
func (c *Client) EndMaintenance(ctx context.Context, node cluster.ID) error {
	return c.remove(ctx, MaintenanceEnd.URL(node.String()), Query{})
}

// StartReboot starts a rolling reboot, and returns it.
func (c *Client) StartReboot(ctx context.Context, req RebootRequest) (*Reboot, error) {
	return put[Reboot](ctx, c, RebootStart.Path, Query{}, req)
}

// CancelReboot stops the rolling reboot before its next host, or dismisses one that has failed.
func (c *Client) CancelReboot(ctx context.Context) error {
	return c.remove(ctx, RebootCancel.Path, Query{})
}
