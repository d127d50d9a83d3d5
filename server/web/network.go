// This file implements the routes for the cluster's address range and node subnets.

package web

import (
	"cmp"
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// subnetAssigner assigns subnets to nodes. A backend may implement it.
type subnetAssigner interface {
	AssignSubnet(context.Context, cluster.ID, cluster.SubnetRequest) (cluster.Subnet, error)
}

func (h *apiHandler) networkEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.NetworkRead:   {read: readNetwork},
		api.NetworkWrite:  {write: h.writeNetwork, audit: "write address range"},
		api.SelfSubnet:    {write: h.assignSubnet},
		api.NetworkTry:    {node: h.nodeOfQuery},
		api.NodeFactsRead: {node: memberOfQuery},
	}
}

func readNetwork(_ *request, sn *state.Snapshot) (readResult, error) {
	view, err := networkView(sn)
	return staticResult(view, state.AddressRangeKey()), err
}

func networkView(sn *state.Snapshot) (api.NetworkView, error) {
	view := api.NetworkView{Nodes: []api.NodePart{}, ModifyIndex: sn.KeyIndex(state.AddressRangeKey())}
	var err error
	if view.AddressRange, err = sn.AddressRange(); err != nil {
		return view, err
	}
	subnets, err := sn.Subnets()
	if err != nil {
		return view, err
	}
	for id, subnet := range subnets {
		part := api.NodePart{NodeID: id, AddressRange: subnet.AddressRange}
		if node := sn.Node(id); node != nil {
			part.NodeName = node.Name
		}
		view.Nodes = append(view.Nodes, part)
	}
	slices.SortFunc(view.Nodes, func(a, b api.NodePart) int {
		return cmp.Or(a.IPv4.Addr().Compare(b.IPv4.Addr()), a.IPv6.Addr().Compare(b.IPv6.Addr()), a.NodeID.Compare(b.NodeID))
	})
	return view, nil
}

func (h *apiHandler) writeNetwork(r *request) (writeResult, error) {
	var to cluster.AddressRange
	if err := r.decode("address range", &to); err != nil {
		return writeResult{}, err
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		swaps, err := sn.PutAddressRange(to)
		if err != nil || len(swaps) == 0 {
			return writeResult{index: sn.Index()}, err
		}
		result, err := h.applySwap(r, swaps...)
		return writeResult{index: result.Index}, err
	})
}

func (h *apiHandler) assignSubnet(r *request) (writeResult, error) {
	var ask cluster.SubnetRequest
	if err := r.decode("subnet request", &ask); err != nil {
		return writeResult{}, err
	}
	leader, ok := h.Core.(subnetAssigner)
	if !ok {
		return writeResult{}, cluster.Errorf(cluster.CodeUnavailable, "assign node subnet: not supported by this server")
	}
	given, err := leader.AssignSubnet(r.Context(), r.caller.Node, ask)
	return writeResult{value: given}, err
}
