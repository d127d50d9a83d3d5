// This file implements failure detection: it decides when a node that missed its heartbeats is
// down.

package server

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// The leader marks a node down when three conditions hold: gossip reports it dead, its lease has
// expired, and neither the leader nor other nodes can open a new connection to it. Gossip alone has
// false positives under packet loss. Leases alone have more, because TCP backs off exponentially.
// Together they have almost none; docs/concepts/failure-detection.md lists the timings. Only the
// leader decides.

const (
	// leaseTTL is how long a node's lease lasts after a heartbeat. Nodes send one per second. The
	// TTL grows by this amount for every further nodesPerLeaseStep nodes.
	leaseTTL          = 2 * time.Second
	nodesPerLeaseStep = 1000
	// restartGrace is how long a silent node keeps its allocations if it announced a restart, or if
	// gossip has not seen it yet, as when the whole cluster is starting.
	restartGrace = 30 * time.Second
	// livenessInterval is the longest time between two sweeps.
	livenessInterval = time.Second
	// maxLeaderPause is how late a sweep may run before the leader assumes that it was stalled
	// itself and missed heartbeats.
	maxLeaderPause = 5 * time.Second
	// maxWitnesses is how many other nodes are asked to probe a node before it is marked down.
	maxWitnesses = 3
	// singleWitnessGrace is how long a single witness can keep a node from being marked down. It is
	// long enough for a second witness to be chosen at random, or for the partition to heal.
	singleWitnessGrace = 30 * time.Second
)

// livenessTracker handles the heartbeats and registrations of nodes, and decides on the leader
// which nodes are down. It is safe for concurrent use.
type livenessTracker struct {
	logger   *slog.Logger
	state    *stateClient
	nodes    *nodeDirectory
	raftNode *raftNode
	epochs   *epochStore
	isLeader func() bool                 // reports whether leaderLoop is running and has caught up with the log
	barrier  func(context.Context) error // see [Server.Barrier]

	leases      leaseTable
	leaderCache *leadershipCache
	relayQueue  chan relayedHeartbeat
	renewMu     sync.RWMutex // read-locked while the planner takes a snapshot; see [Server.Renew]
}

// livenessState is the leader's evidence about whether a node is alive.
type livenessState struct {
	silentFor  time.Duration       // time since the node's last heartbeat
	member     cluster.MemberState // 0 if gossip has not seen the node
	memberFor  time.Duration       // how long it has been in that gossip state
	restarting bool                // it announced a restart
}

// livenessVerdict is the conclusion drawn from a livenessState.
type livenessVerdict uint8

const (
	verdictAlive       livenessVerdict = iota // alive, or within a grace period
	verdictNoHeartbeat                        // alive in gossip, but not renewing its lease
	verdictSuspect                            // dead in gossip, and its lease has expired
	verdictLeft                               // left permanently, or was removed
)

// evaluate returns the verdict: a node is suspect when gossip reports it dead and its lease has
// expired. A non-zero duration is the time until the node should be evaluated again.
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

// leaseTTLFor returns the lease TTL for a cluster of the given size.
func leaseTTLFor(nodes int) time.Duration {
	return leaseTTL * time.Duration(max(1, (nodes+nodesPerLeaseStep-1)/nodesPerLeaseStep))
}

// sweepResult is the outcome of one sweep over all nodes.
type sweepResult struct {
	suspects    []*cluster.Node
	gone        []*cluster.Node
	noHeartbeat []cluster.ID
	relayed     []cluster.ID // nodes whose heartbeats other servers relay
	next        time.Time    // time of the next sweep
}

// probeState records the successful probes of a suspect node.
type probeState struct {
	until       time.Time                // the node counts as reachable until then
	witnessedAt map[cluster.ID]time.Time // when each witness last reached it
	singleSince time.Time                // since when only one witness has reached it, or zero
}

// update applies one round of probes and reports whether the node counts as reachable. It does if
// the leader reached it, if two witnesses did recently, or if one did, for at most
// singleWitnessGrace. A lying witness therefore cannot keep a dead node alive.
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

// sweep evaluates every node that the state has as alive. Suspects that a recent probe reached are
// not reported as suspects. It deletes the probe state of nodes that are no longer suspect.
func (lt *livenessTracker) sweep(snapshot *state.Snapshot, probes map[cluster.ID]probeState, now time.Time) (result sweepResult) {
	members, behind := lt.nodes.membersByID(), lt.epochs.current().Behind
	removed, _, _ := removedNodes(snapshot) // on error, no node counts as removed
	count := 0
	for range snapshot.Nodes() {
		count++
	}
	lease := leaseTTLFor(count)
	for node := range snapshot.Nodes() {
		if !node.Alive() {
			continue
		}
		liveness := livenessState{silentFor: now.Sub(lt.leases.lastRenewal(node.ID))}
		if slices.Contains(removed, node.ID) { // it stays alive in gossip as long as it has the key
			liveness.member = cluster.MemberLeft
		} else if m, met := members[node.ID]; met {
			liveness.member, liveness.memberFor, liveness.restarting = m.State, now.Sub(m.Since), m.Restarting
		} else if slices.Contains(behind, node.ID) {
			liveness.member = cluster.MemberDead // the operator who recovered the cluster declared it lost
		}
		verdict, again := liveness.evaluate(lease)
		if d := probes[node.ID]; verdict != verdictSuspect {
			delete(probes, node.ID)
		} else if now.Before(d.until) {
			verdict, again = verdictNoHeartbeat, d.until.Sub(now)
		}
		switch verdict {
		case verdictAlive:
			if lt.leases.isRelayedOnly(node.ID, lease) && lt.leases.leadingFor(now) >= 2*lease {
				result.relayed = append(result.relayed, node.ID)
			}
		case verdictNoHeartbeat:
			if lt.leases.leadingFor(now) >= 2*lease { // heartbeats reach a new leader only gradually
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

// watchNodes marks lost nodes as down, so that their allocations are rescheduled. A leader that was
// itself stalled, for example on a suspended host, has missed heartbeats and gives every node a new
// lease.
func (lt *livenessTracker) watchNodes(ctx context.Context) error {
	probes := map[cluster.ID]probeState{}
	warnedMissing, warnedRelayed := map[cluster.ID]bool{}, map[cluster.ID]bool{}
	for ctx.Err() == nil {
		changed := lt.nodes.membersChanged()
		snapshot, now := lt.state.snapshot(), time.Now()
		result := lt.sweep(snapshot, probes, now)
		lt.warnOnce(warnedMissing, result.noHeartbeat, "node is alive but its heartbeats are not arriving; its allocations stay in place")
		lt.warnOnce(warnedRelayed, result.relayed, "node cannot reach this server directly; its heartbeats are relayed by other servers")
		for _, node := range result.gone {
			why := "it left the cluster"
			if lt.state.isRemoved(node.ID) {
				why = "it was removed from the cluster"
			}
			if err := lt.markDown(ctx, node, why); err != nil {
				return err
			}
		}
		if len(result.suspects) > 0 {
			if err := lt.markUnreachableDown(ctx, result.suspects, probes); err != nil {
				return err
			}
			result.next = planner.Earlier(result.next, time.Now().Add(livenessInterval))
		}
		lt.leases.prune(func(id cluster.ID) bool { return snapshot.Node(id) != nil }, now)
		planner.PaceNodeScans(ctx, snapshot)
		planner.Await(ctx, lt.state.store, snapshot.Index(), result.next, changed, state.TableKey(state.Nodes))
		if late := time.Since(result.next); !result.next.IsZero() && late > maxLeaderPause {
			lt.logger.Info("this server was stalled; extending the heartbeat leases of all nodes", "for", late.Round(time.Second).String())
			lt.leases.resetAll(time.Now())
		}
	}
	return nil
}

// lostNode is a node to mark down, with the reason.
type lostNode struct {
	node *cluster.Node
	why  string
}

// markDown marks a node as down or disconnected. If the node has changed since it was read, it is
// left for the next sweep.
func (lt *livenessTracker) markDown(ctx context.Context, node *cluster.Node, why string) error {
	return lt.markAllDown(ctx, []lostNode{{node, why}})
}

// markAllDown is like markDown for several nodes, in one log entry. Each affected job gets one
// evaluation, however many of the nodes it runs on.
func (lt *livenessTracker) markAllDown(ctx context.Context, lost []lostNode) error {
	snapshot, now := lt.state.snapshot(), time.Now()
	var commands []state.Command
	evals, evaluated := &state.UpsertEvals{At: now.UnixNano()}, map[cluster.JobKey]bool{}
	for _, l := range lost {
		silent := now.Sub(lt.leases.lastRenewal(l.node.ID)).Round(time.Millisecond)
		lt.logger.Warn("node is lost, rescheduling its allocations", "node", l.node.ID, "for", silent.String(), "why", l.why)
		command := nodeStatusCommand(l.node, cluster.AbsentStatus(snapshot.AllocsByNode(l.node.ID)), l.why, now)
		commands = append(commands, command)
		for _, eval := range EvalsForNode(snapshot, l.node, now) {
			if key := (cluster.JobKey{Namespace: eval.Namespace, ID: eval.JobID}); !evaluated[key] {
				evaluated[key], evals.Evals = true, append(evals.Evals, eval)
			}
		}
		if len(lost) == 1 {
			command.Evals = evals.Evals
		}
	}
	if len(lost) > 1 { // the evaluations must not depend on the success of one node's command
		commands = append(commands, evals)
	}
	results, err := lt.state.applyAll(ctx, commands)
	for i, result := range results {
		if cluster.CodeOf(result.Err) == cluster.CodeConflict {
			lt.logger.Info("node changed while being marked down; checking it again", "node", lost[i].node.ID)
		} else {
			err = cmp.Or(err, result.Err)
		}
	}
	return err
}

// warnOnce logs the message once for each node, and again if the condition clears and recurs.
func (lt *livenessTracker) warnOnce(warned map[cluster.ID]bool, nodes []cluster.ID, message string) {
	maps.DeleteFunc(warned, func(id cluster.ID, _ bool) bool { return !slices.Contains(nodes, id) })
	for _, id := range nodes {
		if !warned[id] {
			warned[id] = true
			lt.logger.Warn(message, "node", id)
		}
	}
}

// maxConcurrentProbes limits the nodes that are probed at once. Each takes up to four connections.
const maxConcurrentProbes = 512

// markUnreachableDown probes the suspects. It marks each one down as soon as its probes have
// failed, unless it was heard from meanwhile. Reachable suspects are recorded in probes.
func (lt *livenessTracker) markUnreachableDown(ctx context.Context, suspects []*cluster.Node, probes map[cluster.ID]probeState) error {
	type probeResult struct {
		node      *cluster.Node
		self      bool
		witnesses []cluster.ID
	}
	suspects = suspects[:min(len(suspects), maxConcurrentProbes)] // the rest wait for the next sweep
	results := make(chan probeResult, len(suspects))
	probedAt := time.Now()
	group := new(errgroup.Group)
	defer group.Wait()
	for _, node := range suspects {
		group.Go(func() error {
			self, witnesses := lt.probe(ctx, node.ID)
			results <- probeResult{node, self, witnesses}
			return nil
		})
	}
	var lost []lostNode
	var decisions []func()
	decide := func(found probeResult) {
		id, why := found.node.ID, "no gossip or heartbeats, and no other node can reach it"
		if len(found.witnesses) > 0 {
			why = "no gossip or heartbeats, and only node " + found.witnesses[0].Short() + " reports reaching it"
		}
		next, reachable := probes[id].update(found.self, found.witnesses, time.Now())
		if reachable {
			probes[id] = next
			return
		}
		if lt.isAliveInGossip(id) {
			return
		}
		if decided, silent := lt.leases.beginMarkDown(id, probedAt); silent {
			delete(probes, id)
			lost, decisions = append(lost, lostNode{found.node, why}), append(decisions, decided)
		}
	}
	for left := len(suspects); left > 0; {
		found := []probeResult{<-results}
		for len(results) > 0 { // probes that have failed meanwhile share the commit
			found = append(found, <-results)
		}
		if left -= len(found); ctx.Err() != nil {
			return nil
		}
		lost, decisions = nil, nil
		for _, result := range found {
			decide(result)
		}
		if len(lost) == 0 {
			continue
		}
		err := lt.markAllDown(ctx, lost)
		for _, decided := range decisions {
			decided()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// probe opens a new connection to the node, and asks a few other nodes to do the same. It reports
// whether this server succeeded, and otherwise which witnesses did.
func (lt *livenessTracker) probe(ctx context.Context, id cluster.ID) (self bool, witnesses []cluster.ID) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	chosen := lt.chooseWitnesses(id)
	type probeReply struct {
		via     cluster.ID // zero for this server
		reaches bool
	}
	replies := make(chan probeReply, len(chosen)+1)
	go func() { replies <- probeReply{reaches: lt.nodes.dialer.Probe(ctx, id)} }()
	for _, via := range chosen {
		go func() {
			reaches, err := lt.nodes.dialer.ProbeVia(ctx, via, id)
			if err != nil {
				lt.logger.Debug("cannot ask a node to probe another node", "node", via, "err", err)
			}
			replies <- probeReply{via, reaches}
		}()
	}
	for range len(chosen) + 1 {
		switch got := <-replies; {
		case got.reaches && got.via.IsZero():
			self = true
			cancel() // the other probes are no longer needed
		case got.reaches:
			witnesses = append(witnesses, got.via)
		}
	}
	return self, witnesses
}

// chooseWitnesses returns a random sample of other live members.
func (lt *livenessTracker) chooseWitnesses(about cluster.ID) []cluster.ID {
	var alive []cluster.ID
	removed, _, _ := removedNodes(lt.state.snapshot()) // on error, no node counts as removed
	for id, m := range lt.nodes.membersByID() {
		if _, gone := slices.BinarySearchFunc(removed, id, cluster.ID.Compare); m.State == cluster.MemberAlive && id != about && id != lt.nodes.self && !gone {
			alive = append(alive, id)
		}
	}
	rand.Shuffle(len(alive), func(i, j int) { alive[i], alive[j] = alive[j], alive[i] })
	return alive[:min(len(alive), maxWitnesses)]
}

// isAliveInGossip reports whether gossip has the node as alive.
func (lt *livenessTracker) isAliveInGossip(id cluster.ID) bool {
	return lt.nodes.membersByID()[id].State == cluster.MemberAlive
}
