package server

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// A node is given up on two proofs and a question: gossip says that it is dead, its lease has lapsed, and neither the
// leader nor other nodes reach it by a new connection. Gossip alone has false alarms under loss. Leases alone have
// more, since TCP waits longer and longer. Together there are hardly any; docs/operations/troubleshooting.md has the times. Only the
// leader judges.

const (
	// leaseTTL is how long a node's lease lasts after a heartbeat, of which there is one in a second. Above
	// nodesPerLeaseStep it grows with their number.
	leaseTTL          = 2 * time.Second
	nodesPerLeaseStep = 1000
	// restartGrace is how long a node that nobody hears keeps its work if it said that it restarts, or if gossip has not
	// met it yet: all may be starting.
	restartGrace = 30 * time.Second
	// livenessInterval is how often the leader looks at least.
	livenessInterval = time.Second
	// maxLeaderPause is how much later than it wanted to the leader may look and still trust what it did not hear.
	maxLeaderPause = 5 * time.Second
	// maxWitnesses is how many other nodes are asked before a node is given up.
	maxWitnesses = 3
	// singleWitnessGrace is for how long the word of one witness, which nobody confirms, keeps a node from being given up: long
	// enough for a second one to be asked by chance, or for the cut to end.
	singleWitnessGrace = 30 * time.Second
)

// livenessState is what the leader knows of whether a node lives.
type livenessState struct {
	silentFor  time.Duration       // since the node's last heartbeat
	member     cluster.MemberState // 0: gossip has not met it
	memberFor  time.Duration       // for how long gossip says so
	restarting bool                // it said that it would be back soon
}

// livenessVerdict is what follows from a sign.
type livenessVerdict uint8

const (
	verdictAlive       livenessVerdict = iota // it lives, or is given time
	verdictNoHeartbeat                        // gossip has it, but it does not renew its lease
	verdictSuspect                            // both proofs of life are gone
	verdictLeft                               // it left for good, or was removed
)

// evaluate is the rule: a node is lost when gossip says that it is dead and its lease has lapsed. Another look is due after
// the duration, if it is not zero.
func (s livenessState) evaluate(ttl time.Duration) (livenessVerdict, time.Duration) {
	switch {
	case s.member == cluster.MemberLeft:
		return verdictLeft, 0
	case s.silentFor < ttl:
		return verdictAlive, ttl - s.silentFor
	case s.member == cluster.MemberAlive:
		return verdictNoHeartbeat, livenessInterval
	case s.member == 0 && s.silentFor < restartGrace:
		return verdictAlive, restartGrace - s.silentFor
	case s.restarting && s.memberFor < restartGrace:
		return verdictAlive, restartGrace - s.memberFor
	}
	return verdictSuspect, 0
}

// leaseTTLFor is how long leases last among that many nodes.
func leaseTTLFor(nodes int) time.Duration {
	return leaseTTL * time.Duration(max(1, (nodes+nodesPerLeaseStep-1)/nodesPerLeaseStep))
}

// sweepResult is one look at all nodes.
type sweepResult struct {
	suspects    []*cluster.Node
	gone        []*cluster.Node
	noHeartbeat []cluster.ID
	relayed     []cluster.ID // whose leases other servers renew
	next        time.Time    // of the next look
}

// probeState is what speaks for a node of which both proofs of life are gone: that it was reached afresh.
type probeState struct {
	until       time.Time                // it counts as reached
	witnessedAt map[cluster.ID]time.Time // the newest word of each witness that reached it
	singleSince time.Time                // there has been one witness alone; zero: it is not so
}

// update takes in what came of one round of questions, and reports whether the node is spared: if the leader reached it itself, if
// two witnesses have of late, or if one has, but that for singleWitnessGrace at most. A witness that lies keeps no dead node alive.
func (p probeState) update(self bool, witnesses []cluster.ID, now time.Time) (next probeState, reachable bool) {
	next = probeState{until: now.Add(livenessInterval)}
	if self || len(witnesses) == 0 {
		return next, self
	}
	next.witnessedAt = map[cluster.ID]time.Time{}
	for id, at := range p.witnessedAt {
		if now.Sub(at) < singleWitnessGrace {
			next.witnessedAt[id] = at
		}
	}
	for _, id := range witnesses {
		next.witnessedAt[id] = now
	}
	if len(next.witnessedAt) > 1 {
		return next, true
	}
	next.singleSince = p.singleSince
	if next.singleSince.IsZero() {
		next.singleSince = now
	}
	return next, now.Sub(next.singleSince) < singleWitnessGrace
}

// sweep judges every node that is not down. Those in doubt were reached by somebody a moment ago; it forgets doubts that are none
// any more.
func (s *Server) sweep(snapshot *state.Snapshot, probes map[cluster.ID]probeState, now time.Time) (result sweepResult) {
	members, behind := s.membersByID(), s.epochs.current().Behind
	removed, _, _ := removedNodes(snapshot) // what cannot be read removes nobody
	count := 0
	for range snapshot.Nodes() {
		count++
	}
	lease := leaseTTLFor(count)
	for node := range snapshot.Nodes() {
		if !node.Alive() {
			continue
		}
		liveness := livenessState{silentFor: now.Sub(s.leases.lastRenewal(node.ID))}
		if slices.Contains(removed, node.ID) { // gossip has it alive for as long as it knows the key
			liveness.member = cluster.MemberLeft
		} else if m, met := members[node.ID]; met {
			liveness.member, liveness.memberFor, liveness.restarting = m.State, now.Sub(m.Since), m.Restarting
		} else if slices.Contains(behind, node.ID) {
			liveness.member = cluster.MemberDead // who re-formed the cluster gave it up
		}
		verdict, again := liveness.evaluate(lease)
		if d := probes[node.ID]; verdict != verdictSuspect {
			delete(probes, node.ID)
		} else if now.Before(d.until) {
			verdict, again = verdictNoHeartbeat, d.until.Sub(now)
		}
		switch verdict {
		case verdictAlive:
			if s.leases.isRelayedOnly(node.ID, lease) && s.leases.leadingFor(now) >= 2*lease {
				result.relayed = append(result.relayed, node.ID)
			}
		case verdictNoHeartbeat:
			if s.leases.leadingFor(now) >= 2*lease { // a new leader is heard of by and by
				result.noHeartbeat = append(result.noHeartbeat, node.ID)
			}
		case verdictSuspect:
			result.suspects = append(result.suspects, node)
		case verdictLeft:
			result.gone = append(result.gone, node)
		}
		if again > 0 {
			result.next = planner.Earlier(result.next, now.Add(min(again, livenessInterval)))
		}
	}
	return result
}

// watchNodes marks nodes that are lost as down, so that their work is done elsewhere. A leader that was itself stopped for
// a while (a suspended machine, say) has heard nothing and gives every node a new lease.
func (s *Server) watchNodes(ctx context.Context) error {
	probes := map[cluster.ID]probeState{}
	warnedMissing, warnedRelayed := map[cluster.ID]bool{}, map[cluster.ID]bool{}
	for ctx.Err() == nil {
		changed := s.membersChanged()
		snapshot, now := s.Snapshot(), time.Now()
		result := s.sweep(snapshot, probes, now)
		s.warnOnce(warnedMissing, result.noHeartbeat, "node is alive but its heartbeats are not arriving; its allocations stay in place")
		s.warnOnce(warnedRelayed, result.relayed, "node cannot reach this server directly; its heartbeats are relayed by other servers")
		for _, node := range result.gone {
			why := "it left the cluster"
			if s.Removed(node.ID) {
				why = "it was removed from the cluster"
			}
			if err := s.markDown(ctx, node, why); err != nil {
				return err
			}
		}
		if len(result.suspects) > 0 {
			if err := s.markUnreachableDown(ctx, result.suspects, probes); err != nil {
				return err
			}
			result.next = planner.Earlier(result.next, time.Now().Add(livenessInterval))
		}
		s.leases.prune(func(id cluster.ID) bool { return snapshot.Node(id) != nil }, now)
		planner.Await(ctx, s.store, snapshot.Index(), result.next, changed, state.TableKey(state.Nodes))
		if late := time.Since(result.next); !result.next.IsZero() && late > maxLeaderPause {
			s.logger.Info("this server was stalled; extending the heartbeat leases of all nodes", "for", late.Round(time.Second).String())
			s.leases.resetAll(time.Now())
		}
	}
	return nil
}

// markDown decides that a node is down, unless it has changed since it was looked at: then it is looked at again.
func (s *Server) markDown(ctx context.Context, node *cluster.Node, why string) error {
	silent := time.Since(s.leases.lastRenewal(node.ID)).Round(time.Millisecond)
	s.logger.Warn("node is lost, rescheduling its allocations", "node", node.ID, "for", silent.String(), "why", why)
	err := s.setNodeStatus(ctx, node, cluster.AbsentStatus(s.Snapshot().AllocsByNode(node.ID)), why)
	if cluster.CodeOf(err) == cluster.CodeConflict {
		s.logger.Info("node changed while being marked down; checking it again", "node", node.ID)
		return nil
	}
	return err
}

// warnOnce says it once of each of the nodes, and again when it has ended and begun anew.
func (s *Server) warnOnce(warned map[cluster.ID]bool, nodes []cluster.ID, message string) {
	for id := range warned {
		if !slices.Contains(nodes, id) {
			delete(warned, id)
		}
	}
	for _, id := range nodes {
		if !warned[id] {
			warned[id] = true
			s.logger.Warn(message, "node", id)
		}
	}
}

// maxConcurrentProbes bounds how many nodes are asked for at once; each takes up to four connections.
const maxConcurrentProbes = 512

// markUnreachableDown gives up those of the suspects that neither this server nor other nodes reach afresh, and that were not heard
// of meanwhile, each as soon as that is known. Those that somebody reaches are in doubt for a moment.
func (s *Server) markUnreachableDown(ctx context.Context, suspects []*cluster.Node, probes map[cluster.ID]probeState) error {
	type probeResult struct {
		node      *cluster.Node
		self      bool
		witnesses []cluster.ID
	}
	suspects = suspects[:min(len(suspects), maxConcurrentProbes)] // the others at the next look
	results := make(chan probeResult, len(suspects))
	probedAt := time.Now()
	group := new(errgroup.Group)
	defer group.Wait()
	for _, node := range suspects {
		group.Go(func() error {
			self, witnesses := s.probe(ctx, node.ID)
			results <- probeResult{node, self, witnesses}
			return nil
		})
	}
	for range suspects {
		found := <-results
		if ctx.Err() != nil {
			return nil
		}
		id, why := found.node.ID, "no gossip or heartbeats, and no other node can reach it"
		if len(found.witnesses) > 0 {
			why = "no gossip or heartbeats, and only node " + found.witnesses[0].Short() + " reports reaching it"
		}
		next, reachable := probes[id].update(found.self, found.witnesses, time.Now())
		if reachable {
			probes[id] = next
			continue
		}
		if s.isAliveInGossip(id) {
			continue
		}
		decided, silent := s.leases.beginMarkDown(id, probedAt)
		if !silent {
			continue
		}
		delete(probes, id)
		err := s.markDown(ctx, found.node, why)
		decided()
		if err != nil {
			return err
		}
	}
	return nil
}

// probe tries whether this server and a few other nodes reach the node with a new connection: whether this one does, and
// else which of the others say so.
func (s *Server) probe(ctx context.Context, id cluster.ID) (self bool, witnesses []cluster.ID) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	chosen := s.chooseWitnesses(id)
	type probeReply struct {
		via     cluster.ID // zero: this server
		reaches bool
	}
	replies := make(chan probeReply, len(chosen)+1)
	go func() { replies <- probeReply{reaches: s.config.Dialer.Reached(ctx, id)} }()
	for _, via := range chosen {
		go func() {
			reaches, err := s.config.Dialer.Reaches(ctx, via, id)
			if err != nil {
				s.logger.Debug("cannot ask a node to probe another node", "node", via, "err", err)
			}
			replies <- probeReply{via, reaches}
		}()
	}
	for range len(chosen) + 1 {
		switch got := <-replies; {
		case got.reaches && got.via.IsZero():
			self = true
			cancel() // the others need not go on
		case got.reaches:
			witnesses = append(witnesses, got.via)
		}
	}
	return self, witnesses
}

// chooseWitnesses are some other nodes that live, and belong to the cluster.
func (s *Server) chooseWitnesses(about cluster.ID) []cluster.ID {
	var alive []cluster.ID
	removed, _, _ := removedNodes(s.Snapshot()) // without them all count
	for id, m := range s.membersByID() {
		if _, gone := slices.BinarySearchFunc(removed, id, cluster.ID.Compare); m.State == cluster.MemberAlive && id != about && id != s.config.Identity.ID() && !gone {
			alive = append(alive, id)
		}
	}
	rand.Shuffle(len(alive), func(i, j int) { alive[i], alive[j] = alive[j], alive[i] })
	return alive[:min(len(alive), maxWitnesses)]
}

// isAliveInGossip reports whether gossip has the node.
func (s *Server) isAliveInGossip(id cluster.ID) bool {
	return s.membersByID()[id].State == cluster.MemberAlive
}

// membersByID is what gossip knows; nothing if this server is alone.
func (s *Server) membersByID() map[cluster.ID]cluster.Member {
	if s.config.Members == nil {
		return nil
	}
	members := s.config.Members.Members()
	byID := make(map[cluster.ID]cluster.Member, len(members))
	for _, m := range members {
		byID[m.Node] = m
	}
	return byID
}

// membersChanged is closed when gossip knows something new; nil if this server is alone.
func (s *Server) membersChanged() <-chan struct{} {
	if s.config.Members == nil {
		return nil
	}
	return s.config.Members.Changed()
}
