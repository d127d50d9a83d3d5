// This file stores the cluster's address range and the subnets of nodes.

package state

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// addressRangeRecord is the stored address range. Every subnet change also updates it, so that only
// one of two concurrent changes succeeds.
type addressRangeRecord struct {
	cluster.AddressRange
	Changes uint64 // number of subnet changes
}

// AddressRange returns the range of allocation addresses, or zero if none has been chosen yet.
func (sn *Snapshot) AddressRange() (cluster.AddressRange, error) {
	r, _, err := readMeta[addressRangeRecord](&sn.stateData, metakey.AddressRange)
	if r == nil || err != nil {
		return cluster.AddressRange{}, err
	}
	return r.AddressRange, nil
}

// AddressRangeKey returns the watch key for the address range and the subnets.
func AddressRangeKey() Key { return MetaKey(metakey.AddressRange) }

// Subnets returns the subnets of nodes, including deleted nodes whose subnets have not been
// reclaimed yet.
func (sn *Snapshot) Subnets() (map[cluster.ID]cluster.Subnet, error) {
	all := map[cluster.ID]cluster.Subnet{}
	for key := range sn.Metas(metakey.SubnetPrefix) {
		id, err := cluster.ParseID(strings.TrimPrefix(key, metakey.SubnetPrefix))
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeInternal, "read %q from the state: %w", key, err)
		}
		subnet, _, err := readMeta[cluster.Subnet](&sn.stateData, key)
		if err != nil {
			return nil, err
		}
		all[id] = *subnet
	}
	return all, nil
}

// AssignSubnet returns a node's subnet and the changes that store it, which are empty if nothing
// changes. used holds the subnets that other nodes announce. The first call also chooses the
// address range, using seed and avoiding the routes of all nodes.
func (sn *Snapshot) AssignSubnet(node cluster.ID, request cluster.SubnetRequest, used map[cluster.ID]cluster.Subnet, seed [32]byte, at int64) (cluster.Subnet, []MetaSwap, error) {
	if sn.Node(node) == nil {
		return cluster.Subnet{}, nil, cluster.Errorf(cluster.CodeNotFound, "assign a subnet to node %s: the node is not registered", node)
	}
	addressRange, err := sn.AddressRange()
	if err != nil {
		return cluster.Subnet{}, nil, err
	}
	if addressRange == (cluster.AddressRange{}) {
		for n := range sn.Nodes() {
			request.Routes = append(slices.Clip(request.Routes), n.Routes()...)
		}
		if addressRange, err = chooseRange(request, used, seed); err != nil {
			return cluster.Subnet{}, nil, err
		}
	}
	known, err := sn.Subnets()
	if err != nil {
		return cluster.Subnet{}, nil, err
	}
	nodes, gone := 0, map[cluster.ID]cluster.Subnet{}
	for range sn.Nodes() {
		nodes++
	}
	for id := range known {
		if sn.Node(id) == nil {
			gone[id] = cluster.Subnet{}
			delete(known, id)
		}
	}
	given, changed, err := addressRange.Assign(node, request.Have, known, used, nodes, at)
	if err != nil || len(changed) == 0 {
		return given, nil, err
	}
	maps.Copy(gone, changed)
	swaps, err := sn.putSubnets(addressRange, gone)
	return given, swaps, err
}

// chooseRange returns the range that nodes already use, as after a restore of an old backup.
// Otherwise it chooses one that avoids all known routes.
func chooseRange(request cluster.SubnetRequest, used map[cluster.ID]cluster.Subnet, seed [32]byte) (cluster.AddressRange, error) {
	if request.Have.Range.Check() == nil {
		return request.Have.Range, nil
	}
	for _, id := range slices.SortedFunc(maps.Keys(used), cluster.ID.Compare) {
		if used[id].Range.Check() == nil {
			return used[id].Range, nil
		}
	}
	return cluster.ChooseRange(seed, request.Routes)
}

// putSubnets returns the changes that store a range and subnets within it. Zero subnets are
// deleted.
func (sn *Snapshot) putSubnets(addressRange cluster.AddressRange, changed map[cluster.ID]cluster.Subnet) ([]MetaSwap, error) {
	next := addressRangeRecord{AddressRange: addressRange, Changes: 1}
	old, _, err := readMeta[addressRangeRecord](&sn.stateData, metakey.AddressRange)
	if err != nil {
		return nil, err
	}
	if old != nil {
		next.Changes += old.Changes
	}
	text, err := json.Marshal(next)
	if err != nil {
		return nil, err
	}
	swaps := []MetaSwap{{Key: metakey.AddressRange, Old: sn.Meta(metakey.AddressRange), New: text}}
	for _, id := range slices.SortedFunc(maps.Keys(changed), cluster.ID.Compare) {
		swap := MetaSwap{Key: metakey.SubnetPrefix + id.String(), Old: sn.Meta(metakey.SubnetPrefix + id.String())}
		if changed[id] != (cluster.Subnet{}) {
			if swap.New, err = json.Marshal(changed[id]); err != nil {
				return nil, err
			}
		}
		if swap.Old != nil || swap.New != nil {
			swaps = append(swaps, swap)
		}
	}
	return swaps, nil
}

// PutAddressRange returns the changes that store a new range and release all subnets. It fails
// while any allocation uses a bridge network.
func (sn *Snapshot) PutAddressRange(next cluster.AddressRange) ([]MetaSwap, error) {
	if err := next.Check(); err != nil {
		return nil, err
	}
	old, err := sn.AddressRange()
	if err != nil || old == next {
		return nil, err
	}
	for a := range sn.Allocs() {
		if group := a.Group(); group != nil && len(group.Networks) > 0 && group.Networks[0].Mode == cluster.NetworkBridge && a.Occupies() {
			return nil, cluster.Errorf(cluster.CodeRejected, "change the address range: allocation %s of job %q has an address in %s: stop all jobs with `mode = \"bridge\"` first", a.ID.Short(), a.JobID(), old)
		}
	}
	known, err := sn.Subnets()
	if err != nil {
		return nil, err
	}
	for id := range known {
		known[id] = cluster.Subnet{}
	}
	return sn.putSubnets(next, known)
}
