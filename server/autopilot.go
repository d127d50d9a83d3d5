package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

const (
	// maxVoters is how many servers decide at most; more make every decision slower and none safer.
	maxVoters = 5
	// deadServerTimeout is after how long a server that is gone loses its seat with nobody to take it. One leader must have missed it
	// for all of that time, by its own count: clocks jump.
	deadServerTimeout = 24 * time.Hour
	// maxPromotionLag is how many entries a server may be behind to become a voter.
	maxPromotionLag = 500
	// lagCheckInterval is between two looks at servers that are behind.
	lagCheckInterval = 250 * time.Millisecond
	// changeBackoff is how long a change of seats rests when Raft has refused it; each further time twice as long, up to
	// maxChangeBackoff.
	changeBackoff    = 500 * time.Millisecond
	maxChangeBackoff = time.Minute
)

// raftPeer is one server as the leader sees it.
type raftPeer struct {
	id        cluster.ID
	inConfig  bool // is in Raft's configuration
	voter     bool
	alive     bool
	left      bool          // or was removed from the cluster
	backoffOp membershipOp  // the change that Raft did not take, while it rests
	deadFor   time.Duration // for how long this leader has known that it is not living
	caughtUp  bool          // living and not far behind
}

// membershipChange is one change of Raft's configuration.
type membershipChange struct {
	op   membershipOp
	peer raftPeer
}

type membershipOp string

const (
	opNone    membershipOp = ""
	opAdd     membershipOp = "add"     // to follow without a vote
	opPromote membershipOp = "promote" // to a voter
	opDemote  membershipOp = "demote"
	opRemove  membershipOp = "remove"
)

// targetVoters is how many of so many living servers should vote: one, two, or an odd number.
func targetVoters(alive int) int {
	if alive > 2 {
		alive -= (alive + 1) % 2
	}
	return min(alive, maxVoters)
}

// nextMembershipChange is what to change next about who votes; the peers are in an order that stays, self is the leader. A dead voter
// goes when a living server has taken its place, so that the number of voters is odd again, or after a day: to remove it
// sooner would make the next death cost more. A change that was refused and rests is passed over: the others do not wait for it.
func nextMembershipChange(peers []raftPeer, self cluster.ID) membershipChange {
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
		if p.voter && some && 2*aliveVoters <= voters-1 { // who stays must be more than half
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
	if p, ok := first(opRemove, func(p raftPeer) bool { return p.voter && !p.alive && surplus }); ok {
		return membershipChange{opRemove, p}
	}
	if p, ok := first(opRemove, func(p raftPeer) bool {
		return p.inConfig && !p.alive && p.deadFor >= deadServerTimeout && (!p.voter || voters > 2)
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

// deadSince remembers since when a leader has missed servers, in time since it began to lead.
type deadSince map[cluster.ID]time.Duration

// update says of each peer for how long it has been missed.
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

// changeBackoffs are the changes that Raft did not take, by server; in time since the leader began to lead.
type changeBackoffs map[cluster.ID]backoffState

type backoffState struct {
	op           membershipOp
	delay, until time.Duration
}

// recordFailure takes in that Raft refused the change.
func (b changeBackoffs) recordFailure(change membershipChange, now time.Duration) {
	delay := changeBackoff
	if last := b[change.peer.id]; last.op == change.op {
		delay = min(2*last.delay, maxChangeBackoff)
	}
	b[change.peer.id] = backoffState{change.op, delay, now + delay}
}

// mark says of each peer what rests for it, and returns how long it is until one of that is due again, at most next.
func (b changeBackoffs) mark(peers []raftPeer, now, next time.Duration) time.Duration {
	for i := range peers {
		if last, refused := b[peers[i].id]; refused && now < last.until {
			peers[i].backoffOp, next = last.op, min(next, last.until-now)
		}
	}
	return next
}

// reconcilePeers keeps as many living servers voting as is good, until ctx ends.
func (s *Server) reconcilePeers(ctx context.Context) error {
	if s.config.Members == nil {
		return nil
	}
	gone, start := deadSince{}, time.Now() // whose difference to a later moment does not jump with the clock
	backoffs, warned := changeBackoffs{}, map[cluster.ID]bool{}
	for ctx.Err() == nil {
		changed := s.membersChanged()
		peers, next, err := s.listPeers(ctx)
		if err != nil {
			return err
		}
		gone.update(peers, time.Since(start))
		next = backoffs.mark(peers, time.Since(start), next)
		if s.warnServersWithoutAuth(warned) { // until the cluster is opened
			next = min(next, maxChangeBackoff)
		}
		if change := nextMembershipChange(peers, s.config.Identity.ID()); change.op != opNone {
			if err := s.applyChange(ctx, change); err != nil {
				backoffs.recordFailure(change, time.Since(start))
				s.logger.Warn("cannot change Raft membership, retrying", "node", change.peer.id, "err", err)
				continue
			}
			delete(backoffs, change.peer.id)
			continue
		}
		timer := time.NewTimer(next)
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	return nil
}

// raftAddress is what a server has for an address in Raft's configuration, which refuses two servers with one. It says nothing of
// where the server is: that changes, and another may be there tomorrow. (Configurations of the first release have host:port, as
// it was once; nobody reads them either.)
func raftAddress(id raft.ServerID) raft.ServerAddress { return raft.ServerAddress(id) }

// applyChange carries out a change of Raft's configuration.
func (s *Server) applyChange(ctx context.Context, change membershipChange) error {
	id := raft.ServerID(change.peer.id.String())
	var future raft.IndexFuture
	switch change.op {
	case opAdd:
		future = s.raftNode.raft.AddNonvoter(id, raftAddress(id), 0, 0)
	case opPromote:
		future = s.raftNode.raft.AddVoter(id, raftAddress(id), 0, 0)
		// Raft forgets a server's answer for this entry if it is here before the leader counts that server's vote. Where the vote is needed
		// for its own promotion, nothing would change until the next entry: so there is one.
		s.raftNode.raft.Barrier(0)
	case opDemote:
		future = s.raftNode.raft.DemoteVoter(id, 0, 0)
	case opRemove:
		future = s.raftNode.raft.RemoveServer(id, 0, 0)
	}
	if err := translateRaftError(future.Error()); err != nil { // Raft answers also when leadership ends
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("%s server %s: %w", change.op, change.peer.id, err)
	}
	s.logger.Info("Raft membership changed: "+string(change.op), "node", change.peer.id)
	return nil
}

// listPeers are the servers of Raft's configuration and of gossip, in the order of their IDs, and after how long to look again.
func (s *Server) listPeers(ctx context.Context) ([]raftPeer, time.Duration, error) {
	future := s.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, 0, translateRaftError(err)
	}
	peers, members, closed := s.configuredPeers(future.Configuration()), s.membersByID(), acl.IsClosed(s.Snapshot())
	for i := range peers { // one that was away when the cluster was closed
		p := &peers[i]
		p.left = p.left || closed && !p.voter && Unfit(members[p.id]) != ""
	}
	for id, m := range members {
		inConfig := slices.ContainsFunc(peers, func(p raftPeer) bool { return p.id == id })
		if !inConfig && !(closed && Unfit(m) != "") && m.Server && m.State == cluster.MemberAlive && !m.Left && m.RPC != "" && m.Epoch == s.Epoch() && !s.Removed(id) {
			peers = append(peers, raftPeer{id: id, alive: true})
		}
	}
	slices.SortFunc(peers, func(a, b raftPeer) int { return a.id.Compare(b.id) })
	behind := s.checkLag(ctx, peers)
	next := time.Hour
	if behind {
		next = lagCheckInterval
	}
	return peers, next, nil
}

// configuredPeers are the servers of the configuration.
func (s *Server) configuredPeers(configuration raft.Configuration) []raftPeer {
	var peers []raftPeer
	members := s.membersByID()
	for _, server := range configuration.Servers {
		id, err := cluster.ParseID(string(server.ID))
		if err != nil {
			s.logger.Warn("ignoring a Raft peer with an invalid ID", "node", server.ID, "err", err)
			continue
		}
		m := members[id]
		p := raftPeer{id: id, inConfig: true, voter: server.Suffrage == raft.Voter,
			alive: m.State == cluster.MemberAlive, left: m.State == cluster.MemberLeft || m.Left || s.Removed(id)}
		if id == s.config.Identity.ID() {
			p.alive, p.left = true, false
		}
		peers = append(peers, p)
	}
	return peers
}

// checkLag finds out which servers without a vote have caught up, and reports whether some have not.
func (s *Server) checkLag(ctx context.Context, peers []raftPeer) (behind bool) {
	local := s.raftNode.raft.AppliedIndex()
	group := new(errgroup.Group)
	for i := range peers {
		if p := &peers[i]; p.inConfig && !p.voter && p.alive {
			group.Go(func() error {
				remote, err := AskProgress(ctx, s.config.Dialer, p.id, s.Epoch())
				p.caughtUp = err == nil && remote.Applied > 0 && remote.Applied+maxPromotionLag >= local
				return nil
			})
		}
	}
	group.Wait()
	return slices.ContainsFunc(peers, func(p raftPeer) bool { return p.inConfig && !p.voter && p.alive && !p.caughtUp })
}

// RaftServers lists who has the log.
func (s *Server) RaftServers() (*api.RaftServers, error) {
	future := s.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, translateRaftError(err)
	}
	list := &api.RaftServers{Servers: []api.RaftServer{}, Index: future.Index()}
	members, leader := s.membersByID(), s.Leadership().ID
	for _, server := range future.Configuration().Servers {
		id, err := cluster.ParseID(string(server.ID))
		if err != nil {
			return nil, fmt.Errorf("read servers: %w", err)
		}
		name := members[id].Name
		if name == "" && id == s.config.Identity.ID() {
			name = s.config.Name
		}
		list.Servers = append(list.Servers, api.RaftServer{ID: id, Node: name, Address: s.addressOf(id),
			Leader: id == leader, Voter: server.Suffrage == raft.Voter, RaftProtocol: "3"})
	}
	slices.SortFunc(list.Servers, func(a, b api.RaftServer) int { return a.ID.Compare(b.ID) })
	return list, nil
}

// checkRemovePeer reports why the server must not lose its seat by hand, nil if it may.
func checkRemovePeer(peers []raftPeer, id, self cluster.ID) error {
	i := slices.IndexFunc(peers, func(p raftPeer) bool { return p.id == id && p.inConfig })
	if i < 0 {
		return cluster.Errorf(cluster.CodeNotFound, "remove server %s: not a Raft peer", id)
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

// Unseat takes its seat from a server that is gone. For the leader.
func (s *Server) Unseat(ctx context.Context, id cluster.ID) error {
	future := s.raftNode.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return translateRaftError(err)
	}
	if err := checkRemovePeer(s.configuredPeers(future.Configuration()), id, s.config.Identity.ID()); err != nil {
		return err
	}
	return s.applyChange(ctx, membershipChange{opRemove, raftPeer{id: id}})
}

// Transfer gives leadership to the server, or to the one that is the least behind. For the leader.
func (s *Server) Transfer(to cluster.ID) (*api.TransferResponse, error) {
	self := s.config.Identity.ID()
	answer := &api.TransferResponse{From: api.RaftTarget{ID: self.String(), Address: s.config.Advertise}}
	if to == self {
		answer.To, answer.Noop = answer.From, true
		return answer, nil
	}
	if to.IsZero() {
		if !s.hasLiveSuccessor() {
			return nil, cluster.Errorf(cluster.CodeRejected, "transfer leadership: no other voter is alive")
		}
		return answer, translateRaftError(s.raftNode.raft.LeadershipTransfer().Error())
	}
	address := raft.ServerAddress(to.String())
	answer.To = api.RaftTarget{ID: to.String(), Address: s.addressOf(to)}
	if err := s.raftNode.raft.LeadershipTransferToServer(raft.ServerID(to.String()), address).Error(); err != nil {
		return nil, cluster.Errorf(cluster.CodeRejected, "transfer leadership to server %s: %w", to, err)
	}
	return answer, nil
}
