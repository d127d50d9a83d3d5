// Package maintenance stores which nodes are in maintenance, and the last rolling reboot. The scheduler,
// the replica policy and the problem list read that. Package controller changes it.
package maintenance

import (
	"bytes"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Changed returns the key that blocking reads of the records wait for.
func Changed() state.Key { return state.MetasKey(metakey.MaintenancePrefix) }

const (
	nodesKey  = metakey.MaintenancePrefix + "nodes"  // []api.Maintenance; absent if that is empty
	rebootKey = metakey.MaintenancePrefix + "reboot" // api.Reboot
)

func decode[T any](sn *state.Snapshot, key string) (value T) {
	if text := sn.Meta(key); text != nil {
		_ = json.Unmarshal(text, &value) // Swap has encoded it
	}
	return value
}

// Nodes returns a copy of the records of the nodes in maintenance.
func Nodes(sn *state.Snapshot) []api.Maintenance { return decode[[]api.Maintenance](sn, nodesKey) }

// Read returns a copy of all records.
func Read(sn *state.Snapshot) *api.MaintenanceStatus {
	return &api.MaintenanceStatus{Nodes: Nodes(sn), Reboot: decode[*api.Reboot](sn, rebootKey)}
}

// Of returns a copy of the node's record, or nil.
func Of(sn *state.Snapshot, node cluster.ID) *api.Maintenance {
	return (&api.MaintenanceStatus{Nodes: Nodes(sn)}).Of(node)
}

// IsAwaited reports whether the node is in maintenance, and the time stated for that has not passed.
func IsAwaited(sn *state.Snapshot, node cluster.ID) bool {
	m := Of(sn, node)
	return m != nil && !m.Expired
}

// Swap returns the compare-and-swap of all records, and whether that changes any.
func Swap(sn *state.Snapshot, next *api.MaintenanceStatus) (swaps []state.MetaSwap, changed bool) {
	add := func(key string, value any, exists bool) {
		swap := state.MetaSwap{Key: key, Old: sn.Meta(key)}
		if exists {
			swap.New, _ = json.Marshal(value) // the types have only plain fields
		}
		swaps, changed = append(swaps, swap), changed || !bytes.Equal(swap.Old, swap.New)
	}
	add(nodesKey, next.Nodes, len(next.Nodes) > 0)
	add(rebootKey, next.Reboot, next.Reboot != nil)
	return swaps, changed
}

// CheckSchedulingChange returns an error if the node's drain and eligibility belong to its maintenance.
func CheckSchedulingChange(sn *state.Snapshot, node cluster.ID) error {
	m := Of(sn, node)
	if m == nil {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "change the drain or eligibility of node %s: it is in maintenance: end that first with "+
		"`cluster node maintain -end %s`", m.Node, cluster.ShellWord(m.Node))
}
