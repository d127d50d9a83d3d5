// This file takes a rolling reboot from one host to the next.

package controller

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// hostWith returns the first host with that status of a reboot that is running, or nil.
func hostWith(r *api.Reboot, status api.RebootStatus) *api.RebootHost {
	if r == nil || r.Status != api.RebootRunning {
		return nil
	}
	if i := slices.IndexFunc(r.Hosts, func(h api.RebootHost) bool { return h.Status == status }); i >= 0 {
		return &r.Hosts[i]
	}
	return nil
}

// runningHost returns the host for which a running reboot has started the maintenance, or nil.
func (s *step) runningHost(m *api.Maintenance) *api.RebootHost {
	if host := hostWith(s.records.Reboot, api.RebootRunning); host != nil && host.NodeID == m.NodeID {
		return host
	}
	return nil
}

// finishHost records the result of the maintenance in the running reboot, if it is part of that. A
// failure, unless it is "", stops the reboot.
func (s *step) finishHost(m *api.Maintenance, failure string) {
	host, r := s.runningHost(m), s.records.Reboot
	if host == nil {
		return
	}
	if s.hasStayedUp(m) {
		s.discardAssumedDowntime(m)
	}
	r.Services, r.Until = addDowntime(r.Services, m.Services), s.now.Add(r.Timeout)
	host.Status, host.Took = api.RebootComplete, s.now.Sub(m.StartedAt)
	if failure != "" {
		host.Status = api.RebootFailed
		s.stopReboot(api.RebootFailed, failure)
	}
}

func (s *step) stopReboot(status api.RebootStatus, failure string) {
	r := s.records.Reboot
	r.Status, r.Error, r.EndedAt = status, failure, s.now
}

// advanceReboot starts the next host's maintenance once the previous host has recovered.
func (s *step) advanceReboot() {
	r := s.records.Reboot
	if r == nil || r.Status != api.RebootRunning || hostWith(r, api.RebootRunning) != nil {
		return
	}
	host := hostWith(r, api.RebootPending)
	switch {
	case host == nil:
		s.stopReboot(api.RebootComplete, "")
		return
	case !s.now.Before(r.Until): // also if the cluster was off, or is restored from a backup
		host.Status = api.RebootFailed
		s.stopReboot(api.RebootFailed, "node "+host.Node+" could not be prepared in time")
		return
	}
	if r.Waiting = s.startObstacle(host.NodeID); r.Waiting != (api.Obstacle{}) {
		return
	}
	host.Status = api.RebootRunning
	m := s.startMaintenance(host.NodeID, r.Timeout)
	m.InReboot, m.Phase = true, api.MaintenanceDraining
}

func (s *step) startObstacle(node cluster.ID) api.Obstacle {
	m, name := s.records.Of(node), s.nodeName(node)
	switch {
	case s.boots[node] == nil || s.isDown(node):
		return waitFor("node %s to respond", name)
	case m != nil && m.Phase == api.MaintenanceRecovering:
		return waitFor("node %s to recover from its maintenance", name)
	case s.isDrainedByUser(node):
		return waitFor("the drain of node %s to complete", name)
	}
	return s.unacceptedRisk(node)
}

// isDrainedByUser reports whether the node has a drain that is not part of a maintenance.
func (s *step) isDrainedByUser(node cluster.ID) bool {
	n := s.sn.Node(node)
	return n != nil && n.DrainStrategy != nil && s.records.Of(node) == nil
}
