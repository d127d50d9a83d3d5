// This file implements the types and client of the network test.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// NetworkTry tests a node's packet path to and from bridge networks. It leaves no changes behind.
var NetworkTry = Route{Method: "GET", Path: "/v1/client/network", Needs: ReadNode, Kind: OnNode, Global: true}

// The results of a NetworkStep.
const (
	StepWorks   = "works"
	StepFails   = "fails"
	StepUntried = "untried" // not applicable, or an earlier step failed
)

// NetworkReport is the result of a node's network test.
type NetworkReport struct {
	NodeID   cluster.ID
	NodeName string
	// Wanted is whether allocations on the node use bridge networks. If not, the steps ran in
	// isolation and show what the node would support.
	Wanted bool
	Works  bool          // no required step failed
	Steps  []NetworkStep // in the order of a packet's path
}

// NetworkStep is the test of one part of the packet path.
type NetworkStep struct {
	Name   string
	Result string // StepWorks, StepFails or StepUntried
	Found  string // the observation, or the cause of a failure
	Advice string `json:",omitempty"` // the remedy for a failure
	Note   bool   `json:",omitempty"` // it works, but in an unusual way that users should know of
}

// TryNetwork runs the network test on a node. Failing steps take a few seconds.
func (c *Client) TryNetwork(ctx context.Context, node cluster.ID) (*NetworkReport, error) {
	out, _, err := read[*NetworkReport](ctx, c, NetworkTry.Path, Query{}.with("node_id", node.String()))
	return out, err
}
