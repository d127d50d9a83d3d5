package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Offering is an instance that offers a service, or is to, and whether who calls the service by name may be led there.
type Offering struct {
	Namespace   string
	ServiceName string
	JobID       string
	TaskGroup   string
	AllocID     ID
	NodeID      ID
	NodeName    string
	Address     string // where others reach it; "" as long as it has none
	Port        int
	Behind      bool
	Unchecked   bool    `json:",omitempty"` // it has no check: nobody knows whether it works
	Ailing      bool    `json:",omitempty"` // its container does not pass the HEALTHCHECK of its image, which keeps nobody away
	Reason      Absence `json:",omitempty"` // "" if it is behind the service
	Why         string  `json:",omitempty"` // the same for people, with what is known
}

// Absence is why an instance is not behind its service.
type Absence string

// The reasons.
const (
	AbsentStarting Absence = "starting"
	AbsentCheck    Absence = "check"    // one of the service does not pass; its node knows the answer
	AbsentEnding   Absence = "ending"   // it gets no new connections, and those that are open may end
	AbsentDraining Absence = "draining" // likewise, as its node is emptied
	AbsentEnded    Absence = "ended"    // and nothing has taken its place
	AbsentNode     Absence = "node"     // which is not heard of
	AbsentAddress  Absence = "address"  // it has none of the kind that the service asks for
)

// Offers reports whether the job may have a service of that name: only nodes know all names.
func (j *Job) Offers(name string) bool {
	for i := range j.TaskGroups {
		if slices.ContainsFunc(j.TaskGroups[i].AllServices(), func(s *Service) bool { return s.Name == name || strings.Contains(s.Name, "${") }) {
			return true
		}
	}
	return false
}

// Offerings are the services of that name that the allocation offers, or is to: mostly one or none. A nil node is one that is not known any more.
func (a *Allocation) Offerings(n *Node, name string) (all []Offering) {
	a.eachService(n, func(i int, s *Service, owner string, scope func() Scope) {
		r := a.registration(s, owner, scope(), n)
		if r.ServiceName != name {
			return
		}
		one := Offering{Namespace: r.Namespace, ServiceName: r.ServiceName, JobID: r.JobID, TaskGroup: a.TaskGroup, AllocID: a.ID, NodeID: a.NodeID,
			NodeName: a.NodeName, Address: r.Address, Port: r.Port}
		one.Reason, one.Why = a.notReadyReason(n, s, owner, i)
		if one.Reason == "" && r.Address == "" {
			one.Reason, one.Why = AbsentAddress, fmt.Sprintf("no address for address_mode %q", cmp.Or(s.AddressMode, AddressAuto))
		}
		one.Behind, one.Unchecked = one.Reason == "", len(s.Checks) == 0
		one.Ailing = slices.ContainsFunc(a.TaskStates, func(t TaskState) bool { return t.State == TaskRunning && t.summarizeEvents().healthcheckFailing != nil })
		all = append(all, one)
	})
	return all
}

// notReadyReason is why the allocation's service of that number gets no new connections, "" if it does.
func (a *Allocation) notReadyReason(n *Node, s *Service, owner string, number int) (Absence, string) {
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
	case !hasServiceBit(a.Registered(), number):
		return AbsentStarting, fmt.Sprintf("task %q is not running", owner)
	case !hasServiceBit(a.Passing, number) && len(s.Checks) > 0:
		return AbsentCheck, "a health check is failing"
	case !hasServiceBit(a.Passing, number):
		return AbsentStarting, "its node has not registered it yet"
	}
	return "", ""
}
