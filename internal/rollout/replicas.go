// This file selects the allocations that stand for a job's replicas.

package rollout

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// Number returns the number of an allocation's replica, from 1.
func Number(a api.AllocListStub) int {
	index, _ := strconv.Atoi(strings.TrimSuffix(a.Name[strings.LastIndexByte(a.Name, '[')+1:], "]"))
	return index + 1
}

// slot identifies the replica that an allocation runs: its index or, in a system job, its node.
func slot(job *cluster.Job, a api.AllocListStub) string {
	if job.IsSystem() {
		return a.TaskGroup + "/" + a.NodeID.String()
	}
	return a.Name
}

// Latest returns the allocations that stand for a job's replicas, of any version: those that are
// not terminal, and for other replicas the newest one. They are sorted by replica.
func Latest(job *cluster.Job, allocs []api.AllocListStub) (latest []api.AllocListStub) {
	newest, live := map[string]api.AllocListStub{}, map[string]bool{}
	for _, a := range allocs {
		key := slot(job, a)
		live[key] = live[key] || !a.ClientStatus.Terminal()
		if a.CreateIndex >= newest[key].CreateIndex {
			newest[key] = a
		}
	}
	for _, a := range allocs {
		key, g := slot(job, a), job.Group(a.TaskGroup)
		if !a.ClientStatus.Terminal() || !live[key] && newest[key].ID == a.ID && g != nil && Number(a) <= g.Count {
			latest = append(latest, a)
		}
	}
	lists.Sort(latest, func(a, b api.AllocListStub) int {
		return cmp.Or(Number(a)-Number(b), cmp.Compare(a.CreateIndex, b.CreateIndex))
	})
	return latest
}

// OfVersion is Latest for the allocations of the job's version that have not been replaced. One
// that still runs beside its successor counts, because it stays if the successor fails.
func OfVersion(job *cluster.Job, allocs []api.AllocListStub) []api.AllocListStub {
	return Latest(job, slices.DeleteFunc(slices.Clone(allocs), func(a api.AllocListStub) bool {
		keepsRunning := a.DesiredStatus == cluster.DesiredRun && a.ClientStatus == cluster.ClientRunning
		return a.JobVersion != job.Version || !a.NextAllocation.IsZero() && !keepsRunning
	}))
}

// Current is OfVersion without the allocations that the servers have stopped or given up.
func Current(job *cluster.Job, allocs []api.AllocListStub) []api.AllocListStub {
	return OfVersion(job, slices.DeleteFunc(slices.Clone(allocs), func(a api.AllocListStub) bool {
		return a.DesiredStatus != cluster.DesiredRun || a.ClientStatus == cluster.ClientLost
	}))
}

// IsLive reports whether the allocation is pending or running, on a reachable node.
func IsLive(a api.AllocListStub) bool {
	return !a.ClientStatus.Terminal() && a.ClientStatus != cluster.ClientUnknown
}

// IsStopping reports whether the servers have stopped the allocation, and its node has yet to.
func IsStopping(a api.AllocListStub) bool { return IsLive(a) && a.DesiredStatus != cluster.DesiredRun }
