// This file decides about users' requests.

package controller

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func rejected(format string, args ...any) error {
	return cluster.Errorf(cluster.CodeRejected, format, args...)
}

func checkTimeout(timeout time.Duration) error {
	if timeout <= 0 || timeout > api.MaxMaintenanceTimeout {
		return cluster.Errorf(cluster.CodeInvalid, "read timeout %s: expected a positive duration of at most %d days", timeout, api.MaxMaintenanceTimeout/(24*time.Hour))
	}
	return nil
}

// confirmationError has one line for each risk.
func confirmationError(risks []risk) error {
	var lines []string
	for _, r := range risks {
		lines = append(lines, r.consequence)
	}
	return cluster.ErrorConfirmationRequired.Errorf(cluster.CodeRejected, "%s", strings.Join(lines, "\n"))
}

// checkAvailable returns why the node's maintenance cannot start. unreachable is the error of its agent.
func (s *step) checkAvailable(node cluster.ID, unreachable error) error {
	switch name := s.nodeName(node); {
	case s.removed(node) || s.sn.Node(node) == nil && s.server(node) == nil:
		return cluster.Errorf(cluster.CodeNotFound, "node %s not found", name)
	case s.isDown(node):
		return rejected("node %s is down: start it first", name)
	case cluster.CodeOf(unreachable) == cluster.CodeNotFound:
		return cluster.NeedsUpgrade("node %s runs version %s, which does not support this feature: upgrade it first", name, s.members[node].Version)
	case s.boots[node] == nil:
		return rejected("node %s does not respond: %v", name, unreachable)
	case s.isDrainedByUser(node):
		return rejected("node %s is draining: wait for that, or cancel it with `cluster node drain -disable %s`", name, cluster.ShellWord(name))
	}
	return nil
}

// startMaintenance returns the node's record, which it creates or extends.
func (s *step) startMaintenance(node cluster.ID, timeout time.Duration) *api.Maintenance {
	switch m := s.records.Of(node); {
	case m == nil:
		s.records.Nodes = append(s.records.Nodes, s.newMaintenance(node, timeout))
	case m.Phase == api.MaintenanceRecovering: // the same services are still displaced
		m.Phase, m.BootID, m.Rebooted, m.InReboot, m.Index = api.MaintenanceDraining, s.boots[node].ID, false, false, s.sn.Index()
		s.addServices(m) // the node has accepted allocations meanwhile
	}
	m := s.records.Of(node)
	m.Until, m.Expired = s.now.Add(timeout), false
	return m
}

func (s *step) requestMaintenance(node cluster.ID, req api.MaintenanceRequest, unreachable error) error {
	req.Timeout = cmp.Or(req.Timeout, api.DefaultMaintenanceTimeout)
	if err := checkTimeout(req.Timeout); err != nil {
		return err
	}
	if m := s.records.Of(node); m != nil && s.runningHost(m) != nil {
		return rejected("node %s is being rebooted: follow that with `cluster node reboot -monitor`", m.Node)
	}
	var accepted []string
	if s.mayBeOff(node) {
		accepted = s.records.Of(node).Accepted
	} else if err := s.checkAvailable(node, unreachable); err != nil {
		return err
	}
	if risks := s.risksExcept(node, accepted); !s.isDown(node) { // otherwise only the timeout changes
		if len(risks) > 0 && !req.Force {
			return confirmationError(risks)
		}
		for _, r := range risks {
			accepted = append(accepted, r.id)
		}
	}
	s.startMaintenance(node, req.Timeout).Accepted = accepted
	return nil
}

// requestEnd also cancels a rolling reboot that the node's maintenance is part of.
func (s *step) requestEnd(node cluster.ID) error {
	m := s.records.Of(node)
	if m == nil {
		return rejected("node %s is not in maintenance", s.nodeName(node))
	}
	if s.runningHost(m) != nil {
		s.cancelReboot()
	}
	if m.Phase == api.MaintenanceRecovering { // a second request stops waiting
		m.Until = s.now
		return nil
	}
	s.end(m)
	m.Expired = m.Expired || s.isDown(node)
	return nil
}

func (s *step) cancelReboot() {
	r := s.records.Reboot
	if host := hostWith(r, api.RebootRunning); host != nil {
		host.Status, r.Services = api.RebootCanceled, addDowntime(r.Services, s.records.Of(host.NodeID).Services)
	}
	s.stopReboot(api.RebootCanceled, r.Error)
}

func (s *step) requestCancel() error {
	if r := s.records.Reboot; r == nil || r.Status != api.RebootRunning && r.Status != api.RebootFailed {
		return rejected("no reboot is in progress")
	}
	s.cancelReboot()
	return nil
}

// allNodes returns the members of the cluster by name, except that the leader is last. Leadership then
// changes only once.
func (s *step) allNodes() (all []cluster.ID) {
	for n := range s.sn.Nodes() {
		all = append(all, n.ID)
	}
	for _, server := range s.servers {
		if s.sn.Node(server.ID) == nil {
			all = append(all, server.ID)
		}
	}
	leads := func(id cluster.ID) bool { return s.server(id) != nil && s.server(id).Leader }
	lists.Sort(all, func(a, b cluster.ID) int {
		return cmp.Or(lists.CompareBool(leads(a), leads(b)), strings.Compare(s.nodeName(a), s.nodeName(b)), a.Compare(b))
	})
	return slices.DeleteFunc(all, func(id cluster.ID) bool { return s.removed(id) || s.members[id].Left })
}

// targets returns the nodes of a request, without duplicates.
func (s *step) targets(req api.RebootRequest) (nodes []cluster.ID) {
	if req.All {
		return s.allNodes()
	}
	for _, id := range req.Nodes {
		if !slices.Contains(nodes, id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// requestReboot checks all hosts before it touches any.
func (s *step) requestReboot(id cluster.ID, req api.RebootRequest, unreachable map[cluster.ID]error) error {
	req.Timeout = cmp.Or(req.Timeout, api.DefaultRebootTimeout)
	if err := checkTimeout(req.Timeout); err != nil {
		return err
	}
	if req.All == (len(req.Nodes) > 0) {
		return cluster.Errorf(cluster.CodeInvalid, "specify either Nodes or All")
	}
	if r := s.records.Reboot; r != nil && r.Status == api.RebootRunning {
		return rejected("another reboot is in progress: follow it with `cluster node reboot -monitor`, or stop it with -cancel")
	}
	r := &api.Reboot{ID: id, Status: api.RebootRunning, StartedAt: s.now, Timeout: req.Timeout, Until: s.now.Add(req.Timeout)}
	var risks []risk
	var refusals []string
	refusing := map[string][]string{} // the names of the nodes, by their agents' reason
	for _, node := range s.targets(req) {
		host := api.RebootHost{NodeID: node, Node: s.nodeName(node), Status: api.RebootSkipped}
		switch boot, err := s.boots[node], s.checkAvailable(node, unreachable[node]); {
		case req.All && s.isDown(node):
			host.Reason = "it is down"
		case req.IfRequired && boot != nil && !boot.Required:
			host.Reason = "it needs no reboot"
		case err != nil:
			refusals = append(refusals, err.Error())
		case boot.Refusal != "":
			refusing[boot.Refusal] = append(refusing[boot.Refusal], host.Node)
		default:
			host.Status, risks = api.RebootPending, append(risks, s.risks(node)...)
		}
		r.Hosts = append(r.Hosts, host)
	}
	for _, reason := range slices.Sorted(maps.Keys(refusing)) {
		refusals = append(refusals, strings.Join(refusing[reason], ", ")+": "+reason)
	}
	switch {
	case len(refusals) > 0:
		return rejected("no host was rebooted: %s", strings.Join(refusals, "\n"))
	case len(risks) > 0 && !req.Force:
		return confirmationError(risks)
	}
	for _, accepted := range risks {
		r.Accepted = append(r.Accepted, accepted.id)
	}
	s.records.Reboot = r
	return nil
}
