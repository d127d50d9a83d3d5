// This file gives the pods of earlier job versions the Services, routes and policy of the current one. In
// Kubernetes those do not depend on a rollout, so a new protection must not wait for one that is slow or stuck.

package web

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// followsCurrentJob reports whether the allocation is a long-running pod of a Kubernetes workload.
func followsCurrentJob(a *cluster.Allocation) bool {
	return a.Job != nil && a.Job.Meta[cluster.MetaKubeObject] != "" && !a.Job.IsBatch()
}

// withCurrentTraffic returns a copy of such an allocation with the services, aliases and network policy of the
// current job, which can be nil. It returns a itself if there is nothing to take.
func withCurrentTraffic(a *cluster.Allocation, current *cluster.Job) *cluster.Allocation {
	if current == nil || current.CreateIndex != a.Job.CreateIndex || current.Version <= a.Job.Version || a.ClientStatus.Terminal() {
		return a
	}
	old, now := a.Group(), current.Group(a.TaskGroup)
	if old == nil || now == nil || (len(old.Attachments()) == 0) != (len(now.Attachments()) == 0) { // one is on the host network
		return a
	}
	next, job := *a, *a.Job
	next.Job, job.TaskGroups = &job, slices.Clone(job.TaskGroups)
	g := job.Group(a.TaskGroup)
	g.Services, g.Aliases, g.NetworkPolicy = slices.Clone(now.Services), slices.Clone(now.Aliases), now.NetworkPolicy
	keepTargetPorts(g, old)
	return &next
}

// keepTargetPorts leads the connections to the ports that the old pod listens on. Each port of a route has one
// service, so a single difference is a port that has moved.
func keepTargetPorts(g, old *cluster.TaskGroup) {
	lacks := func(services []cluster.Service) func(cluster.Service) bool {
		return func(s cluster.Service) bool {
			return !slices.ContainsFunc(services, func(other cluster.Service) bool { return other.PortLabel == s.PortLabel })
		}
	}
	if from, to := slices.IndexFunc(old.Services, lacks(g.Services)), slices.IndexFunc(g.Services, lacks(old.Services)); from >= 0 && to >= 0 {
		g.Services[to].PortLabel = old.Services[from].PortLabel
	}
	for i, alias := range g.Aliases {
		g.Aliases[i].Ports = slices.Clone(alias.Ports)
		for _, before := range old.Aliases {
			for _, was := range before.Ports {
				if k := slices.IndexFunc(alias.Ports, func(p cluster.AliasPort) bool { return p.Port == was.Port && p.Protocol == was.Protocol }); k >= 0 && before.Name == alias.Name {
					g.Aliases[i].Ports[k].To = cmp.Or(was.To, was.Port)
				}
			}
		}
	}
}
