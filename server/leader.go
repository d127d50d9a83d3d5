package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// leaderRetryDelay is how long a leader whose work failed waits before it begins anew. A part of it that fails again and again waits
// ever longer, up to maxLeaderRetryDelay.
const (
	leaderRetryDelay    = 500 * time.Millisecond
	maxLeaderRetryDelay = 8 * time.Second
)

// monitorLeadership runs lead for as long as this server leads, again and again, until ctx ends.
func (s *Server) monitorLeadership(ctx context.Context) error {
	changes := s.raftNode.raft.LeaderCh()
	var stop func()
	stepDown := func() {
		if stop != nil {
			stop()
			stop = nil
		}
	}
	defer stepDown()
	for {
		select {
		case isLeader := <-changes:
			stepDown()
			if isLeader {
				stop = s.startLeaderLoop(ctx)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// startLeaderLoop starts a term of leadership; the function it returns ends it and waits until all of it has ended.
func (s *Server) startLeaderLoop(ctx context.Context) (stop func()) {
	term, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for term.Err() == nil {
			if err := s.leaderLoop(term); err != nil && term.Err() == nil {
				s.logger.Warn("leader loop failed, restarting it", "err", err)
				planner.Pause(term, leaderRetryDelay)
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// leaderLoop does all that a leader does, until ctx ends or it cannot begin. The state alone says what is to be done:
// each part looks at the newest snapshot, does what is missing and waits for a newer one.
func (s *Server) leaderLoop(ctx context.Context) error {
	number := s.raftNode.raft.CurrentTerm()
	if err := s.waitForLogApplied(); err != nil {
		return err
	}
	if now := s.raftNode.raft.CurrentTerm(); now != number {
		return fmt.Errorf("catch up with the log: the term changed from %d to %d", number, now)
	}
	if err := s.establishLeadership(ctx); err != nil {
		return err
	}
	s.leases.startTerm(time.Now())
	s.audit.Forget()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.leading.Store(&leaderTerm{ctx, number})
	defer s.leading.Store(nil)
	var tasks sync.WaitGroup
	for name, task := range map[string]func(context.Context) error{
		"node heartbeats": s.watchNodes, "disconnected nodes": s.watchDisconnected, "Raft membership": s.reconcilePeers, "departed nodes": s.gcDepartedNodes, "servers of older epochs": s.announceEpoch,
		"gossip keys": s.runKeyRotation, "state migration": s.enableFeatures, "expired tokens": s.gcExpiredTokens,
		"variable locks": s.expireVariableLocks, "variable keys": s.reencryptVariables,
	} {
		tasks.Go(func() { s.runLeaderTask(ctx, name, task) })
	}
	tasks.Go(func() { s.planner.Run(ctx) })
	tasks.Go(func() { defer cancel(); s.waitForRestore(ctx) })
	tasks.Wait()
	return nil
}

// runLeaderTask runs one part of the leader's work until it is done or ctx ends. A part that fails begins anew by itself: the others go
// on, and so do those whom the leader answers.
func (s *Server) runLeaderTask(ctx context.Context, name string, task func(context.Context) error) {
	for delay := leaderRetryDelay; ; delay = min(2*delay, maxLeaderRetryDelay) {
		start := time.Now()
		err := task(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if time.Since(start) > maxLeaderRetryDelay {
			delay = leaderRetryDelay
		}
		s.logger.Warn("leader task for "+name+" failed, restarting it", "err", err)
		planner.Pause(ctx, delay)
		for ctx.Err() == nil && s.waitForLogApplied() != nil { // what the part had on its way may still come
			planner.Pause(ctx, leaderRetryDelay)
		}
	}
}

// waitForLogApplied returns when the state has all that was in the log before the call.
func (s *Server) waitForLogApplied() error {
	if err := translateRaftError(s.raftNode.raft.Barrier(0).Error()); err != nil { // Raft answers also when leadership ends
		return fmt.Errorf("catch up with the log: %w", err)
	}
	return nil
}

// The keys of facts about the cluster itself in the state.
const (
	metaCluster  = "cluster" // clusterRecord
	metaSealedBy = "ca-key/" // + server ID: the authority's key, sealed for that server
)

// clusterRecord is what all servers know of the cluster itself.
type clusterRecord struct {
	Authority string // its certificate, PEM
	CreatedAt int64
}

// establishLeadership stores, once in a cluster's life, who it is.
func (s *Server) establishLeadership(ctx context.Context) error {
	snapshot := s.Snapshot()
	if snapshot.Meta(metaCluster) == nil {
		now := time.Now().UnixNano()
		text, err := json.Marshal(clusterRecord{Authority: string(pki.PEM(s.config.Identity.Authority())), CreatedAt: now})
		if err != nil {
			return fmt.Errorf("write cluster record: %w", err)
		}
		bootstrap := &state.SwapMeta{At: now, Swaps: []state.MetaSwap{{Key: metaCluster, New: text}}}
		if s.config.Closed { // from the first moment on
			closed, err := acl.Close(snapshot, true, now)
			if err != nil {
				return fmt.Errorf("require authentication: %w", err)
			}
			bootstrap.Swaps = append(bootstrap.Swaps, closed)
		}
		_, err = s.Apply(ctx, bootstrap)
		if err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
			return fmt.Errorf("write cluster record: %w", err)
		}
	}
	if err := s.initTrust(ctx); err != nil {
		return err
	}
	if err := s.storeEpoch(ctx); err != nil {
		return err
	}
	if err := s.deleteRestoreParts(ctx); err != nil {
		return err
	}
	if err := s.storeTrackedVersions(ctx); err != nil {
		return err
	}
	if _, err := s.enableAllocNumbering(ctx); err != nil { // before the first allocation, if all servers understand it
		return err
	}
	key := metaSealedBy + s.config.Identity.ID().String()
	if snapshot.Meta(key) != nil {
		return nil
	}
	sealed, err := s.caKeys.sealedKey()
	if err != nil || sealed == nil {
		return err
	}
	if _, err := s.Apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: key, Value: sealed}); err != nil {
		return fmt.Errorf("write encrypted CA key: %w", err)
	}
	return nil
}

// storeTrackedVersions lets all servers keep as many versions of jobs as this one is told to.
func (s *Server) storeTrackedVersions(ctx context.Context) error {
	stored := s.Snapshot().Meta(state.MetaTrackedVersions)
	want := strconv.Itoa(cmp.Or(s.config.TrackedVersions, state.DefaultTrackedVersions))
	if cmp.Or(string(stored), strconv.Itoa(state.DefaultTrackedVersions)) == want {
		return nil
	}
	_, err := s.Apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: state.MetaTrackedVersions, Value: []byte(want)})
	if err != nil {
		return fmt.Errorf("write job version limit: %w", err)
	}
	return nil
}
