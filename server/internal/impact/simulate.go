// This file runs the leader's policies on a fork of the state, and plays the part of the other nodes.

package impact

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/shares"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

const (
	// maxRounds limits a simulation. A failover takes about five rounds, and each timer two more.
	maxRounds = 500
	// horizon is how far the simulated time advances. A later replacement counts as none.
	horizon = time.Hour
)

// scenario is the loss or the drain of one node.
type scenario struct {
	*predictor
	host
	drain      bool
	leaderless bool // the servers lose their quorum

	after *state.Snapshot // once the cluster has reacted; set by simulate
}

// simulation is the state of scenario.simulate.
type simulation struct {
	*scenario
	fork    *state.Fork
	planner *planner.Simulation
	now     time.Time
	next    time.Time // when the next timer expires, or zero
	timers  replicas.Timers
	ids     uint32

	replicated map[cluster.ID]bool // the volumes that had a replica on the node
}

// simulate sets s.after.
func (s *scenario) simulate(ctx context.Context) error {
	s.after = s.Snapshot
	node := s.Snapshot.Node(s.id)
	if node == nil || s.leaderless {
		return ctx.Err()
	}
	fork := s.Snapshot.Fork()
	m := &simulation{scenario: s, fork: fork, planner: planner.NewSimulation(fork, s.Members, s.Understood, s.Logger), now: s.Now,
		replicated: map[cluster.ID]bool{}}
	for _, v := range s.managedVolumes {
		if v.Replication != nil && v.Replication.On(s.id) != nil {
			m.replicated[v.ID] = true
		}
	}
	if err := m.takeOut(node); err != nil {
		return err
	}
	for range maxRounds {
		before := fork.Snapshot()
		if err := m.round(ctx); err != nil {
			return err
		}
		if s.after = fork.Snapshot(); s.after != before {
			continue
		}
		if !m.next.After(m.now) || m.next.Sub(s.Now) > horizon || !m.awaitsReplacement() {
			return nil
		}
		m.now = m.next
	}
	return fmt.Errorf("the simulation has not settled after %d rounds, which is a bug", maxRounds)
}

// takeOut marks the node down, or starts a drain whose deadline has passed.
func (m *simulation) takeOut(node *cluster.Node) error {
	evals := planner.EvalsForNode(m.Snapshot, node, m.now)
	if m.drain {
		return m.apply(&state.DrainNode{At: m.now.UnixNano(), ID: node.ID, Spec: &cluster.DrainSpec{Deadline: -1}, Evals: evals})
	}
	return m.apply(&state.NodeStatus{At: m.now.UnixNano(), ID: node.ID, Status: cluster.AbsentStatus(m.Snapshot.AllocsByNode(node.ID)), Evals: evals})
}

func (m *simulation) apply(c state.Command) error {
	_, err := m.fork.Apply(c)
	return err
}

// newID returns an ID that is unique in the fork.
func (m *simulation) newID() cluster.ID {
	m.ids++
	var seed [16]byte
	binary.BigEndian.PutUint64(seed[:], m.Snapshot.Index())
	return cluster.IDFrom(seed, m.ids)
}

func (m *simulation) wakeAt(at time.Time) {
	if !at.IsZero() {
		m.next = planner.Earlier(m.next, at)
	}
}

// round runs each policy once. The scheduler comes first, because it does not wait for other nodes.
func (m *simulation) round(ctx context.Context) (err error) {
	if m.next, err = m.planner.Round(ctx, m.now, m.now.Sub(m.Now)); err != nil {
		return err
	}
	return errors.Join(m.finishStops(), m.runReplicas(), m.runShares())
}

// awaitsReplacement reports whether an allocation of the node has no successor yet. Otherwise no timer
// matters.
func (m *simulation) awaitsReplacement() bool {
	for a := range m.Snapshot.AllocsByNode(m.id) {
		if !a.Terminal() && !a.Job.IsSystem() && m.after.Alloc(a.ID).Details().NextAllocation.IsZero() {
			return true
		}
	}
	return false
}

// finishStops has the live nodes report that their stopped allocations have exited.
func (m *simulation) finishStops() error {
	sn, report := m.fork.Snapshot(), &state.ReportAllocs{At: m.now.UnixNano()}
	for a := range sn.Allocs() {
		if a.ServerTerminal() && a.Occupies() && isAlive(sn, a.NodeID) {
			report.Updates = append(report.Updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientComplete})
		}
	}
	if len(report.Updates) == 0 {
		return nil
	}
	return m.apply(report)
}

// runReplicas is one round of the leader's loop for replicated volumes, after the nodes have carried out
// its requests of the previous round. It skips the sets that had no replica on the node.
func (m *simulation) runReplicas() error {
	if len(m.replicated) == 0 {
		return nil
	}
	round := replicas.Round{Now: m.now, NewID: m.newID, Previous: m.timers}
	for _, set := range replicas.Sets(m.fork.Snapshot()) {
		if !slices.ContainsFunc(set.Volumes, func(v *cluster.Volume) bool { return m.replicated[v.ID] }) {
			continue
		}
		acted := false
		for _, v := range set.Volumes {
			acted = m.actAsNodes(v) || acted
		}
		if !acted { // otherwise the leader decides in the next round, on what is stored
			round.Decide(set)
		}
		if c := replicas.Command(m.fork.Snapshot(), set.Volumes, m.now, m.newID); c != nil {
			if err := m.apply(c); err != nil {
				return err
			}
		}
	}
	m.timers = round.Timers
	m.wakeAt(round.Next)
	return nil
}

// actAsNodes changes a replicated volume as the nodes of its replicas would, and reports whether they did
// anything. Package arbiter refuses what they may not do.
func (m *simulation) actAsNodes(v *cluster.Volume) bool {
	propose := func(node cluster.ID, kind arbiter.Kind) bool {
		r := v.Replication
		next, err := arbiter.Apply(r, arbiter.Propose(kind, r, r.On(node).ID, arbiter.Local{}), m.now.UnixNano())
		if err != nil || r.On(node).NodeDown {
			return false
		}
		v.Replication = next
		return true
	}
	r := v.Replication
	if lost := r.On(m.id); lost != nil && lost.NodeDown {
		if _, peer := r.Pair(lost.ID); peer != nil && peer.Status.Connection == cluster.ConnectionConnected {
			peer.Status.Connection, peer.Status.PeerDisk = cluster.ConnectionConnecting, ""
			propose(peer.NodeID, arbiter.Claim) // only a primary may continue on its own
			return true
		}
	}
	switch {
	case r.Failover:
		propose(r.Target, arbiter.Claim)
	case !r.Target.IsZero():
		propose(r.Primary, arbiter.HandOver)
	case r.Replacement != nil && propose(r.Primary, arbiter.Replace):
		peer := r.Replacement.NodeID
		if propose(peer, arbiter.JoinBehind) && propose(peer, arbiter.MarkInSync) && propose(r.Primary, arbiter.Readmit) {
			for i := range v.Replication.Replicas {
				v.Replication.Replicas[i].Status.DRBDState = cluster.DRBDState{
					Disk: cluster.DiskUpToDate, PeerDisk: cluster.DiskUpToDate, Connection: cluster.ConnectionConnected}
			}
		}
	}
	return v.Replication != r
}

// runShares is one round of the leader's loop for shared volumes.
func (m *simulation) runShares() error {
	sn := m.fork.Snapshot()
	round := &shares.Round{Snapshot: sn, Silent: func(cluster.ID) time.Duration { return m.now.Sub(m.Now) }}
	for _, v := range slices.DeleteFunc(shares.Volumes(sn), func(v *cluster.Volume) bool { return v.Share == nil }) {
		change, _ := round.Decide(v)
		if c := change.Command(m.now, m.newID); c != nil {
			if err := m.apply(c); err != nil {
				return err
			}
		}
	}
	if round.Next > 0 {
		m.wakeAt(m.now.Add(round.Next))
	}
	return nil
}

func isAlive(sn *state.Snapshot, node cluster.ID) bool {
	n := sn.Node(node)
	return n != nil && n.Alive()
}
