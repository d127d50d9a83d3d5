package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// ServiceInstanceStatus is the status of one service instance: whether it receives traffic, and if
// not, why.
type ServiceInstanceStatus struct {
	Namespace   string
	ServiceName string
	JobID       string
	TaskGroup   string
	AllocID     ID
	NodeID      ID
	NodeName    string
	Address     string // "" while it has none
	Port        int
	Behind      bool
	Unchecked   bool `json:",omitempty"` // it has no health check
	// a container's HEALTHCHECK is failing, which need not remove it from the service
	Ailing bool           `json:",omitempty"`
	Reason NotReadyReason `json:",omitempty"` // "" if it receives traffic
	Why    string         `json:",omitempty"` // the reason in detail, for display
	// ContainerName is the allocation's name in its project, such as shop/web-2, or "".
	ContainerName string `json:",omitempty"`
}

// NotReadyReason is the reason why a service instance receives no traffic.
type NotReadyReason string

// Reasons for not receiving traffic.
const (
	AbsentStarting NotReadyReason = "starting"
	AbsentCheck    NotReadyReason = "check"    // a health check is failing; its node has the result
	AbsentEnding   NotReadyReason = "ending"   // stopping: it gets no new connections, and open ones can finish
	AbsentDraining NotReadyReason = "draining" // stopping because its node is draining
	AbsentEnded    NotReadyReason = "ended"    // stopped, and not replaced
	AbsentNode     NotReadyReason = "node"     // its node is unreachable
	AbsentAddress  NotReadyReason = "address"  // it has no address for the service's address_mode
	AbsentDeleted  NotReadyReason = "deleted"  // a user deleted its registration
)

// Offers reports whether the job might have a service with that name. Only nodes can resolve
// interpolated names.
func (j *Job) Offers(name string) bool {
	for i := range j.TaskGroups {
		if slices.ContainsFunc(j.TaskGroups[i].AllServices(), func(s *Service) bool { return s.Name == name || strings.Contains(s.Name, "${") }) {
			return true
		}
	}
	return false
}

// ServiceStatuses returns the status of the allocation's services with that name, usually at most
// one. n is nil if the node was removed.
func (a *Allocation) ServiceStatuses(n *Node, name string) (all []ServiceInstanceStatus) {
	a.eachService(n, func(i int, s *Service, owner string, scope func() Scope) {
		r := a.registration(s, owner, scope(), n)
		if r.ServiceName != name {
			return
		}
		one := ServiceInstanceStatus{Namespace: r.Namespace, ServiceName: r.ServiceName, JobID: r.JobID, TaskGroup: a.TaskGroup, AllocID: a.ID, NodeID: a.NodeID,
			NodeName: a.NodeName, Address: r.Address, Port: r.Port}
		if a.Job.ProjectName() != "" {
			one.ContainerName = a.ContainerName("")
		}
		one.Reason, one.Why = a.notReadyReason(n, s, owner, i)
		if one.Reason == "" && r.Address == "" {
			one.Reason, one.Why = AbsentAddress, fmt.Sprintf("no address for address_mode %q", cmp.Or(s.AddressMode, AddressAuto))
		}
		one.Behind, one.Unchecked = one.Reason == "", len(s.Checks) == 0 && !a.Group().hasConfiguredGate(i) && !a.Group().HasReadinessProbe()
		one.Ailing = slices.ContainsFunc(a.TaskStates, func(t TaskState) bool { return t.State == TaskRunning && t.summarizeEvents().healthcheckFailing != nil })
		all = append(all, one)
	})
	return all
}

// HasAilingTask reports whether a main task is not running or not ready, or a container's health
// check is failing.
func (a *Allocation) HasAilingTask() bool {
	return slices.ContainsFunc(a.TaskStates, func(t TaskState) bool {
		if t.State == TaskRunning {
			return t.Starting || t.NotReady || t.summarizeEvents().healthcheckFailing != nil
		}
		task := a.Group().Task(t.Name)
		return task != nil && task.Lifecycle == nil
	})
}

// notReadyReason explains why the allocation's service with that index gets no new connections, or
// returns "" if it does.
func (a *Allocation) notReadyReason(n *Node, s *Service, owner string, number int) (NotReadyReason, string) {
	about := a.Details()
	with := func(text, more string) string {
		if more == "" {
			return text
		}
		return text + ": " + more
	}
	switch {
	case a.ClientStatus == ClientLost:
		return AbsentNode, with("its node was lost", about.ClientDescription)
	case a.ClientStatus.Terminal():
		return AbsentEnded, with("stopped", about.ClientDescription)
	case a.ServerTerminal() && n != nil && n.DrainStrategy != nil:
		return AbsentDraining, "stopping because its node is draining"
	case a.ServerTerminal():
		return AbsentEnding, with("stopping", about.DesiredDescription)
	case n == nil:
		return AbsentNode, "its node was removed"
	case a.ClientStatus == ClientUnknown, n.Status == NodeStatusDown:
		return AbsentNode, "its node is unreachable"
	case a.ClientStatus == ClientPending:
		return AbsentStarting, with("starting", about.ClientDescription)
	case hasServiceBit(about.Deregistered, number):
		return AbsentDeleted, "its registration was deleted; update the job or replace the allocation to register it again"
	case !hasServiceBit(a.Registered(), number):
		return AbsentStarting, fmt.Sprintf("task %q is not running", owner)
	case !hasServiceBit(a.Passing, number) && a.awaitsReadiness():
		_, text, failing := a.unreadyReason()
		if failing {
			return AbsentCheck, text
		}
		return AbsentStarting, text
	case !hasServiceBit(a.Passing, number) && len(s.Checks) > 0:
		return AbsentCheck, "a health check is failing"
	case !hasServiceBit(a.Passing, number) && a.Group().isGatedService(number):
		return AbsentCheck, "its container is not healthy"
	case !hasServiceBit(a.Passing, number):
		return AbsentStarting, "its node has not registered it yet"
	}
	return "", ""
}
