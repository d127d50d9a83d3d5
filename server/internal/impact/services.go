// This file compares the allocations of each service before and after a simulation.

package impact

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// service is a task group of a service or system job that has running allocations. Batch jobs are left
// out: the scheduler runs them again, and no user waits for them to respond.
type service struct {
	job     *cluster.Job
	group   string
	name    string
	running []*cluster.Allocation
}

func isRunning(sn *state.Snapshot, a *cluster.Allocation) bool {
	return a.ClientStatus == cluster.ClientRunning && !a.ServerTerminal() && isAlive(sn, a.NodeID)
}

// runningServices returns the services by namespace and name.
func runningServices(sn *state.Snapshot) (all []*service) {
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		if job.Stop || job.IsBatch() || job.IsBackupTest() || job.Meta[cluster.MetaComposeOneOff] != "" {
			continue
		}
		byGroup := map[string]*service{}
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			if !isRunning(sn, a) || job.Group(a.TaskGroup) == nil {
				continue
			}
			if byGroup[a.TaskGroup] == nil {
				byGroup[a.TaskGroup] = &service{job: job, group: a.TaskGroup, name: ServiceName(job, a.TaskGroup)}
				all = append(all, byGroup[a.TaskGroup])
			}
			byGroup[a.TaskGroup].running = append(byGroup[a.TaskGroup].running, a)
		}
	}
	lists.SortStable(all, func(a, b *service) int {
		return cmp.Or(strings.Compare(a.job.Namespace, b.job.Namespace), strings.Compare(a.name, b.name))
	})
	return all
}

// ServiceName returns PROJECT/SERVICE or the job's ID, and adds the group if the job has several.
func ServiceName(job *cluster.Job, group string) string {
	name := job.DisplayName()
	if len(job.TaskGroups) > 1 {
		name += "." + group
	}
	return name
}

// outcomeOrder lists the outcomes, the worst first.
var outcomeOrder = []api.Outcome{api.OutcomeStaysDown, api.OutcomeDegraded, api.OutcomeFailsOver, api.OutcomeUnaffected}

func (s *scenario) serviceImpacts() []api.ServiceImpact {
	all := make([]api.ServiceImpact, len(s.services))
	for i, one := range s.services {
		all[i] = s.serviceImpact(one)
	}
	s.dependencies.markDependents(all)
	lists.SortStable(all, func(a, b api.ServiceImpact) int {
		return slices.Index(outcomeOrder, a.Outcome) - slices.Index(outcomeOrder, b.Outcome)
	})
	return all
}

func (s *scenario) serviceImpact(one *service) api.ServiceImpact {
	out := api.ServiceImpact{Namespace: one.job.Namespace, JobID: one.job.ID, TaskGroup: one.group, Project: syncjob.ProjectOf(one.job),
		Name: one.name, Outcome: api.OutcomeUnaffected, Running: len(one.running)}
	var why *explanation
	for _, a := range one.running {
		if a.NodeID == s.id {
			out.OnNode++
		}
		f := s.fateOf(a)
		switch {
		case f.why != nil:
			why = cmp.Or(why, f.why)
		case f.successor == nil:
			out.RunningAfter++
		default:
			out.Outcome = api.OutcomeFailsOver
			s.addReplacement(&out, a, f.successor)
		}
	}
	switch {
	case why == nil:
		return out
	case out.RunningAfter == 0:
		out.Outcome = api.OutcomeStaysDown
	case why == runsEverywhere:
		return out
	default:
		out.Outcome = api.OutcomeDegraded
	}
	out.Reason, out.Remedy, out.Command = why.reason, why.remedy, why.command
	return out
}

// fate is what becomes of an allocation. It keeps running if both fields are nil.
type fate struct {
	successor *cluster.Allocation
	why       *explanation // why it stops without a working replacement
}

func (s *scenario) fateOf(a *cluster.Allocation) fate {
	if a.NodeID != s.id && !s.after.Alloc(a.ID).Terminal() {
		return fate{why: s.whyStalled(a)}
	}
	next := s.successorOf(a)
	if next == nil {
		return fate{why: s.whyNotReplaced(a)}
	}
	if why := cmp.Or(s.whyImageIsMissing(next), s.whyStalled(next)); why != nil {
		return fate{why: why}
	}
	return fate{successor: next}
}

// successorOf returns the allocation that has replaced a, or nil. A replacement can itself be replaced,
// as by preemption.
func (s *scenario) successorOf(a *cluster.Allocation) *cluster.Allocation {
	for a = s.after.Alloc(a.ID); a != nil; {
		a = s.after.Alloc(a.Details().NextAllocation)
		if a != nil && !a.Terminal() && a.NodeID != s.id && isAlive(s.after, a.NodeID) {
			return a
		}
	}
	return nil
}

func (s *scenario) addReplacement(out *api.ServiceImpact, old, next *cluster.Allocation) {
	out.To = append(out.To, next.NodeName)
	if before := s.Snapshot.Alloc(next.ID); before == nil || !isRunning(s.Snapshot, before) { // an update may have started it already
		out.RunningAfter++
	}
	out.Delay = max(out.Delay, time.Unix(0, next.CreateTime).Sub(s.Now).Round(time.Second))
	after := next.PortsOn(s.after.Node(next.NodeID))
	for _, from := range old.PortsOn(s.Snapshot.Node(old.NodeID)) {
		i := slices.IndexFunc(after, func(p cluster.AllocatedPort) bool { return p.Label == from.Label })
		if i < 0 || !isStatic(old.Group(), from.Label) {
			continue
		}
		if change := (api.AddressChange{From: hostPort(from), To: hostPort(after[i])}); change.From != change.To && !slices.Contains(out.Addresses, change) {
			out.Addresses = append(out.Addresses, change)
		}
	}
}

// isStatic reports whether the port has a fixed number. Clients find a dynamic one by service discovery.
func isStatic(g *cluster.TaskGroup, label string) bool {
	return slices.ContainsFunc(g.Networks, func(n cluster.Network) bool {
		return slices.ContainsFunc(n.ReservedPorts, func(p cluster.Port) bool { return p.Label == label })
	})
}

func hostPort(p cluster.AllocatedPort) string {
	return net.JoinHostPort(p.HostIP, strconv.Itoa(int(p.Value)))
}
