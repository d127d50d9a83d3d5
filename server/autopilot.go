// This file implements autopilot, which manages Raft membership: it adds, promotes, demotes and
// removes servers.

package server

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

const (
	// maxVoters limits the number of voters. More would slow every commit without adding safety.
	maxVoters = 5
	// deadServerTimeout is how long a dead server stays a Raft peer if no other server replaces it.
	// A single leader must observe it as dead for the whole time, by its monotonic clock, because
	// wall clocks jump.
	deadServerTimeout = 24 * time.Hour
)

// lagCheckBackoff is the time between checks of the non-voters that cannot be promoted yet. It starts
// over after each change, because a new server is usually ready within milliseconds.
var lagCheckBackoff = timeutil.Backoff{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// changeBackoff is the delay before a failed change of the Raft configuration is repeated.
var changeBackoff = timeutil.Backoff{Min: 500 * time.Millisecond, Max: time.Minute}

// autopilot manages Raft membership and leadership transfers, and checks which features all peers
// support. It is safe for concurrent use. The timers of a term are local to reconcilePeers.
type autopilot struct {
	logger       *slog.Logger
	state        *stateClient
	nodes        *nodeDirectory
	raftNode     *raftNode
	epochs       *epochStore
	leadership   func() Leadership   // see [Server.Leadership]
	otherServers func() []cluster.ID // returns all other known servers, in Raft or not
	hasCAKey     func() bool         // reports whether this server has the CA key
	rejoined     chan struct{}       // has capacity 1; signaled when a server has rejoined as a non-voter
}

// raftPeer is the leader's view of one server.
type raftPeer struct {
	id        cluster.ID
	inConfig  bool // it is in the Raft configuration
	voter     bool
	alive     bool
	left      bool          // it left, or was removed from the cluster
	backoffOp membershipOp  // the rejected change that is backing off
	deadFor   time.Duration // how long this leader has observed it as dead
	caughtUp  bool          // it is alive, does not lag far behind, and does not await the CA key
}

// membershipChange is one change of the Raft configuration.
type membershipChange struct {
	op   membershipOp
	peer raftPeer
}

type membershipOp string

const (
	opNone    membershipOp = ""
	opAdd     membershipOp = "add"     // add as a non-voter
	opPromote membershipOp = "promote" // make a voter
	opDemote  membershipOp = "demote"
	opRemove  membershipOp = "remove"
)

// targetVoters returns how many of the live servers should vote: one, two, or an odd number.
func targetVoters(alive int) int {
	if alive > 2 {
		alive -= (alive + 1) % 2
	}
	return min(alive, maxVoters)
}

// nextMembershipChange returns the next change of the Raft configuration. peers must be in a stable
// order, and self is the leader.
//
// A dead voter is removed when a live server has replaced it, so that the number of voters is odd
// again, or after a day. Removing it sooner would make the next failure more costly. A change that
// is backing off is skipped, so that it does not block others.
func nextMembershipChange(peers []raftPeer, self cluster.ID, config api.AutopilotConfig) membershipChange {
	alive, voters, aliveVoters := 0, 0, 0
	for _, p := range peers {
		if p.alive && !p.left {
			alive++
		}
		if p.voter {
			voters++
			if p.alive && !p.left {
				aliveVoters++
			}
		}
	}
	first := func(op membershipOp, fits func(p raftPeer) bool) (raftPeer, bool) {
		i := slices.IndexFunc(peers, func(p raftPeer) bool { return p.backoffOp != op && fits(p) })
		if i < 0 {
			return raftPeer{}, false
		}
		return peers[i], true
	}
	if p, ok := first(opRemove, func(p raftPeer) bool { return p.inConfig && p.left && p.id != self }); ok {
		dead, some := first(opRemove, func(p raftPeer) bool { return p.voter && !p.alive })
		if p.voter && some && 2*aliveVoters <= voters-1 { // the remaining voters must keep a quorum
			return membershipChange{opRemove, dead}
		}
		return membershipChange{opRemove, p}
	}
	if p, ok := first(opAdd, func(p raftPeer) bool { return !p.inConfig && p.alive && !p.left }); ok {
		return membershipChange{opAdd, p}
	}
	if aliveVoters < targetVoters(alive) {
		if p, ok := first(opPromote, func(p raftPeer) bool { return p.inConfig && !p.voter && p.caughtUp && !p.left }); ok {
			return membershipChange{opPromote, p}
		}
	}
	surplus := voters > maxVoters || voters > 2 && voters%2 == 0
	mayCleanUp := func(p raftPeer) bool {
		return p.inConfig && !p.alive && config.CleanupDeadServers && (!p.voter || uint(voters) > config.MinQuorum)
	}
	if p, ok := first(opRemove, func(p raftPeer) bool { return mayCleanUp(p) && p.voter && surplus }); ok {
		return membershipChange{opRemove, p}
	}
	if p, ok := first(opRemove, func(p raftPeer) bool {
		return mayCleanUp(p) && p.deadFor >= deadServerTimeout && (!p.voter || voters > 2)
	}); ok {
		return membershipChange{opRemove, p}
	}
	slices.Reverse(peers)
	defer slices.Reverse(peers)
	if p, ok := first(opDemote, func(p raftPeer) bool { return p.voter && p.id != self }); ok && surplus && aliveVoters > targetVoters(alive) {
		return membershipChange{opDemote, p}
	}
	return membershipChange{}
}

// deadSince records when the leader first saw each server as dead, relative to the start of its
// term.
type deadSince map[cluster.ID]time.Duration

// update sets deadFor on each peer.
func (d deadSince) update(peers []raftPeer, now time.Duration) {
	gone := make(map[cluster.ID]bool, len(peers))
	for i := range peers {
		p := &peers[i]
		if p.deadFor = 0; p.alive {
			continue
		}
		gone[p.id] = true
		since, known := d[p.id]
		if !known {
			since, d[p.id] = now, now
		}
		p.deadFor = now - since
	}
	maps.DeleteFunc(d, func(id cluster.ID, _ time.Duration) bool { return !gone[id] })
}

// caughtUpSince records since when each non-voter has kept up, relative to the start of the leader's
// term.
type caughtUpSince map[cluster.ID]time.Duration

// holdBack clears caughtUp on the peers that have kept up for less than required, and reports
// whether there are any.
func (c caughtUpSince) holdBack(peers []raftPeer, now, required time.Duration) (waiting bool) {
	before := maps.Clone(c)
	clear(c)
	for i := range peers {
		p := &peers[i]
		if !p.caughtUp {
			continue
		}
		since, known := before[p.id]
		if !known {
			since = now
		}
		c[p.id], p.caughtUp = since, now-since >= required
		waiting = waiting || !p.caughtUp
	}
	return waiting
}

// changeBackoffs records the changes that Raft rejected, by server. Times are relative to the start
// of the leader's term.
type changeBackoffs map[cluster.ID]backoffState

type backoffState struct {
	op           membershipOp
	delay, until time.Duration
}

// recordFailure records that Raft rejected the change.
func (b changeBackoffs) recordFailure(change membershipChange, now time.Duration) {
	delay := changeBackoff.Min
	if last := b[change.peer.id]; last.op == change.op {
		delay = changeBackoff.Next(last.delay)
	}
	b[change.peer.id] = backoffState{change.op, delay, now + delay}
}

// mark sets backoffOp on each peer. It returns the time until the first backoff expires, but at
// most next.
func (b changeBackoffs) mark(peers []raftPeer, now, next time.Duration) time.Duration {
	for i := range peers {
		if last, refused := b[peers[i].id]; refused && now < last.until {
			peers[i].backoffOp, next = last.op, min(next, last.until-now)
		}
	}
	return next
}

// reconcilePeers keeps the right number of live servers voting, until ctx is done.
func (ap *autopilot) reconcilePeers(ctx context.Context) error {
	if ap.nodes.members == nil {
		return nil
	}
	gone, stable, start := deadSince{}, caughtUpSince{}, time.Now() // monotonic, so unaffected by clock jumps
	backoffs, warned, lagDelay := changeBackoffs{}, map[cluster.ID]bool{}, time.Duration(0)
	for ctx.Err() == nil {
		changed, snapshot := ap.nodes.membersChanged(), ap.state.snapshot()
		config, err := AutopilotConfig(snapshot)
		if err != nil {
			return err
		}
		peers, err := ap.listPeers()
		if err != nil {
			return err
		}
		behind, next := ap.checkLag(ctx, peers, config.MaxTrailingLogs), time.Hour
		gone.update(peers, time.Since(start))
		if stable.holdBack(peers, time.Since(start), time.Duration(config.ServerStabilizationTime)) || behind {
			lagDelay = lagCheckBackoff.Next(lagDelay)
			next = lagDelay
		}
		next = backoffs.mark(peers, time.Since(start), next)
		if ap.warnRefusedServers(warned) { // poll, because the cluster may stop requiring authentication
			next = min(next, changeBackoff.Max)
		}
		if change := nextMembershipChange(peers, ap.nodes.self, config); change.op != opNone {
			if err := ap.applyChange(ctx, change); err != nil {
				backoffs.recordFailure(change, time.Since(start))
				ap.logger.Warn("cannot change Raft membership, retrying", "node", change.peer.id, "err", err)
				continue
			}
			delete(backoffs, change.peer.id)
			lagDelay = 0
			continue
		}
		ap.awaitChange(ctx, snapshot.Index(), time.Now().Add(next), changed)
	}
	return nil
}

// awaitChange waits for the deadline, a rejoined server, or a change of the members or the settings.
func (ap *autopilot) awaitChange(ctx context.Context, index uint64, deadline time.Time, members <-chan struct{}) {
	ctx, cancel := context.WithCancel(ctx)
	var waiter sync.WaitGroup
	waiter.Go(func() {
		defer cancel()
		planner.Await(ctx, ap.state.store, index, deadline, members, state.MetaKey(MetaAutopilot))
	})
	select {
	case <-ap.rejoined:
	case <-ctx.Done():
	}
	cancel()
	waiter.Wait()
}

// raftAddress returns a server's address in the Raft configuration, which must be unique. It is the
// ID and not a network address, because those change and get reused. Configurations from the first
// release hold an outdated host:port, which is not used either.
func raftAddress(id raft.ServerID) raft.ServerAddress { return raft.ServerAddress(id) }

// applyChange applies a change to the Raft configuration.
func (ap *autopilot) applyChange(ctx context.Context, change membershipChange) error {
	id := raft.ServerID(change.peer.id.String())
	var future raft.IndexFuture
	switch change.op {
	case opAdd:
		future = ap.raftNode.raft.AddNonvoter(id, raftAddress(id), 0, 0)
	case opPromote:
		future = ap.raftNode.raft.AddVoter(id, raftAddress(id), 0, 0)
		// Raft ignores a server's acknowledgement of this entry if it arrives before the leader
		// counts that server as a voter. If the promotion needs that vote, it would stall until the
		// next entry, so append one.
		ap.raftNode.raft.Barrier(0)
	case opDemote:
		future = ap.raftNode.raft.DemoteVoter(id, 0, 0)
	case opRemove:
		future = ap.raftNode.raft.RemoveServer(id, 0, 0)
	}
	if err := translateRaftError(future.Error()); err != nil { // Raft also completes the future when leadership is lost
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("%s server %s: %w", change.op, change.peer.id, err)
	}
	ap.logger.Info("Raft membership changed: "+string(change.op), "node", change.peer.id)
	return nil
}

// listPeers returns the servers in the Raft configuration and in gossip, sorted by ID.
func (ap *autopilot) listPeers() ([]raftPeer, error) {
	future := ap.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, translateRaftError(err)
	}
	peers, members, sn := ap.configuredPeers(future.Configuration()), ap.nodes.membersByID(), ap.state.snapshot()
	for i := range peers { // drop non-voters that were down when the cluster began to require a newer version
		p := &peers[i]
		p.left = p.left || !p.voter && AdmissionRefusal(sn, members[p.id]) != ""
	}
	for id, m := range members {
		inConfig := slices.ContainsFunc(peers, func(p raftPeer) bool { return p.id == id })
		if !inConfig && AdmissionRefusal(sn, m) == "" && m.Server && m.State == cluster.MemberAlive && !m.Left && m.RPC != "" && m.Epoch == ap.epochs.epoch() && !ap.state.isRemoved(id) {
			peers = append(peers, raftPeer{id: id, alive: true})
		}
	}
	slices.SortFunc(peers, func(a, b raftPeer) int { return a.id.Compare(b.id) })
	return peers, nil
}

// configuredPeers returns the servers in the Raft configuration.
func (ap *autopilot) configuredPeers(configuration raft.Configuration) []raftPeer {
	var peers []raftPeer
	members := ap.nodes.membersByID()
	for _, server := range configuration.Servers {
		id, err := cluster.ParseID(string(server.ID))
		if err != nil {
			ap.logger.Warn("ignoring a Raft peer with an invalid ID", "node", server.ID, "err", err)
			continue
		}
		m := members[id]
		p := raftPeer{id: id, inConfig: true, voter: server.Suffrage == raft.Voter,
			alive: m.State == cluster.MemberAlive, left: m.State == cluster.MemberLeft || m.Left || ap.state.isRemoved(id)}
		if id == ap.nodes.self {
			p.alive, p.left = true, false
		}
		peers = append(peers, p)
	}
	return peers
}

// checkLag sets caughtUp on the live non-voters, and reports whether any of them lag.
func (ap *autopilot) checkLag(ctx context.Context, peers []raftPeer, maxLag uint64) (behind bool) {
	local := ap.raftNode.raft.AppliedIndex()
	group := new(errgroup.Group)
	for i := range peers {
		if p := &peers[i]; p.inConfig && !p.voter && p.alive {
			group.Go(func() error {
				remote, err := QueryProgress(ctx, ap.nodes.dialer, p.id, ap.epochs.epoch())
				p.caughtUp = err == nil && remote.Applied > 0 && max(local, remote.Applied)-remote.Applied <= maxLag &&
					!remote.awaitsCAKey(ap.hasCAKey())
				return nil
			})
		}
	}
	group.Wait()
	return slices.ContainsFunc(peers, func(p raftPeer) bool { return p.inConfig && !p.voter && p.alive && !p.caughtUp })
}

// RaftServers lists the Raft peers.
func (s *Server) RaftServers() (*api.RaftServers, error) {
	return s.autopilot.listRaftServers()
}

// listRaftServers implements [Server.RaftServers].
func (ap *autopilot) listRaftServers() (*api.RaftServers, error) {
	future := ap.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, translateRaftError(err)
	}
	list := &api.RaftServers{Servers: []api.RaftServer{}, Index: future.Index()}
	members, leader := ap.nodes.membersByID(), ap.leadership().ID
	for _, server := range future.Configuration().Servers {
		id, err := cluster.ParseID(string(server.ID))
		if err != nil {
			return nil, fmt.Errorf("read servers: %w", err)
		}
		name := members[id].Name
		if name == "" && id == ap.nodes.self {
			name = ap.nodes.name
		}
		if node := ap.state.snapshot().Node(id); name == "" && node != nil { // down since all nodes restarted
			name = node.Name
		}
		list.Servers = append(list.Servers, api.RaftServer{ID: id, Node: name, Address: ap.nodes.addressOf(id),
			Leader: id == leader, Voter: server.Suffrage == raft.Voter, RaftProtocol: "3"})
	}
	slices.SortFunc(list.Servers, func(a, b api.RaftServer) int { return a.ID.Compare(b.ID) })
	return list, nil
}

// checkRemovePeer returns an error if an operator must not remove the server from Raft.
func checkRemovePeer(peers []raftPeer, id, self cluster.ID) error {
	i := slices.IndexFunc(peers, func(p raftPeer) bool { return p.id == id && p.inConfig })
	if i < 0 {
		return cluster.Errorf(cluster.CodeNotFound, "remove server: id %q was not found in the Raft configuration", id)
	}
	voters, alive := 0, 0
	for _, p := range peers {
		if p.voter && p.id != id {
			voters++
			if p.alive {
				alive++
			}
		}
	}
	switch {
	case id == self:
		return cluster.Errorf(cluster.CodeRejected, "remove server %s: it is the leader: transfer leadership first with `cluster operator raft transfer-leadership`", id)
	case peers[i].alive && !peers[i].left:
		return cluster.Errorf(cluster.CodeRejected, "remove server %s: it is alive and would be added again: run `cluster leave` on it, or stop its agent", id)
	case 2*alive <= voters:
		return cluster.Errorf(cluster.CodeRejected, "remove server %s: the remaining voters would have no quorum (%d of %d alive)", id, alive, voters)
	}
	return nil
}

// RemovePeer removes a dead server from the Raft configuration. It must be called on the leader.
func (s *Server) RemovePeer(ctx context.Context, id cluster.ID) error {
	return s.autopilot.removePeer(ctx, id)
}

// removePeer implements [Server.RemovePeer].
func (ap *autopilot) removePeer(ctx context.Context, id cluster.ID) error {
	future := ap.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return translateRaftError(err)
	}
	if err := checkRemovePeer(ap.configuredPeers(future.Configuration()), id, ap.nodes.self); err != nil {
		return err
	}
	return ap.applyChange(ctx, membershipChange{opRemove, raftPeer{id: id}})
}

// Transfer transfers leadership to the given server or, if to is zero, to the most up-to-date one.
// It must be called on the leader.
func (s *Server) Transfer(to cluster.ID) (*api.TransferResponse, error) {
	return s.autopilot.transferLeadership(to)
}

// transferLeadership implements [Server.Transfer].
func (ap *autopilot) transferLeadership(to cluster.ID) (*api.TransferResponse, error) {
	self := ap.nodes.self
	answer := &api.TransferResponse{From: api.RaftTarget{ID: self.String(), Address: ap.nodes.advertise}}
	if to == self {
		answer.To, answer.Noop = answer.From, true
		return answer, nil
	}
	if to.IsZero() {
		if !ap.hasLiveSuccessor() {
			return nil, cluster.Errorf(cluster.CodeRejected, "transfer leadership: no other voter is alive")
		}
		return answer, translateRaftError(ap.raftNode.raft.LeadershipTransfer().Error())
	}
	address := raft.ServerAddress(to.String())
	answer.To = api.RaftTarget{ID: to.String(), Address: ap.nodes.addressOf(to)}
	if err := ap.raftNode.raft.LeadershipTransferToServer(raft.ServerID(to.String()), address).Error(); err != nil {
		return nil, cluster.Errorf(cluster.CodeRejected, "transfer leadership to server %s: %w", to, err)
	}
	return answer, nil
}
