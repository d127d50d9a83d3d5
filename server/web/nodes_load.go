// This file implements the summary of each node's load.

package web

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// listLoads returns each node's allocation counts and reserved resources.
func listLoads(r *request, sn *state.Snapshot) (readResult, error) {
	limit := 0
	if text := r.query.Get("jobs"); text != "" {
		var err error
		if limit, err = strconv.Atoi(text); err != nil || limit < 0 {
			return readResult{}, cluster.Errorf(cluster.CodeInvalid, "read jobs %.100q: expected a number, 0 for all", text)
		}
	}
	return readResult{[]state.Key{state.TableKey(state.Allocs), state.TableKey(state.Nodes)}, func(api.Meta) (any, error) {
		loads := []api.NodeLoad{}
		for node := range sn.Nodes() {
			load := nodeLoad(r, sn, node.ID)
			if limit > 0 && len(load.Jobs) > limit {
				load.Jobs, load.MoreJobs = load.Jobs[:limit], len(load.Jobs)-limit
			}
			loads = append(loads, load)
		}
		return loads, nil
	}}, nil
}

func nodeLoad(r *request, sn *state.Snapshot, node cluster.ID) api.NodeLoad {
	load := api.NodeLoad{NodeID: node, Jobs: []api.JobLoad{}}
	at := map[cluster.JobKey]int{}
	for a := range sn.AllocsByNode(node) {
		if a.ClientStatus.Terminal() || !r.canList(allocResource(a)) {
			continue
		}
		key := cluster.JobKey{Namespace: a.Namespace(), ID: a.JobID()}
		i, known := at[key]
		if !known {
			i = len(load.Jobs)
			at[key] = i
			load.Jobs = append(load.Jobs, api.JobLoad{Namespace: key.Namespace, JobID: key.ID})
		}
		load.Instances++
		load.Jobs[i].Instances++
		if a.ClientStatus == cluster.ClientRunning {
			load.Running++
			load.Jobs[i].Running++
		}
		if g := a.Group(); g != nil {
			has := g.Resources()
			load.CPU, load.MemoryMB = load.CPU+has.CPU, load.MemoryMB+has.MemoryMB
		}
	}
	slices.SortFunc(load.Jobs, func(a, b api.JobLoad) int {
		return cmp.Or(strings.Compare(a.JobID, b.JobID), strings.Compare(a.Namespace, b.Namespace))
	})
	return load
}
