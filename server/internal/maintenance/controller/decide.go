// This file decides the leader's next step.

package controller

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

// The time that services and replicas get after a maintenance has ended. Only a rolling reboot, whose
// timeout is meant for that too, can exceed the maximum.
const minRecoveryTime, maxRecoveryTime = 5 * time.Minute, api.DefaultMaintenanceTimeout

// Planner answers what the scheduler would do.
type Planner interface {
	CanDrain(*state.Snapshot, cluster.JobKey) bool
	IsHandingOver(*state.Snapshot, *cluster.Node, time.Time) bool
	Return(*state.Snapshot, cluster.JobKey, cluster.ID) *cluster.Evaluation
}

// observation is everything that a decision depends on.
type observation struct {
	now     time.Time
	sn      *state.Snapshot
	members map[cluster.ID]cluster.Member
	servers []api.ServerHealth
	boots   map[cluster.ID]*api.HostBoot // of the hosts that have responded
	refused map[cluster.ID]error         // why an agent did not reboot its host in the previous step
	removed func(cluster.ID) bool        // from the cluster
	planner Planner
	// nodeEvals returns evaluations of the jobs that a change of the node affects.
	nodeEvals func(*state.Snapshot, *cluster.Node, time.Time) []cluster.Evaluation
}

// step is a decision. Its commands and calls follow from the stored records, so they are right even if
// the new records conflict with a request.
type step struct {
	observation
	records   *api.MaintenanceStatus // to store
	commands  []state.Command
	reboot    *api.Maintenance // the host to reboot, or nil
	successor cluster.ID       // the server to hand leadership to, or zero
}

// newStep returns a step that changes nothing.
func newStep(o observation) *step { return &step{observation: o, records: maintenance.Read(o.sn)} }

func decide(o observation) *step {
	s := newStep(o)
	for _, m := range s.records.Nodes {
		s.act(&m)
	}
	var kept []api.Maintenance
	for _, m := range s.records.Nodes {
		if s.advance(&m) {
			kept = append(kept, m)
		}
	}
	s.records.Nodes = kept
	s.advanceReboot()
	return s
}

// act adds what the stored record calls for.
func (s *step) act(m *api.Maintenance) {
	at, n := s.now.UnixNano(), s.sn.Node(m.NodeID)
	event := func(message string) *cluster.NodeEvent {
		return &cluster.NodeEvent{Message: message, Subsystem: "Drain", Timestamp: s.now.UTC().Format(time.RFC3339)}
	}
	switch boot := s.boots[m.NodeID]; {
	case s.needsDrain(m):
		s.commands = append(s.commands, &state.DrainNode{At: at, ID: n.ID, Spec: &cluster.DrainSpec{IgnoreSystemJobs: true},
			Meta: map[string]string{"message": "maintenance"}, Event: event("Node maintenance started")})
	case s.needsUndrain(m):
		s.commands = append(s.commands, &state.DrainNode{At: at, ID: n.ID, MarkEligible: !m.WasIneligible,
			Event: event("Node maintenance ended"), Evals: s.nodeEvals(s.sn, n, s.now)})
	case m.Phase == api.MaintenanceRecovering:
		if evals := s.returnEvals(m); len(evals) > 0 {
			s.commands = append(s.commands, &state.UpsertEvals{At: at, Evals: evals})
		}
	case m.Phase == api.MaintenanceRebooting && s.runningHost(m) != nil && s.now.Before(m.Until) && s.refused[m.NodeID] == nil &&
		boot != nil && boot.ID == m.BootID && !boot.Rebooting && s.unacceptedRisk(m.NodeID) == api.Obstacle{}:
		s.reboot = m
	}
	if to := s.successorOf(m); !to.IsZero() {
		s.successor = to
	}
}

// needsDrain reports whether the node's drain has neither started nor completed.
func (s *step) needsDrain(m *api.Maintenance) bool {
	n := s.sn.Node(m.NodeID)
	if n == nil || n.DrainStrategy != nil || m.Phase == api.MaintenanceRecovering {
		return false
	}
	for a := range s.sn.AllocsByNode(n.ID) {
		if !a.Terminal() && a.Job.Type != cluster.JobTypeSystem {
			return true
		}
	}
	return n.SchedulingEligibility == cluster.NodeEligible
}

// needsUndrain reports whether the node is not yet as it was before its maintenance, which has ended.
func (s *step) needsUndrain(m *api.Maintenance) bool {
	n := s.sn.Node(m.NodeID)
	return n != nil && m.Phase == api.MaintenanceRecovering &&
		(n.DrainStrategy != nil || !m.WasIneligible && n.SchedulingEligibility != cluster.NodeEligible)
}

func (s *step) returnEvals(m *api.Maintenance) (evals []cluster.Evaluation) {
	for _, job := range jobsOf(m) {
		if eval := s.planner.Return(s.sn, job, m.NodeID); eval != nil {
			evals = append(evals, *eval)
		}
	}
	return evals
}

// successorOf returns the server that should lead instead of the node, or zero.
func (s *step) successorOf(m *api.Maintenance) cluster.ID {
	if server := s.server(m.NodeID); server == nil || !server.Leader || m.Phase == api.MaintenanceRecovering {
		return cluster.ID{}
	}
	for _, other := range s.servers {
		if other.Voter && other.Healthy && !s.mayBeOff(other.ID) {
			return other.ID
		}
	}
	return cluster.ID{}
}

// server returns the health of a Raft peer, or nil for another node.
func (s *step) server(id cluster.ID) *api.ServerHealth {
	if i := slices.IndexFunc(s.servers, func(h api.ServerHealth) bool { return h.ID == id }); i >= 0 {
		return &s.servers[i]
	}
	return nil
}

// mayBeOff reports whether the node is in a maintenance that has not ended.
func (s *step) mayBeOff(id cluster.ID) bool {
	m := s.records.Of(id)
	return m != nil && m.Phase != api.MaintenanceRecovering
}

// hasDeparted reports whether the node has left the cluster, or was purged while it was down. A server
// that autopilot has dropped from Raft has not, because it can return.
func (s *step) hasDeparted(id cluster.ID) bool {
	member := s.members[id]
	canReturn := member.Server && !member.Left && member.State != cluster.MemberLeft
	return s.sn.Node(id) == nil && s.server(id) == nil && s.isDown(id) && !canReturn
}

// advance updates a record, and reports whether it is still needed.
func (s *step) advance(m *api.Maintenance) (keep bool) {
	switch boot := s.boots[m.NodeID]; {
	case s.removed(m.NodeID), s.hasDeparted(m.NodeID):
		s.finishHost(m, fmt.Sprintf("node %s was removed from the cluster", m.Node))
		return false
	case m.Phase == api.MaintenanceRecovering:
	case boot != nil && boot.ID != m.BootID:
		m.Rebooted = true
		s.end(m)
	case s.refused[m.NodeID] != nil:
		s.finishHost(m, fmt.Sprintf("node %s did not reboot its host: %v", m.Node, s.refused[m.NodeID]))
		s.end(m)
	case m.InReboot && s.runningHost(m) == nil && (m.Phase == api.MaintenanceDraining || boot != nil && !boot.Rebooting): // the reboot has stopped
		s.end(m)
	}
	m.Waiting = s.obstacle(m)
	switch overdue := !s.now.Before(m.Until); {
	case m.Phase == api.MaintenanceRecovering && m.Waiting == api.Obstacle{}:
		s.stopAwaiting(m)
		s.trackDowntime(m)
		s.finishHost(m, "")
		return false
	case overdue:
		s.expire(m)
	}
	if m.Phase == api.MaintenanceDraining && m.Waiting == (api.Obstacle{}) {
		s.finishDraining(m)
	}
	s.trackDowntime(m)
	return m.Phase != api.MaintenanceRecovering || s.now.Before(m.Until) || s.needsUndrain(m)
}

// end starts the recovery.
func (s *step) end(m *api.Maintenance) {
	m.Phase = api.MaintenanceRecovering
	if least := s.now.Add(minRecoveryTime); m.Until.Before(least) {
		m.Until = least
	}
	if most := s.now.Add(maxRecoveryTime); m.Until.After(most) && s.runningHost(m) == nil {
		m.Until = most
	}
}

func (s *step) finishDraining(m *api.Maintenance) {
	switch {
	case !m.InReboot:
		m.Phase, m.Index = api.MaintenanceReady, s.sn.Index()
	case s.runningHost(m) != nil:
		m.Phase, m.Index, m.Until = api.MaintenanceRebooting, s.sn.Index(), s.now.Add(s.records.Reboot.Timeout)
		m.Waiting = s.obstacle(m)
	}
}

// stopAwaiting ends the wait for the node. The evaluations replace the allocations that have waited for it.
func (s *step) stopAwaiting(m *api.Maintenance) {
	if n := s.sn.Node(m.NodeID); n != nil && (s.isDown(n.ID) || !n.Ready()) && !m.Expired {
		s.commands = append(s.commands, &state.UpsertEvals{At: s.now.UnixNano(), Evals: s.nodeEvals(s.sn, n, s.now)})
	}
	m.Expired = true
}

// expire also fails the rolling reboot that the maintenance is part of.
func (s *step) expire(m *api.Maintenance) {
	s.stopAwaiting(m)
	if s.runningHost(m) == nil {
		return
	}
	failure := map[api.MaintenancePhase]string{
		api.MaintenanceDraining:   " could not be prepared in time",
		api.MaintenanceRebooting:  " did not return in time",
		api.MaintenanceRecovering: " did not recover in time",
	}[m.Phase]
	if s.hasStayedUp(m) {
		failure = " did not shut down in time"
	}
	s.finishHost(m, "node "+m.Node+failure)
	s.records.Reboot.Waiting = m.Waiting
}

// hasStayedUp reports whether the host should reboot, but still responds from the same boot.
func (s *step) hasStayedUp(m *api.Maintenance) bool {
	boot := s.boots[m.NodeID]
	return m.Phase == api.MaintenanceRebooting && boot != nil && boot.ID == m.BootID
}
