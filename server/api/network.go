package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of the addresses that allocations with a network of their own have.
var (
	NetworkRead  = Route{Method: "GET", Path: "/v1/operator/network", Needs: ReadAgent, Global: true}
	NetworkWrite = Route{Method: "PUT", Path: "/v1/operator/network", Needs: WriteOperator, Kind: Write, Global: true}
	SelfSubnet   = Route{Method: "PUT", Path: "/v1/internal/node/{node}/subnet", Needs: ActAsNode, Kind: Write, Global: true}
)

func networkRoutes() []Route { return []Route{NetworkRead, NetworkWrite, SelfSubnet, NetworkTry} }

// NetworkView is which addresses allocations have.
type NetworkView struct {
	cluster.AddressRange            // nothing until the first network is wanted, or somebody says it
	Nodes                []NodePart // those that have a part of it, by their addresses
	ModifyIndex          uint64
}

// NodePart is the part of the addresses that a node gives to its allocations.
type NodePart struct {
	NodeID   cluster.ID
	NodeName string // "" for a node that is gone; its part is free
	cluster.AddressRange
}

// Network reads which addresses allocations have.
func (c *Client) Network(ctx context.Context) (NetworkView, error) {
	view, _, err := read[NetworkView](ctx, c, NetworkRead.Path, Query{})
	return view, err
}

// SetNetwork gives allocations other addresses. It is refused while one has a network of its own.
func (c *Client) SetNetwork(ctx context.Context, to cluster.AddressRange) error {
	_, err := c.Put(ctx, NetworkWrite.Path, Query{}, to, nil)
	return err
}

// Subnet is the part of the cluster's addresses that the calling node gives to its allocations. The same question again changes nothing.
func (c *Client) Subnet(ctx context.Context, node cluster.ID, req cluster.SubnetAsk) (subnet cluster.Subnet, err error) {
	_, err = c.Put(ctx, SelfSubnet.URL(node.String()), Query{}, req, &subnet)
	return subnet, err
}
