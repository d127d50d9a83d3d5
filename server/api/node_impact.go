// This file implements the types and client of the prediction of what a node's loss or drain stops.

package api

import (
	"context"
	"net/url"
	"time"

	"github.com/cluster/cluster/cluster"
)

// NodesImpact predicts, for each node that is up, what its sudden loss would do. ?node=ID selects one
// node, and with that, ?drain=true predicts its drain instead. It changes nothing, and does not block.
// Without ?node, it fails with CodeTooLarge if the nodes times the running allocations exceed 100,000.
var NodesImpact = Route{Method: "GET", Path: "/v1/nodes/impact", Needs: ReadNode, Global: true}

func nodeImpactRoutes() []Route { return []Route{NodesImpact} }

// NodeImpact is the prediction for one node. It has only the jobs and volumes that the caller may read.
type NodeImpact struct {
	NodeID cluster.ID
	Node   string // its name
	// Outage is set if anything would stay down: a service, also a hidden one, the quorum or the ingress.
	Outage   bool
	Quorum   *ClusterImpact  `json:",omitempty"` // nil unless it is a voting server
	Ingress  *ClusterImpact  `json:",omitempty"` // nil unless it runs the ingress
	Services []ServiceImpact // all running service and system groups, the worst outcome first
	Volumes  []VolumeImpact  `json:",omitempty"` // those whose only current copy is on the node
	Hidden   int             `json:",omitempty"` // the services that stay down, and that the caller may not read
}

// ClusterImpact is the effect on the quorum or the ingress.
type ClusterImpact struct {
	Lost   bool
	Reason string // what happens, in one phrase; also if it is not lost
	Remedy string `json:",omitempty"`
}

// Outcome is what becomes of a service.
type Outcome string

// The outcomes.
const (
	OutcomeUnaffected Outcome = "unaffected"
	OutcomeFailsOver  Outcome = "fails-over" // all its allocations on the node are replaced on others
	OutcomeDegraded   Outcome = "degraded"   // some are not replaced, but others keep running
	OutcomeStaysDown  Outcome = "stays-down" // none runs, or a service that it depends on stays down
)

// ServiceImpact is the effect on one task group.
type ServiceImpact struct {
	Namespace, JobID, TaskGroup string
	Project                     string `json:",omitempty"`
	Name                        string // as its users know it, such as "shop/db"
	Outcome                     Outcome
	Running                     int      // its allocations now, on all nodes
	OnNode                      int      // those among them on the node
	RunningAfter                int      // those that would run once the cluster has reacted
	To                          []string `json:",omitempty"` // the node name of each replacement
	// Delay is how long the last replacement waits on purpose, as for stop_on_client_after or a claim's expiry.
	Delay time.Duration `json:",omitempty"`
	// Reason says in plain words why it does not fail over, such as `its volume "data" is on this node`.
	Reason  string `json:",omitempty"`
	Remedy  string `json:",omitempty"`
	Command string `json:",omitempty"` // the command that Remedy refers to
	// DependsOn is the Name of the service that stays down, if that is the only reason.
	DependsOn string `json:",omitempty"`
	// DependsOnJob is the job of that service. Both are empty if the caller may not read it.
	DependsOnJob cluster.JobKey `json:",omitzero"`
	// Addresses lists its published ports that would be on another address.
	Addresses []AddressChange `json:",omitempty"`
}

// AddressChange is a published port that moves. Both are host:port.
type AddressChange struct{ From, To string }

// VolumeImpact is data that would be lost if the node never returned.
type VolumeImpact struct {
	Namespace, Name string
	ID              cluster.ID `json:",omitzero"` // zero unless it is a dynamic volume
	// BackedUpAt is the time of its last backup that is stored on another host; zero if there is none.
	BackedUpAt time.Time `json:",omitzero"`
	Reason     string    `json:",omitempty"` // why a newer backup, or a replica, does not count
	Remedy     string    `json:",omitempty"`
	Command    string    `json:",omitempty"`
}

// NodeImpacts predicts the loss of a node, or of each node in the order of their names if the ID is zero.
// It fails with CodeNotFound on servers up to version 0.4.0.
func (c *Client) NodeImpacts(ctx context.Context, node cluster.ID, q Query) ([]NodeImpact, error) {
	if !node.IsZero() {
		q.Params = url.Values{"node": {node.String()}}
	}
	out, _, err := read[[]NodeImpact](ctx, c, NodesImpact.Path, q)
	return out, err
}

// DrainImpact predicts a node's drain. Allocations that are not replaced are stopped at its deadline.
func (c *Client) DrainImpact(ctx context.Context, node cluster.ID, q Query) (*NodeImpact, error) {
	q.Params = url.Values{"node": {node.String()}, "drain": {"true"}}
	out, _, err := read[[]NodeImpact](ctx, c, NodesImpact.Path, q)
	if err != nil {
		return nil, err
	}
	if len(out) != 1 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "predict drain of node %s: the node is not up", node.Short())
	}
	return &out[0], nil
}
