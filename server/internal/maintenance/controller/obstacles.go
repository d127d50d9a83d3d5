// This file finds what a maintenance waits for, and what it would put at risk.

package controller

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
)

func waitFor(format string, args ...any) api.Obstacle {
	return api.Obstacle{Text: fmt.Sprintf(format, args...)}
}

func waitForJob(job cluster.JobKey, predicate string) api.Obstacle {
	return api.Obstacle{Text: fmt.Sprintf("job %q %s", job.ID, predicate), Namespace: job.Namespace, JobID: job.ID}
}

func waitForVolume(v *cluster.Volume, predicate string) api.Obstacle {
	return api.Obstacle{Text: fmt.Sprintf("volume %q %s", v.Name, predicate), Namespace: v.Namespace}
}

// obstacle returns what keeps the maintenance in its phase, or zero.
func (s *step) obstacle(m *api.Maintenance) api.Obstacle {
	switch boot := s.boots[m.NodeID]; {
	case m.Phase == api.MaintenanceDraining:
		return s.drainObstacle(m)
	case m.Phase == api.MaintenanceRecovering:
		return s.recoveryObstacle(m)
	case m.Phase == api.MaintenanceReady:
		return api.Obstacle{}
	case boot != nil && !boot.Rebooting && s.runningHost(m) != nil:
		return cmp.Or(s.unacceptedRisk(m.NodeID), waitFor("the host to shut down"))
	case boot != nil:
		return waitFor("the host to shut down")
	}
	return waitFor("the host to return")
}

func (s *step) drainObstacle(m *api.Maintenance) api.Obstacle {
	switch n := s.sn.Node(m.NodeID); {
	case !s.successorOf(m).IsZero():
		return waitFor("another server to become the leader")
	case s.needsDrain(m):
		return waitFor("the drain to start")
	case n != nil && s.planner.IsHandingOver(s.sn, n, s.now):
		return waitFor("the virtual IP and the shared volumes to be handed over")
	}
	for _, set := range replicas.Sets(s.sn) {
		if v := set.SwitchingFrom(m.NodeID, s.now); v != nil {
			return waitForVolume(v, "to switch over")
		}
	}
	for _, job := range jobsOf(m) {
		if s.isMoving(job) || s.planner.CanDrain(s.sn, job) {
			return waitForJob(job, "to move")
		}
	}
	if obstacle := s.serviceObstacle(m); obstacle != (api.Obstacle{}) {
		return obstacle
	}
	if !m.InReboot {
		return firstRemedy(s.risksExcept(m.NodeID, m.Accepted))
	}
	if s.boots[m.NodeID] == nil {
		return waitFor("the node's agent to respond")
	}
	return s.unacceptedRisk(m.NodeID)
}

func (s *step) recoveryObstacle(m *api.Maintenance) api.Obstacle {
	n, server, member := s.sn.Node(m.NodeID), s.server(m.NodeID), s.members[m.NodeID]
	switch {
	case s.needsUndrain(m):
		return waitFor("the drain to end")
	case !m.Rebooted && s.isDown(m.NodeID): // a user has stopped waiting for it
		return api.Obstacle{}
	case s.isDown(m.NodeID), n != nil && n.Status != cluster.NodeStatusReady:
		return waitFor("the node to become ready")
	case server != nil && !server.Healthy:
		return waitFor("the server to catch up")
	case member.YieldsVirtualIP != "" && !m.WasIneligible:
		return waitFor("the ingress to be ready for the virtual IP")
	}
	for _, v := range s.replicatedVolumesOn(m.NodeID) {
		own, peer := v.Replication.Pair(v.Replication.On(m.NodeID).ID)
		if !own.CanTakeOver() || peer != nil && !peer.NodeDown && !(isConnected(own) && isConnected(peer) && peer.CanTakeOver()) {
			return waitForVolume(v, "to synchronize")
		}
	}
	if obstacle := s.serviceObstacle(m); obstacle != (api.Obstacle{}) {
		return obstacle
	}
	for _, job := range jobsOf(m) {
		if s.isMoving(job) || s.planner.Return(s.sn, job, m.NodeID) != nil {
			return waitForJob(job, "to move back")
		}
	}
	return api.Obstacle{}
}

func isConnected(r *cluster.Replica) bool { return r.Status.Connection == cluster.ConnectionConnected }

// isDown is the leader's verdict, and that of gossip, which also knows servers without a client.
func (s *step) isDown(id cluster.ID) bool {
	n := s.sn.Node(id)
	return n != nil && !n.Alive() || s.members != nil && s.members[id].State != cluster.MemberAlive
}

// replicatedVolumesOn returns the volumes with data in a replica on the node.
func (s *step) replicatedVolumesOn(node cluster.ID) (all []*cluster.Volume) {
	for v := range s.sn.Volumes(cluster.AllNamespaces) {
		if r := v.Replication; r != nil && r.Formatted && r.On(node) != nil && v.State != cluster.VolumeUnavailable {
			all = append(all, replicas.Load(s.sn, v))
		}
	}
	return all
}

// isMoving reports whether the job is about to be scheduled, or has an allocation that is stopping, or
// whose health the next move waits for.
func (s *step) isMoving(job cluster.JobKey) bool {
	for e := range s.sn.EvalsByJob(job.Namespace, job.ID) {
		if e.Status == cluster.EvalPending && (e.WaitUntil <= s.now.UnixNano() || e.TriggeredBy == cluster.TriggerRebalance) {
			return true
		}
	}
	for a := range s.sn.AllocsByJob(job.Namespace, job.ID) {
		n := s.sn.Node(a.NodeID)
		stopping := a.ServerTerminal() && a.Occupies()
		if n != nil && n.Alive() && (stopping || awaitsHealth(a)) {
			return true
		}
	}
	return false
}

// awaitsHealth reports whether the allocation's node has yet to decide its health. It does so by a deadline.
func awaitsHealth(a *cluster.Allocation) bool {
	if a.Terminal() || a.Health != cluster.HealthUnknown || a.Job.Type != cluster.JobTypeService {
		return false
	}
	if u := a.Group().Update; !a.DeploymentID.IsZero() {
		return u != nil && u.HealthCheck != cluster.HealthCheckManual
	}
	return a.Group().Migrate != nil
}

// serviceObstacle names a service that has fewer working allocations than at the start, or is zero.
func (s *step) serviceObstacle(m *api.Maintenance) api.Obstacle {
	for i := range m.Services {
		if service := &m.Services[i]; s.countServing(m, service.ServiceDowntime) < s.wantServing(service) {
			return waitForJob(cluster.JobKey{Namespace: service.Namespace, ID: service.JobID}, "to become healthy")
		}
	}
	return api.Obstacle{}
}

// risk is something that is unavailable while a node is off, and needs a confirmation.
type risk struct {
	id          string
	consequence string       // a sentence without a period
	remedy      api.Obstacle // what ends it
}

// risks counts the other nodes in maintenance as off.
func (s *step) risks(node cluster.ID) (all []risk) {
	voters, remaining, name := 0, 0, s.nodeName(node)
	for _, server := range s.servers {
		if server.Voter {
			voters++
		}
		if server.Voter && server.Healthy && server.ID != node && !s.mayBeOff(server.ID) {
			remaining++
		}
	}
	if server := s.server(node); server != nil && server.Voter && 2*remaining <= voters {
		consequence := fmt.Sprintf("without node %s, %d of %d servers would work: the cluster would have no quorum, so nothing could be "+
			"changed or rescheduled", name, remaining, voters)
		if voters == 1 {
			consequence = fmt.Sprintf("node %s is the only server: while it is off, nothing can be changed or rescheduled", name)
		}
		all = append(all, risk{node.String() + "/quorum", consequence, waitFor("enough other servers to keep the quorum")})
	}
	for _, v := range s.replicatedVolumesOn(node) {
		r := v.Replication
		if _, peer := r.Pair(r.On(node).ID); r.DependsOn(node) || peer != nil && s.mayBeOff(peer.NodeID) {
			all = append(all, risk{node.String() + "/" + v.ID.String(),
				fmt.Sprintf("node %s has the only current, available replica of volume %q: the volume would be unavailable", name, v.Name),
				waitForVolume(v, "to have a second current replica")})
		}
	}
	return all
}

// unacceptedRisk returns the remedy of a risk that the rolling reboot was not started with, or zero.
func (s *step) unacceptedRisk(node cluster.ID) api.Obstacle {
	return firstRemedy(s.risksExcept(node, s.records.Reboot.Accepted))
}

func (s *step) risksExcept(node cluster.ID, accepted []string) []risk {
	return slices.DeleteFunc(s.risks(node), func(r risk) bool { return slices.Contains(accepted, r.id) })
}

func firstRemedy(risks []risk) api.Obstacle {
	if len(risks) == 0 {
		return api.Obstacle{}
	}
	return risks[0].remedy
}
