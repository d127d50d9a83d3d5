package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of the address range for bridge networks.
var (
	NetworkRead  = Route{Method: "GET", Path: "/v1/operator/network", Needs: ReadAgent, Global: true}
	NetworkWrite = Route{Method: "PUT", Path: "/v1/operator/network", Needs: WriteOperator, Kind: Write, Global: true}
	SelfSubnet   = Route{Method: "PUT", Path: "/v1/internal/node/{node}/subnet", Needs: ActAsNode, Kind: Write, Global: true}
)

func networkRoutes() []Route {
	return []Route{NetworkRead, NetworkWrite, SelfSubnet, NetworkTry, NodeFactsRead}
}

// NetworkView is the cluster's address range and its node subnets.
type NetworkView struct {
	cluster.AddressRange            // zero until it is set or first needed
	Nodes                []NodePart // sorted by address
	ModifyIndex          uint64
}

// NodePart is a node's subnet.
type NodePart struct {
	NodeID   cluster.ID
	NodeName string // "" if the node is gone, which frees its subnet
	cluster.AddressRange
}

// Network reads the address range and the node subnets.
func (c *Client) Network(ctx context.Context) (NetworkView, error) {
	view, _, err := read[NetworkView](ctx, c, NetworkRead.Path, Query{})
	return view, err
}

// SetNetwork changes the address range. It fails while any allocation has a bridge network.
func (c *Client) SetNetwork(ctx context.Context, to cluster.AddressRange) error {
	return c.write(ctx, NetworkWrite.Path, Query{}, to)
}

// Subnet returns the calling node's subnet, and assigns one if needed. It is idempotent.
func (c *Client) Subnet(ctx context.Context, node cluster.ID, req cluster.SubnetRequest) (subnet cluster.Subnet, err error) {
	_, err = c.Put(ctx, SelfSubnet.URL(node.String()), Query{}, req, &subnet)
	return subnet, err
}
