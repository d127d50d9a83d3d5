// This file implements the routes of port forwarding: choosing allocations, and reaching their nodes.

package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) portForwardEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.PortForwardTargets: {read: h.readForwardTargets},
		api.AllocPortForward:   {node: h.nodeOfPortForward, audit: "forward port"},
	}
}

func (h *apiHandler) nodeOfPortForward(r *request) (cluster.ID, error) {
	if id, err := r.pathID("alloc"); err == nil {
		if a := h.Core.Snapshot().Alloc(id); a != nil {
			r.subject = auditSubject{a.Namespace(), fmt.Sprintf("%s (%s) port %.40s", a.Name(), id.Short(), r.query.Get("port"))}
		}
	}
	return h.nodeOfAlloc(r)
}

// jobGroup is a task group of a job's current version.
type jobGroup struct {
	job   *cluster.Job
	group *cluster.TaskGroup
}

// matchGroups returns the groups that the name selects, and whether it is the name of a service.
func matchGroups(sn *state.Snapshot, namespace string, name api.ForwardName) (groups []jobGroup, service bool) {
	collect := func(matches func(*cluster.Job, *cluster.TaskGroup) bool) bool {
		for job := range sn.Jobs(namespace, "") {
			for i := range job.TaskGroups {
				if g := &job.TaskGroups[i]; (name.Group == "" || g.Name == name.Group) && matches(job, g) {
					groups = append(groups, jobGroup{job, g})
				}
			}
		}
		return len(groups) > 0
	}
	offers := func(job *cluster.Job, g *cluster.TaskGroup) bool {
		if slices.ContainsFunc(g.AllServices(), func(s *cluster.Service) bool { return s.Name == name.Name }) {
			return !job.Stop
		}
		if job.Offers(name.Name) { // only allocations show what an interpolated name stands for
			for a := range sn.AllocsByJob(job.Namespace, job.ID) {
				if a.TaskGroup == g.Name && !a.Terminal() && len(a.ServiceStatuses(sn.Node(a.NodeID), name.Name)) > 0 {
					return true
				}
			}
		}
		return false
	}
	hasAlias := func(job *cluster.Job, g *cluster.TaskGroup) bool {
		return !job.Stop && slices.ContainsFunc(g.Attachments(), func(a cluster.NetworkAttachment) bool {
			isNamed := func(block cluster.PublishedAlias) bool { return strings.EqualFold(block.Name, name.Name) }
			return slices.Contains(a.Aliases, strings.ToLower(name.Name)) || slices.ContainsFunc(g.PublishedAliases(a.Name), isNamed)
		})
	}
	if !name.Job && collect(offers) {
		return groups, true
	}
	if !collect(func(job *cluster.Job, _ *cluster.TaskGroup) bool { return job.ID == name.Name }) && !name.Job {
		collect(hasAlias)
	}
	return groups, false
}

func (h *apiHandler) readForwardTargets(r *request, sn *state.Snapshot) (readResult, error) {
	isJob, err := r.boolParam("job")
	if err != nil {
		return readResult{}, err
	}
	name := api.ForwardName{Name: r.query.Get("name"), Job: isJob, Group: r.query.Get("group")}
	if name.Name == "" || r.namespace == cluster.AllNamespaces {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "forward to a service: specify its name and one namespace")
	}
	groups, service := matchGroups(sn, r.namespace, name)
	if groups, err = h.permittedGroups(r, name, groups); err != nil {
		return readResult{}, err
	}
	targets := api.ForwardTargets{Resolved: name, Allocations: []cluster.ID{}}
	if !service {
		if len(groups) > 1 {
			var choices []string
			for _, g := range groups {
				choices = append(choices, fmt.Sprintf("group %q of job %q", g.group.Name, g.job.ID))
			}
			return readResult{}, cluster.Errorf(cluster.CodeInvalid, "forward to %.128q: it can mean %s: specify the job, and the group with -group", name.Name, strings.Join(choices, " or "))
		}
		targets.Resolved = api.ForwardName{Name: groups[0].job.ID, Job: true, Group: groups[0].group.Name}
	}
	var allocs []*cluster.Allocation
	for _, g := range groups {
		for a := range sn.AllocsByJob(g.job.Namespace, g.job.ID) {
			node := sn.Node(a.NodeID)
			usable := a.TaskGroup == g.group.Name && a.ClientStatus == cluster.ClientRunning && !a.Terminal() && node != nil && node.Alive()
			if usable && (!service || slices.ContainsFunc(a.ServiceStatuses(node, name.Name), func(s cluster.ServiceInstanceStatus) bool { return s.Behind })) {
				allocs = append(allocs, a)
			}
		}
	}
	// The order is stable, so that consecutive connections reach the same allocation.
	slices.SortFunc(allocs, func(a, b *cluster.Allocation) int {
		return cmp.Or(cmp.Compare(forwardRank(a), forwardRank(b)), cmp.Compare(a.Index, b.Index), cmp.Compare(a.CreateIndex, b.CreateIndex), a.ID.Compare(b.ID))
	})
	for _, a := range allocs {
		targets.Allocations = append(targets.Allocations, a.ID)
	}
	return staticResult(targets, state.TableKey(state.Allocs), state.TableKey(state.Jobs), state.TableKey(state.Nodes)), nil
}

// permittedGroups returns the groups in which the caller may run commands, and fails if there are
// none. The error names only a job that the caller may read.
func (h *apiHandler) permittedGroups(r *request, name api.ForwardName, groups []jobGroup) (permitted []jobGroup, err error) {
	for _, g := range groups {
		resource := acl.Resource{Namespace: g.job.Namespace, Job: g.job.ID}
		if r.authorizer.May(api.AllocExec, resource) {
			permitted = append(permitted, g)
		} else if err == nil && r.authorizer.May(api.ReadJob, resource) {
			err = h.requireCapability(r, api.AllocExec, resource)
		}
	}
	switch {
	case len(permitted) > 0:
		return permitted, nil
	case err != nil:
		return nil, err
	case name.Group != "":
		return nil, cluster.Errorf(cluster.CodeNotFound, "forward to %.128q: no such service or job with group %.128q in namespace %.128q", name.Name, name.Group, r.namespace)
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "forward to %.128q: no such service or job in namespace %.128q: see `cluster service list` and `cluster job status`", name.Name, r.namespace)
}

// forwardRank orders running allocations: healthy ones, then those that a deployment has not yet
// accepted, then unhealthy ones.
func forwardRank(a *cluster.Allocation) int {
	switch {
	case a.Health == cluster.HealthUnhealthy, a.Registered()&^a.Passing != 0, a.HasAilingTask():
		return 2
	case a.Canary(), a.Health == cluster.HealthUnknown && !a.DeploymentID.IsZero():
		return 1
	}
	return 0
}

// forwardAuditInterval is how long an audit entry of port forwarding also covers the caller's next
// connections to the same port. A connection pool would otherwise flush the audit log.
const forwardAuditInterval = 5 * time.Minute

// recentForwards remembers the audit entries of port forwarding. The zero value is ready to use.
type recentForwards struct {
	mu sync.Mutex
	at map[string]time.Time
}

func forwardKey(e *cluster.AuditEntry) string {
	return fmt.Sprintf("%q", []string{e.Who, e.Accessor, e.Through, e.Namespace, e.Object})
}

// covers reports whether a recent entry covers this one. If not, this one is remembered.
func (f *recentForwards) covers(e *cluster.AuditEntry, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.at, func(_ string, at time.Time) bool { return now.Sub(at) >= forwardAuditInterval })
	if _, recent := f.at[forwardKey(e)]; recent {
		return true
	}
	if f.at == nil {
		f.at = map[string]time.Time{}
	}
	f.at[forwardKey(e)] = now
	return false
}

// forget makes the next connection get its own entry.
func (f *recentForwards) forget(e *cluster.AuditEntry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.at, forwardKey(e))
}
