// This file implements the leader loop, which starts and stops the leader's tasks.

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
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// leaderBackoff is the delay before a failed leader loop restarts.
var leaderBackoff = timeutil.Backoff{Min: 500 * time.Millisecond, Max: 8 * time.Second}

// monitorLeadership runs leaderLoop whenever this server is the leader, until ctx is done.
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

// startLeaderLoop starts a term of leadership. The returned function ends the term and waits for
// all of its goroutines.
func (s *Server) startLeaderLoop(ctx context.Context) (stop func()) {
	term, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for term.Err() == nil {
			if err := s.leaderLoop(term); err != nil && term.Err() == nil {
				s.logger.Warn("leader loop failed, restarting it", "err", err)
				timeutil.Sleep(term, leaderBackoff.Min)
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// leaderLoop runs all leader tasks until ctx is done, or returns an error if it cannot start them.
// The state alone determines the work: each task reads the newest snapshot, does what is missing,
// and waits for a newer one.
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
	s.liveness.leases.startTerm(time.Now())
	s.audit.Forget()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.leading.Store(&leaderTerm{ctx, number})
	defer s.leading.Store(nil)
	var tasks sync.WaitGroup
	for name, task := range map[string]func(context.Context) error{
		"node heartbeats": s.liveness.watchNodes, "disconnected nodes": s.liveness.watchDisconnected, "Raft membership": s.autopilot.reconcilePeers, "departed nodes": s.gcDepartedNodes, "servers of older epochs": s.recovery.announceEpoch,
		"gossip keys": s.ca.runKeyRotation, "state migration": s.enableFeatures, "expired tokens": s.gcExpiredTokens,
		"variable locks": s.expireVariableLocks, "variable keys": s.reencryptVariables, "notifications": s.runNotifications,
		"typed fields": s.enableTypedFields, "shared volumes": s.manageShares, "projects": s.deployProjects,
		"standby images": s.assignStandbyImages, "dead clients": s.removeDeadClients, "backup tests": s.testBackups,
		"maintenance": s.runMaintenance, "incidents": s.incidentRecorder(number),
	} {
		tasks.Go(func() { s.runLeaderTask(ctx, name, task) })
	}
	tasks.Go(func() { s.planner.Run(ctx) })
	tasks.Go(func() { defer cancel(); s.backups.waitForRestore(ctx) })
	s.runLeaderTask(ctx, "replicated volumes", s.manageReplicas)
	tasks.Wait()
	return nil
}

// runLeaderTask runs one leader task until it finishes or ctx is done. A failed task restarts on
// its own, without interrupting other tasks or requests to the leader.
func (s *Server) runLeaderTask(ctx context.Context, name string, task func(context.Context) error) {
	for delay := leaderBackoff.Min; ; delay = leaderBackoff.Next(delay) {
		start := time.Now()
		err := task(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if time.Since(start) > leaderBackoff.Max {
			delay = leaderBackoff.Min
		}
		s.logger.Warn("leader task for "+name+" failed, restarting it", "err", err)
		timeutil.Sleep(ctx, delay)
		for ctx.Err() == nil && s.waitForLogApplied() != nil { // commands that the task had in flight may still commit
			timeutil.Sleep(ctx, leaderBackoff.Min)
		}
	}
}

// waitForLogApplied returns when the state includes all entries that were in the log before the
// call.
func (s *Server) waitForLogApplied() error {
	if err := translateRaftError(s.raftNode.raft.Barrier(0).Error()); err != nil { // Raft also completes the future when leadership is lost
		return fmt.Errorf("catch up with the log: %w", err)
	}
	return nil
}

// clusterRecord is the replicated identity of the cluster.
type clusterRecord struct {
	Authority string // CA certificate, PEM
	CreatedAt int64
}

// establishLeadership stores the records that a leader needs, such as the cluster's identity,
// unless they exist.
func (s *Server) establishLeadership(ctx context.Context) error {
	snapshot := s.Snapshot()
	if snapshot.Meta(metakey.Cluster) == nil {
		now := time.Now().UnixNano()
		text, err := json.Marshal(clusterRecord{Authority: string(pki.PEM(s.config.Identity.Authority())), CreatedAt: now})
		if err != nil {
			return fmt.Errorf("write cluster record: %w", err)
		}
		// Only a new cluster gets here. One without a stored algorithm uses bin packing.
		spread, err := snapshot.PutSchedulerConfig(cluster.SchedulerConfig{SchedulerAlgorithm: cluster.AlgorithmSpread})
		if err != nil {
			return fmt.Errorf("write scheduler configuration: %w", err)
		}
		bootstrap := &state.SwapMeta{At: now, Swaps: []state.MetaSwap{
			{Key: metakey.Cluster, New: text},
			{Key: metakey.TypedFields, New: []byte("1")},
			spread,
		}}
		if s.config.Closed { // require authentication from the first entry
			closed, err := acl.SetEnforced(snapshot, true, now)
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
	if err := s.ca.initTrust(ctx); err != nil {
		return err
	}
	if err := s.recovery.storeEpoch(ctx); err != nil {
		return err
	}
	if err := s.distrustRecoveredReplicas(ctx); err != nil {
		return err
	}
	if err := s.backups.deleteRestoreParts(ctx); err != nil {
		return err
	}
	if err := s.storeTrackedVersions(ctx); err != nil {
		return err
	}
	if _, err := s.enableAllocNumbering(ctx); err != nil { // before the first allocation, if all servers support it
		return err
	}
	if err := s.initDataKey(ctx); err != nil {
		return err
	}
	key := metakey.CAKeyPrefix + s.config.Identity.ID().String()
	if snapshot.Meta(key) != nil {
		return nil
	}
	sealed, err := s.ca.keys.sealedKey()
	if err != nil || sealed == nil {
		return err
	}
	if _, err := s.Apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: key, Value: sealed}); err != nil {
		return fmt.Errorf("write encrypted CA key: %w", err)
	}
	return nil
}

// storeTrackedVersions replicates this server's limit on job versions, so that all servers use it.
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
